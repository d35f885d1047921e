//! Three voters and three standbys, with an RTT of 80 ms between the two sites.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::network::{Link, Network};
use harness::server::{Member, free_port};
use harness::{Cluster, Wait, process};
use tokio::runtime::Runtime;

use crate::Setup;
use crate::apiserver::TIMEOUT;

pub(super) const PRIMARY: Range<usize> = 0..3;
pub(super) const SECONDARY: Range<usize> = 3..6;
const ONE_WAY_MS: u64 = 40;

pub(super) struct Sites {
    pub(super) cluster: Cluster,
    /// Each member, and the port behind its relay.
    members: Vec<(Member, u16)>,
    network: Network,
    quorate: PathBuf,
    etcdctl: PathBuf,
    runtime: Runtime,
}

impl Sites {
    /// Starts the primary site, whose members run the binary `voter`.
    pub(super) fn bootstrap(setup: &Setup, voter: &Path, work: &Path) -> Result<Self, String> {
        let names = ["a1", "a2", "a3", "b1", "b2", "b3"];
        let members = names.map(|name| (Member::named(name, work.join(name)), free_port()));
        let network = Network::new(
            members.iter().map(|(info, listen_port)| (info.peer_port, *listen_port)).collect(),
            1,
        );
        let [first, second] = [PRIMARY, SECONDARY].map(Vec::from_iter);
        let wan_link = Link { delay_ms: (ONE_WAY_MS, ONE_WAY_MS), ..Link::default() };
        network.set(&first, &second, wan_link);
        network.set(&second, &first, wan_link);
        let mut sites = Self {
            cluster: Cluster::new(voter, [], TIMEOUT),
            members: members.into(),
            network,
            quorate: setup.quorate.clone(),
            etcdctl: setup.etcdctl.clone(),
            runtime: Runtime::new().map_err(|e| e.to_string())?,
        };
        sites.cluster.flags = vec!["--max-learners=3".to_owned()];
        PRIMARY.for_each(|index| sites.add(index, &[]));
        sites.start(PRIMARY)?;
        Ok(sites)
    }

    pub(super) fn add_standbys(&mut self, flags: &[&str]) -> Result<(), String> {
        self.cluster.binary.clone_from(&self.quorate);
        for index in SECONDARY {
            self.add(index, &[&["--standby", "--initial-cluster-state=existing"], flags].concat());
            let member = self.cluster.member(index);
            let line =
                format!("member add {} --learner --peer-urls={}", member.name, member.peer_url());
            Wait::new(TIMEOUT).until("room for a learner", || self.etcdctl(PRIMARY, &line))?;
            // The new member may ask any of the others for the list.
            (0..index).try_for_each(|other| self.catch_up(other))?;
            self.start(index..index + 1)?;
        }
        Ok(())
    }

    fn add(&mut self, index: usize, flags: &[&str]) {
        let (member, listen_port) = &self.members[index];
        self.cluster.add(member.clone());
        let listen = format!("--listen-peer-urls=http://127.0.0.1:{listen_port}");
        self.cluster.nodes[index].plan.flags =
            flags.iter().map(ToString::to_string).chain([listen]).collect();
    }

    pub(super) fn launch(&mut self, index: usize) -> Result<(), String> {
        self.runtime.block_on(self.network.open(index))?;
        self.network.is_process(index, self.cluster.launch(index, &[])?.pid());
        Ok(())
    }

    /// Starts members, and waits until they are healthy.
    pub(super) fn start(&mut self, mut indexes: Range<usize>) -> Result<(), String> {
        indexes.clone().try_for_each(|index| self.launch(index))?;
        indexes.try_for_each(|index| self.cluster.wait_healthy(index))
    }

    pub(super) fn kill(&mut self, index: usize) {
        self.cluster.kill(index);
        self.network.close(index);
    }

    pub(super) fn stop_when_current(&mut self, index: usize) -> Result<(), String> {
        self.catch_up(index)?;
        self.cluster.stop(index)?;
        self.network.close(index);
        Ok(())
    }

    /// Waits until a member has all that is committed.
    pub(super) fn catch_up(&self, index: usize) -> Result<(), String> {
        let read = || self.etcdctl(index..index + 1, "get any");
        Wait::new(TIMEOUT).until("a linearizable read", read).map(drop)
    }

    pub(super) fn urls(&self, indexes: Range<usize>) -> Vec<String> {
        indexes.map(|index| self.cluster.member(index).client_url()).collect()
    }

    /// Runs our `etcdctl`, and returns its output.
    pub(super) fn etcdctl(&self, indexes: Range<usize>, line: &str) -> Result<String, String> {
        let mut command = Command::new(&self.etcdctl);
        command.args(["--endpoints", &self.urls(indexes).join(",")]).args(line.split(' '));
        process::succeed(&mut command, TIMEOUT)
    }
}

//! Three voters and three standbys, with an RTT of 80 ms between the two sites.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::network::{Link, Network};
use harness::server::{Member, free_port};
use harness::{Cluster, Wait, process};
use tokio::runtime::Runtime;

use crate::Setup;
use crate::apiserver::PATIENCE;

pub(super) const FIRST: Range<usize> = 0..3;
pub(super) const SECOND: Range<usize> = 3..6;
const ONE_WAY_MS: u64 = 40;

pub(super) struct Sites {
    pub(super) cluster: Cluster,
    /// Each member, and the port behind its relay.
    members: Vec<(Member, u16)>,
    network: Network,
    ours: PathBuf,
    etcdctl: PathBuf,
    runtime: Runtime,
}

impl Sites {
    /// Starts the primary site, whose members run the binary `voter`.
    pub(super) fn found(setup: &Setup, voter: &Path, work: &Path) -> Result<Self, String> {
        let names = ["a1", "a2", "a3", "b1", "b2", "b3"];
        let members = names.map(|name| (Member::named(name, work.join(name)), free_port()));
        let network =
            Network::new(members.iter().map(|(it, own)| (it.peer_port, *own)).collect(), 1);
        let [first, second] = [FIRST, SECOND].map(Vec::from_iter);
        let far = Link { delay_ms: (ONE_WAY_MS, ONE_WAY_MS), ..Link::default() };
        network.set(&first, &second, far);
        network.set(&second, &first, far);
        let mut sites = Self {
            cluster: Cluster::new(voter, [], PATIENCE),
            members: members.into(),
            network,
            ours: setup.ours.clone(),
            etcdctl: setup.etcdctl.clone(),
            runtime: Runtime::new().map_err(|e| e.to_string())?,
        };
        sites.cluster.flags = vec!["--max-learners=3".to_owned()];
        FIRST.for_each(|number| sites.add(number, &[]));
        sites.start(FIRST)?;
        Ok(sites)
    }

    pub(super) fn add_standbys(&mut self, flags: &[&str]) -> Result<(), String> {
        self.cluster.binary.clone_from(&self.ours);
        for number in SECOND {
            self.add(number, &[&["--standby", "--initial-cluster-state=existing"], flags].concat());
            let member = self.cluster.member(number);
            let line =
                format!("member add {} --learner --peer-urls={}", member.name, member.peer_url());
            Wait::new(PATIENCE).until("room for a learner", || self.etcdctl(FIRST, &line))?;
            // The new member may ask any of the others for the list.
            (0..number).try_for_each(|other| self.catch_up(other))?;
            self.start(number..number + 1)?;
        }
        Ok(())
    }

    fn add(&mut self, number: usize, flags: &[&str]) {
        let (member, own) = &self.members[number];
        self.cluster.add(member.clone());
        let listen = format!("--listen-peer-urls=http://127.0.0.1:{own}");
        self.cluster.nodes[number].flags =
            flags.iter().map(ToString::to_string).chain([listen]).collect();
    }

    pub(super) fn launch(&mut self, number: usize) -> Result<(), String> {
        self.runtime.block_on(self.network.open(number))?;
        self.network.is_process(number, self.cluster.launch(number, &[])?.pid());
        Ok(())
    }

    /// Starts members, and waits until they are healthy.
    pub(super) fn start(&mut self, mut numbers: Range<usize>) -> Result<(), String> {
        numbers.clone().try_for_each(|number| self.launch(number))?;
        numbers.try_for_each(|number| self.cluster.wait_healthy(number))
    }

    pub(super) fn kill(&mut self, number: usize) {
        self.cluster.kill(number);
        self.network.close(number);
    }

    pub(super) fn stop_when_current(&mut self, number: usize) -> Result<(), String> {
        self.catch_up(number)?;
        self.cluster.stop(number)?;
        self.network.close(number);
        Ok(())
    }

    /// Waits until a member has all that is committed.
    pub(super) fn catch_up(&self, number: usize) -> Result<(), String> {
        let read = || self.etcdctl(number..number + 1, "get any");
        Wait::new(PATIENCE).until("a linearizable read", read).map(drop)
    }

    pub(super) fn urls(&self, numbers: Range<usize>) -> Vec<String> {
        numbers.map(|number| self.cluster.member(number).client_url()).collect()
    }

    /// Runs our `etcdctl`, and returns its output.
    pub(super) fn etcdctl(&self, numbers: Range<usize>, line: &str) -> Result<String, String> {
        let mut command = Command::new(&self.etcdctl);
        command.args(["--endpoints", &self.urls(numbers).join(",")]).args(line.split(' '));
        process::succeed(&mut command, PATIENCE)
    }
}

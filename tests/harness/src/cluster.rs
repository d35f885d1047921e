//! A `testkit::Cluster` of processes, each of which has its own binary and flags.

use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::time::Duration;

use testkit::{Node, Peer, initial_cluster};

use crate::Wait;
use crate::server::{Member, START_TIMEOUT, Server, http_get};

/// A member, and what its next start uses.
#[derive(Debug)]
pub struct Plan {
    pub member: Member,
    pub binary: PathBuf,
    /// Flags that only this member has. They override those of the cluster.
    pub flags: Vec<String>,
}

impl Peer for Plan {
    fn name_and_url(&self) -> (String, String) {
        self.member.name_and_url()
    }
}

/// Members that are indexed from 0. Those that run are killed when this is dropped.
#[derive(Debug)]
pub struct Cluster {
    /// Each member that starts gets all of these in its `--initial-cluster`.
    table: testkit::Cluster<Server, Plan, ()>,
    /// The server of members that are added.
    pub binary: PathBuf,
    /// The flags of all members.
    pub flags: Vec<String>,
    /// How long after its start a member must be healthy, and how long an election may take.
    pub limit: Duration,
}

impl Cluster {
    /// A cluster whose members do not run yet.
    pub fn new(binary: &Path, members: impl IntoIterator<Item = Member>, limit: Duration) -> Self {
        let table = testkit::Cluster::on(());
        let mut cluster = Self { table, binary: binary.to_owned(), flags: Vec::new(), limit };
        for member in members {
            cluster.add(member);
        }
        cluster
    }

    /// Bootstraps a cluster, and waits until all members are healthy.
    pub fn found(
        binary: &Path,
        members: impl IntoIterator<Item = Member>,
        flags: &[String],
    ) -> Result<Self, String> {
        let mut cluster = Self::new(binary, members, START_TIMEOUT);
        cluster.flags = flags.to_vec();
        cluster.start_all()?;
        Ok(cluster)
    }

    /// Adds a member that does not run yet, and returns its index. The running members are not
    /// told about it.
    pub fn add(&mut self, member: Member) -> usize {
        let plan = Plan { member, binary: self.binary.clone(), flags: Vec::new() };
        self.nodes.push(Node { plan, server: None });
        self.size() - 1
    }

    /// Starts a member without waiting, since it may never become healthy. `extra` overrides all
    /// other flags.
    pub fn launch(&mut self, index: usize, extra: &[&str]) -> Result<&mut Server, String> {
        self.launch_with(index, extra, &[])
    }

    /// Like [`Cluster::launch`], with additional environment variables.
    pub fn launch_with(
        &mut self,
        index: usize,
        extra: &[&str],
        variables: &[(&str, &str)],
    ) -> Result<&mut Server, String> {
        self.kill(index);
        let list = initial_cluster(self.nodes.iter().map(|node| &node.plan));
        let Node { plan, server } = &mut self.table.nodes[index];
        let mut flags = vec!["--initial-cluster", &list];
        flags.extend(self.flags.iter().chain(&plan.flags).map(String::as_str));
        flags.extend(extra);
        Ok(server.insert(Server::launch_with(&plan.binary, &plan.member, &flags, variables)?))
    }

    /// Starts a member, and waits until it is healthy.
    pub fn start(&mut self, index: usize, extra: &[&str]) -> Result<(), String> {
        self.launch(index, extra)?;
        self.wait_healthy(index)
    }

    /// Starts all members before it waits for any, since none is healthy without a quorum.
    pub fn start_all(&mut self) -> Result<(), String> {
        for index in 0..self.size() {
            self.launch(index, &[])?;
        }
        self.wait_all_healthy()
    }

    pub fn wait_healthy(&mut self, index: usize) -> Result<(), String> {
        let server = self.table.try_server_mut(index)?;
        server.wait_healthy(self.limit).map_err(|why| format!("{}: {why}", server.member.name))
    }

    /// Waits until all running members are healthy.
    pub fn wait_all_healthy(&mut self) -> Result<(), String> {
        self.running().into_iter().try_for_each(|index| self.wait_healthy(index))
    }

    /// Stops a running member as [`Server::stop`] does.
    pub fn stop(&mut self, index: usize) -> Result<(), String> {
        self.try_take(index)?.stop()
    }

    /// Kills a member with SIGKILL, if it runs.
    pub fn kill(&mut self, index: usize) {
        self.nodes[index].server = None;
    }

    /// Stops a running member, starts it again, and waits until it is healthy.
    pub fn restart(&mut self, index: usize, extra: &[&str]) -> Result<(), String> {
        self.stop(index)?;
        self.start(index, extra)
    }

    pub fn member(&self, index: usize) -> &Member {
        &self.nodes[index].plan.member
    }

    /// The processes of the running members.
    pub fn servers(&self) -> impl Iterator<Item = &Server> {
        self.nodes.iter().filter_map(|node| node.server.as_ref())
    }

    /// The address of a member for clients.
    pub fn endpoint(&self, index: usize) -> String {
        self.member(index).endpoint()
    }

    /// The addresses of the running members, with commas between them.
    pub fn endpoints(&self) -> String {
        self.servers().map(Server::endpoint).collect::<Vec<_>>().join(",")
    }

    /// Waits until exactly one member's metrics say that it leads, and returns its index.
    pub fn leader(&self) -> Result<usize, String> {
        let leads = |index: &usize| {
            http_get(self.member(*index).health_port, "/metrics")
                .is_ok_and(|metrics| metrics.contains("\netcd_server_is_leader 1"))
        };
        Wait::new(self.limit).until("one leader", || {
            match self.running().into_iter().filter(leads).collect::<Vec<_>>()[..] {
                [leader] => Ok(leader),
                ref leaders => Err(format!("{leaders:?} lead")),
            }
        })
    }
}

impl Deref for Cluster {
    type Target = testkit::Cluster<Server, Plan, ()>;

    fn deref(&self) -> &Self::Target {
        &self.table
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.table
    }
}

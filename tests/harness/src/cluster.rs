//! A cluster of processes: its members, what each is started with, and which of them run.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::Wait;
use crate::server::{Member, START_TIMEOUT, Server, http_get, initial_cluster};

/// A member, what its next start uses, and its process.
#[derive(Debug)]
pub struct Node {
    pub member: Member,
    pub binary: PathBuf,
    /// Flags that only this member has. They override those of the cluster.
    pub flags: Vec<String>,
    /// `None` while the member is down.
    pub server: Option<Server>,
}

/// Members that are indexed from 0. Those that run are killed when this is dropped.
#[derive(Debug)]
pub struct Cluster {
    /// Each member that starts gets all of these in its `--initial-cluster`.
    pub nodes: Vec<Node>,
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
        let binary = binary.to_owned();
        let mut cluster = Self { nodes: Vec::new(), binary, flags: Vec::new(), limit };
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
        let binary = self.binary.clone();
        self.nodes.push(Node { member, binary, flags: Vec::new(), server: None });
        self.nodes.len() - 1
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
        let list = initial_cluster(self.nodes.iter().map(|node| &node.member));
        let node = &mut self.nodes[index];
        let mut flags = vec!["--initial-cluster", &list];
        flags.extend(self.flags.iter().chain(&node.flags).map(String::as_str));
        flags.extend(extra);
        let server = Server::launch_with(&node.binary, &node.member, &flags, variables)?;
        Ok(node.server.insert(server))
    }

    /// Starts a member, and waits until it is healthy.
    pub fn start(&mut self, index: usize, extra: &[&str]) -> Result<(), String> {
        self.launch(index, extra)?;
        self.wait_healthy(index)
    }

    /// Starts all members before it waits for any, since none is healthy without a quorum.
    pub fn start_all(&mut self) -> Result<(), String> {
        for index in 0..self.nodes.len() {
            self.launch(index, &[])?;
        }
        self.wait_all_healthy()
    }

    pub fn wait_healthy(&mut self, index: usize) -> Result<(), String> {
        let Node { member, server, .. } = &mut self.nodes[index];
        let healthy = server.as_mut().ok_or_else(|| down(member))?.wait_healthy(self.limit);
        healthy.map_err(|reason| format!("{}: {reason}", member.name))
    }

    /// Waits until all running members are healthy.
    pub fn wait_all_healthy(&mut self) -> Result<(), String> {
        self.running().into_iter().try_for_each(|index| self.wait_healthy(index))
    }

    /// Takes a running member's process out, for a caller that ends it in its own way.
    pub fn take(&mut self, index: usize) -> Result<Server, String> {
        let node = &mut self.nodes[index];
        node.server.take().ok_or_else(|| down(&node.member))
    }

    /// Stops a running member as [`Server::stop`] does.
    pub fn stop(&mut self, index: usize) -> Result<(), String> {
        self.take(index)?.stop()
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
        &self.nodes[index].member
    }

    pub fn server(&self, index: usize) -> Result<&Server, String> {
        self.nodes[index].server.as_ref().ok_or_else(|| down(self.member(index)))
    }

    /// The processes of the running members.
    pub fn servers(&self) -> impl Iterator<Item = &Server> {
        self.nodes.iter().filter_map(|node| node.server.as_ref())
    }

    /// The indexes of the running members.
    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|index| self.nodes[*index].server.is_some()).collect()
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

fn down(member: &Member) -> String {
    format!("{} is down", member.name)
}

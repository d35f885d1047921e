//! The members of a scenario as processes, and the network between them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::grpc::{self, Address, Channel};
use harness::network::Network;
use harness::process::Signal;
use harness::server::Member;
use harness::{Cluster, Wait};

use super::access::{self, Access};

/// The timeout for slow operations.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between two checks.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);
pub(super) const WAIT: Wait = Wait::new(TIMEOUT).every(POLL_INTERVAL);
/// The timeout for one request to a member, with its connection and login.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Connects to a member, with retries.
pub(super) async fn connect(address: &Address) -> Result<Channel, String> {
    let attempt = async || Channel::connect_to(address).await.map_err(String::from);
    WAIT.until_async("a connection", attempt).await
}

/// A cluster, and what can be done to it.
pub(super) struct FaultyCluster {
    /// With proxies, a member's peer port is that of its proxy.
    processes: Cluster,
    access: Access,
    /// The proxies; `None` if the members connect directly.
    pub(super) network: Option<Network>,
}

impl FaultyCluster {
    /// A cluster that has not started. With `seed`, its members talk through proxies.
    pub(super) fn new(
        binary: &Path,
        dir: &Path,
        size: usize,
        flags: &[&str],
        access: Access,
        seed: Option<u64>,
    ) -> Self {
        let names = (0..size).map(|number| format!("m{number}"));
        let members = names.map(|name| access.configure(Member::named(&name, dir.join(&name))));
        let mut processes = Cluster::new(binary, members, TIMEOUT);
        processes.flags =
            flags.iter().map(|flag| (*flag).to_owned()).chain(access.flags()).collect();
        let network = seed.map(|seed| Network::before(&mut processes, seed));
        Self { processes, access, network }
    }

    pub(super) fn members(&self) -> Vec<usize> {
        (0..self.processes.size()).collect()
    }

    /// All members except those in `excluded`.
    pub(super) fn others(&self, excluded: &[usize]) -> Vec<usize> {
        self.members().into_iter().filter(|member| !excluded.contains(member)).collect()
    }

    /// The members that run the binary under test, and not etcd's.
    pub(super) fn our_members(&self) -> Vec<usize> {
        let is_ours =
            |member: &usize| self.processes.nodes[*member].plan.binary == self.processes.binary;
        self.members().into_iter().filter(is_ours).collect()
    }

    pub(super) fn has_users(&self) -> bool {
        self.access.has_users()
    }

    /// The address of a member, for a client that may do anything.
    pub(super) fn root_address(&self, member: usize) -> Address {
        self.access.operator(self.processes.endpoint(member))
    }

    /// The address of a member, for a client that reads and writes.
    pub(super) fn address(&self, member: usize) -> Address {
        self.access.writer(self.processes.endpoint(member))
    }

    pub(super) fn addresses(&self) -> Vec<Address> {
        self.members().into_iter().map(|member| self.address(member)).collect()
    }

    pub(super) fn dir(&self, member: usize) -> &Path {
        &self.processes.member(member).dir
    }

    pub(super) fn binary(&self) -> &Path {
        &self.processes.binary
    }

    pub(super) fn pid(&self, member: usize) -> Option<u32> {
        self.processes.try_server(member).ok().map(|server| server.pid())
    }

    /// Runs the server of a member through `wrapper` from now on. The wrapper must replace itself
    /// by the server's process.
    pub(super) fn wrap(&mut self, member: usize, wrapper: PathBuf) {
        self.processes.nodes[member].plan.binary = wrapper;
    }

    /// Gives a member another flag from its next start on.
    pub(super) fn add_flag(&mut self, member: usize, flag: &str) {
        self.processes.nodes[member].plan.flags.push(flag.to_owned());
    }

    /// Gives further flags to the members that run this cluster's binary, and so not to those of
    /// etcd.
    pub(super) fn add_quorate_flags(&mut self, flags: &[String]) {
        for member in self.our_members() {
            self.processes.nodes[member].plan.flags.extend_from_slice(flags);
        }
    }

    /// Starts all members, and waits until they serve.
    pub(super) async fn start_all(&mut self) -> Result<(), String> {
        for member in self.members() {
            self.spawn(member).await?;
        }
        for member in self.members() {
            self.wait_healthy(member).await?;
        }
        Ok(())
    }

    /// Starts a member, and waits until it serves.
    pub(super) async fn start(&mut self, member: usize) -> Result<(), String> {
        self.spawn(member).await?;
        self.wait_healthy(member).await
    }

    /// Starts a member without waiting.
    pub(super) async fn spawn(&mut self, member: usize) -> Result<(), String> {
        if let Some(network) = &mut self.network {
            network.open(member).await?;
        }
        // Members with different knobs must still agree.
        let seed = knobs::seed().map(|seed| seed.wrapping_add(member as u64).to_string());
        let variable = seed.as_deref().map(|seed| (knobs::SEED_VARIABLE, seed));
        let server = self.processes.launch_with(member, &[], variable.as_slice())?;
        if let Some(network) = &self.network {
            network.is_process(member, server.pid());
        }
        Ok(())
    }

    pub(super) async fn wait_healthy(&mut self, member: usize) -> Result<(), String> {
        let mut server = self.processes.try_take(member)?;
        let waiting = tokio::task::spawn_blocking(move || {
            let result = server.wait_healthy(TIMEOUT);
            (server, result)
        });
        let (server, result) = waiting.await.map_err(|e| e.to_string())?;
        self.processes.nodes[member].server = Some(server);
        result.map_err(|reason| format!("{}: {reason}", self.processes.member(member).name))
    }

    /// Kills a member with SIGKILL.
    pub(super) fn kill(&mut self, member: usize) {
        self.processes.kill(member);
        if let Some(network) = &mut self.network {
            network.close(member);
        }
    }

    /// Waits until a member's process has exited by itself, and returns its exit code.
    pub(super) async fn wait_exit(&mut self, member: usize) -> Result<i32, String> {
        let mut server = self.processes.try_take(member)?;
        let waiting = tokio::task::spawn_blocking(move || server.wait(TIMEOUT));
        let code = waiting.await.map_err(|e| e.to_string())?;
        if let Some(network) = &mut self.network {
            network.close(member);
        }
        code
    }

    pub(super) fn pause(&mut self, member: usize) {
        self.signal(member, Signal::STOP);
    }

    pub(super) fn resume(&mut self, member: usize) {
        self.signal(member, Signal::CONT);
    }

    fn signal(&self, member: usize, signal: Signal) {
        // The member may be down, or have just exited.
        let _ = self.processes.try_server(member).and_then(|server| server.signal(signal));
    }

    /// The log of a member.
    pub(super) fn log(&self, member: usize) -> String {
        let bytes = fs::read(self.dir(member).with_extension("log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub(super) async fn status(&self, member: usize) -> Result<pb::StatusResponse, String> {
        self.call_as_root(member, "Maintenance/Status", &()).await
    }

    /// Makes the users, if the scenario has any.
    pub(super) async fn create_users(&self) -> Result<(), String> {
        if !self.access.has_users() {
            return Ok(());
        }
        self.leader(&self.members()).await?;
        let channel = Channel::connect_to(&self.root_address(0)).await?;
        access::create_users(&channel).await.map_err(|e| format!("no users: {e}"))
    }

    /// Calls a method such as `KV/Range` at a member, as a user who may do anything.
    pub(super) async fn call_as_root<A: prost::Message + Default>(
        &self,
        member: usize,
        method: &str,
        request: &impl prost::Message,
    ) -> Result<A, String> {
        let response = grpc::call(self.root_address(member), method, request, CALL_TIMEOUT).await;
        response.map_err(|why| format!("/etcdserverpb.{method}: {why}"))
    }

    /// The leader, once all members in `among` agree on it and it is one of them.
    pub(super) async fn leader(&self, among: &[usize]) -> Result<usize, String> {
        WAIT.until_async("a leader", async || self.poll_leader(among).await).await
    }

    async fn poll_leader(&self, among: &[usize]) -> Result<usize, String> {
        let mut ids = Vec::new();
        for member in among {
            let status = self.status(*member).await?;
            let id = status.header.ok_or("a status without a header")?.member_id;
            ids.push((id, status.leader, status.raft_term));
        }
        let all_agree =
            ids.iter().all(|(_, leader, term)| (*leader, *term) == (ids[0].1, ids[0].2));
        let leader = ids.iter().position(|(id, leader, _)| all_agree && id == leader);
        leader.map(|index| among[index]).ok_or_else(|| format!("{ids:x?}"))
    }
}

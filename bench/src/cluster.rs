//! A new cluster for one run, which leaves no process and no data behind.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use client::{Client, Config, Tls};
use harness::certificates::Certificates;
use harness::grpc::Address;
use harness::network::UniformNetwork;
use harness::process::{KillOnDrop, Signal};
use harness::server::Member;
use harness::usage::cpu_seconds;
use harness::{Cluster, guard};
use rustix::fs::{Advice, fadvise};
use workload::PATIENCE;

use crate::Side;
use crate::rounds::Result;

/// The members of a Kubernetes cluster's store.
pub(crate) const MEMBERS: usize = 3;
/// The largest quota that etcd recommends, and the interval of progress notifications that kubeadm
/// sets.
const FLAGS: [&str; 2] =
    ["--quota-backend-bytes=8589934592", "--watch-progress-notify-interval=5s"];

/// Running members. They are killed when this is dropped, and only their logs are kept.
pub(crate) struct MeasuredCluster {
    /// One for each member, see [`guard`].
    guards: Vec<KillOnDrop>,
    processes: Cluster,
    tls: Option<Tls>,
    /// The TLS settings for [`MeasuredCluster::address`], which has no endpoint yet.
    address: Address,
}

impl MeasuredCluster {
    /// Starts members without TLS.
    pub(crate) fn plaintext(side: &Side, work: &Path, members: usize) -> Result<Self> {
        let mut cluster = Self::new(side, new_members(side, work, members), &[]);
        cluster.launch().map(|()| cluster)
    }

    /// Starts members without TLS that reach each other through a network, which has no delay yet.
    pub(crate) fn behind_network(
        side: &Side,
        work: &Path,
        members: usize,
    ) -> Result<(Self, UniformNetwork)> {
        let mut cluster = Self::new(side, new_members(side, work, members), &[]);
        let network = UniformNetwork::before(&mut cluster.processes)?;
        cluster.launch()?;
        // Until the cluster has its version, some writes take another round trip.
        let version = format!("{}.0", api::API_VERSION);
        cluster.processes.servers().try_for_each(|server| server.wait_version(&version))?;
        Ok((cluster, network))
    }

    /// Starts a member without TLS for each of these programs, and a network between them unless
    /// the round trip is 0.
    pub(crate) fn of_binaries(
        side: &Side,
        work: &Path,
        binaries: Vec<PathBuf>,
        round_trip_ms: u64,
    ) -> Result<(Self, Option<UniformNetwork>)> {
        let mut cluster = Self::new(side, new_members(side, work, binaries.len()), &[]);
        for (node, binary) in cluster.processes.nodes.iter_mut().zip(binaries) {
            node.plan.binary = binary;
        }
        let network = (round_trip_ms > 0).then(|| UniformNetwork::before(&mut cluster.processes));
        let network = network.transpose()?.inspect(|network| network.set(round_trip_ms, None));
        cluster.launch()?;
        Ok((cluster, network))
    }

    /// Starts members that require certificates from their clients and from each other. `flags`
    /// override others.
    pub(crate) fn secured(
        side: &Side,
        work: &Path,
        members: usize,
        flags: &[&str],
    ) -> Result<Self> {
        let certificates = Certificates::make(&work.join("certificates"))?;
        let secure = |member: Member| Member { peer_scheme: "https", ..member.secured() };
        let members: Vec<_> = new_members(side, work, members).into_iter().map(secure).collect();
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let flags = [certificates.server_flags(), certificates.peer_flags(), flags].concat();
        let [authority, certificate, key] = certificates.etcdctl("root").map(|(_, path)| path);
        let mut cluster = Self::new(side, members, &flags);
        cluster.tls = Some(Tls::new().authorities(authority).certificate(certificate, key));
        cluster.address.tls = Some(certificates.connector("root")?);
        cluster.launch().map(|()| cluster)
    }

    fn new(side: &Side, members: Vec<Member>, flags: &[String]) -> Self {
        let mut processes = Cluster::new(&side.binary, members, 2 * PATIENCE);
        processes.flags = [&FLAGS.map(str::to_owned), flags].concat();
        let address = Address::from(String::new());
        Self { guards: Vec::new(), processes, tls: None, address }
    }

    fn launch(&mut self) -> Result {
        for member in 0..self.len() {
            self.guards.push(guard(self.processes.launch(member, &[])?.pid())?);
        }
        Ok(self.processes.wait_all_healthy()?)
    }

    fn kill_all(&mut self) {
        // The guards end first, so that none of them holds the ID of a process that is gone.
        self.guards.clear();
        (0..self.len()).for_each(|member| self.processes.kill(member));
    }

    /// Kills all members, and starts them again. Returns how long they took to become healthy.
    pub(crate) fn restart(&mut self) -> Result<Duration> {
        self.kill_all();
        self.processes.limit = 30 * PATIENCE;
        let started_at = Instant::now();
        self.launch()?;
        Ok(started_at.elapsed())
    }

    /// Like [`Self::restart`], with none of the members' files in the page cache.
    pub(crate) fn cold_restart(&mut self) -> Result<Duration> {
        self.kill_all();
        for member in 0..self.len() {
            drop_from_cache(&self.processes.member(member).dir)?;
        }
        self.restart()
    }

    pub(crate) fn len(&self) -> usize {
        self.processes.size()
    }

    /// The highest term of any member.
    pub(crate) async fn term(&self) -> Result<u64> {
        let mut highest = 0;
        for member in 0..self.len() {
            highest =
                highest.max(self.connect(member).await?.status(&self.url(member)).await?.raft_term);
        }
        Ok(highest)
    }

    /// Opens a new connection to one member.
    pub(crate) async fn connect(&self, member: usize) -> Result<Client> {
        let mut config = Config::new([self.url(member)]).timeout(PATIENCE);
        if let Some(tls) = &self.tls {
            config = config.tls(tls.clone());
        }
        let client = Client::connect(config).await?;
        client.status(&self.url(member)).await?;
        Ok(client)
    }

    /// The address of a member for the client of `harness`, which leaves streams and retries to its
    /// caller.
    pub(crate) fn address(&self, member: usize) -> Address {
        Address { place: self.processes.endpoint(member), ..self.address.clone() }
    }

    pub(crate) fn url(&self, member: usize) -> String {
        self.processes.member(member).client_url()
    }

    /// The index of the member that leads.
    pub(crate) async fn leader(&self) -> Result<usize> {
        for member in 0..self.len() {
            let status = self.connect(member).await?.status(&self.url(member)).await?;
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(member);
            }
        }
        Err("no member is the leader".into())
    }

    /// The indices of all members, beginning with the leader.
    pub(crate) async fn leader_first(&self) -> Result<Vec<usize>> {
        let leader = self.leader().await?;
        Ok((0..self.len()).map(|offset| (leader + offset) % self.len()).collect())
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.processes.servers().map(|server| server.pid()).collect()
    }

    pub(crate) fn signal(&self, member: usize, signal: Signal) -> Result {
        Ok(self.processes.try_server(member)?.signal(signal)?)
    }

    /// The CPU time that all members have used so far.
    pub(crate) fn cpu_seconds(&self) -> Result<f64> {
        Ok(self.pids().into_iter().map(cpu_seconds).sum::<std::result::Result<_, _>>()?)
    }

    /// The size of the largest database, as the members report it. The files grow in larger steps.
    pub(crate) async fn database_bytes(&self) -> Result<i64> {
        let mut largest = 0;
        for member in 0..self.len() {
            let status = self.connect(member).await?.status(&self.url(member)).await?;
            largest = largest.max(status.db_size);
        }
        Ok(largest)
    }
}

impl Drop for MeasuredCluster {
    fn drop(&mut self) {
        self.kill_all();
        for node in &self.processes.nodes {
            let _ = fs::remove_dir_all(&node.plan.member.dir);
        }
    }
}

fn new_members(side: &Side, work: &Path, count: usize) -> Vec<Member> {
    let member =
        |number| Member::named(&format!("n{number}"), work.join(format!("{}-{number}", side.name)));
    (1..=count).map(member).collect()
}

/// Removes the files below `path` from the page cache.
pub(crate) fn drop_from_cache(path: &Path) -> Result {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| drop_from_cache(&entry?.path()));
    }
    let file = File::open(path)?;
    file.sync_all()?;
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}

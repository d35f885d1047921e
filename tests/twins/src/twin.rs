//! One of the four clusters of a cell, with its network, its slow disks and its proxies.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::service::Rpc;
use harness::grpc::Address;
use harness::injection::Injection;
use harness::network::UniformNetwork;
use harness::server::{Member, Server};
use harness::{Cluster, GrpcProxy, Wait};
use tokio::time::timeout;

use crate::Result;
use crate::client::{Client, TIMEOUT, block_on, text};
use crate::story::{Cell, FOLLOWER, LEADER, Route};

/// Indexes of the two servers.
const ETCD: usize = 0;
const QUORATE: usize = 1;
/// A user with all rights, whose name is also its password and its role.
pub(crate) const ROOT: &str = "root";
/// A lease that outlasts the scenario, and its TTL.
pub(crate) const LONG_LEASE: i64 = 1;
pub(crate) const LONG_TTL_SECONDS: u64 = 3600;
/// More IDs than a burst needs.
const BURST_IDS: i64 = 1_000_000;

/// Which servers a cluster has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Composition {
    pub(crate) name: &'static str,
    /// The servers of the members with even numbers, like the leader, and of those with odd ones.
    members: [usize; 2],
    proxy: usize,
}

/// The others are compared with the first.
pub(crate) const COMPOSITIONS: [Composition; 4] = [
    Composition { name: "etcd", members: [ETCD, ETCD], proxy: ETCD },
    Composition { name: "quorate", members: [QUORATE, QUORATE], proxy: QUORATE },
    Composition { name: "etcd-leads", members: [ETCD, QUORATE], proxy: QUORATE },
    Composition { name: "quorate-leads", members: [QUORATE, ETCD], proxy: QUORATE },
];

/// A running cluster. When it is dropped, only its logs remain.
pub(crate) struct Twin {
    pub(crate) name: &'static str,
    pub(crate) cell: Cell,
    cluster: Cluster,
    network: UniformNetwork,
    slow_syncs: Vec<Injection>,
    /// In front of the leader and of the follower.
    proxies: Vec<GrpcProxy>,
    next_id: AtomicI64,
}

impl Twin {
    /// Starts a cluster in `dir`. `servers` are the binaries of etcd and of quorate.
    pub(crate) fn start(
        composition: Composition,
        cell: Cell,
        servers: &[PathBuf; 2],
        dir: &Path,
    ) -> Result<Self> {
        let names = (0..cell.members).map(|number| format!("m{number}"));
        let members = names.map(|name| Member::named(&name, dir.join(&name)));
        let script = harness::root().join("tests/twins/limited.sh");
        let mut cluster = Cluster::new(&script, members, TIMEOUT);
        cluster.flags = vec![
            format!("--heartbeat-interval={}", cell.heartbeat_ms()),
            format!("--election-timeout={}", cell.election_ms()),
            // The members share one disk with other processes, whose I/O must not delay an fsync
            // that is meant to be instant.
            format!("--unsafe-no-fsync={}", cell.sync_ms == 0),
            "--bcrypt-cost=4".to_owned(),
        ];
        let mut twin = Self {
            name: composition.name,
            cell,
            network: UniformNetwork::before(&mut cluster)?,
            cluster,
            slow_syncs: Vec::new(),
            proxies: Vec::new(),
            next_id: AtomicI64::new(BURST_IDS),
        };
        let files = cell.files.to_string();
        for number in 0..cell.members {
            let server = servers[composition.members[number % 2]].display().to_string();
            // Some limits apply to each reactor, so more reactors on a larger machine would hide
            // them.
            let threads = ("ETCD_FRONT_DOOR_THREADS", "1");
            let variables = [("SERVER", server.as_str()), ("FILES", files.as_str()), threads];
            twin.cluster.launch_with(number, &[], &variables)?;
        }
        twin.cluster.wait_all_healthy()?;
        twin.settle(LEADER)?;
        let version = format!("{}.0", api::API_VERSION);
        twin.cluster.servers().try_for_each(|server| server.wait_version(&version))?;
        block_on(twin.make_user_and_lease())?;
        for member in [LEADER, FOLLOWER] {
            let proxy = GrpcProxy::start(&servers[composition.proxy], twin.cluster.member(member))?;
            twin.proxies.push(proxy);
        }
        twin.slow_down()?;
        Ok(twin)
    }

    async fn make_user_and_lease(&self) -> Result {
        let client = self.connect(Route::Direct, LEADER).await?;
        let user = pb::AuthUserAddRequest {
            name: ROOT.to_owned(),
            password: ROOT.to_owned(),
            ..Default::default()
        };
        client.send(Rpc::AuthUserAdd, &user).await?;
        let role = pb::AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
        client.send(Rpc::AuthUserGrantRole, &role).await?;
        client.grant(LONG_LEASE, LONG_TTL_SECONDS).await
    }

    /// Gives the links and the disks the times of the cell, and checks that a write waits for them.
    fn slow_down(&mut self) -> Result {
        let Cell { round_trip_ms, bytes_per_second, sync_ms, .. } = self.cell;
        self.network.set(round_trip_ms, bytes_per_second);
        if sync_ms > 0 {
            let injections = self.cluster.servers().map(|server| slow_syncs(server, sync_ms));
            self.slow_syncs = injections.collect::<Result<_>>()?;
        }
        let started_at = Instant::now();
        block_on(async {
            self.connect(Route::Direct, LEADER).await?.put("key".to_owned(), 1).await
        })?;
        if started_at.elapsed() < Duration::from_millis(round_trip_ms + sync_ms) {
            return Err("a write does not wait for the links and the disks".to_owned());
        }
        Ok(())
    }

    /// Waits until the right member leads, and until `member` has applied all that earlier bursts
    /// have left.
    pub(crate) fn settle(&self, member: usize) -> Result {
        let wait = Wait::new(TIMEOUT / 2);
        block_on(async {
            wait.until_async("the first member to lead", async || self.ensure_leader().await)
                .await?;
            wait.until_async("a read", async || self.read(member).await).await
        })
    }

    /// Succeeds if the first member leads, and otherwise has the leadership transferred to it.
    async fn ensure_leader(&self) -> Result {
        let client = self.connect(Route::Direct, LEADER).await?;
        let status: pb::StatusResponse = client.call(Rpc::MaintenanceStatus, &()).await?;
        let leader = status.leader;
        let target_id = status.header.unwrap_or_default().member_id;
        if leader == target_id {
            return Ok(());
        }
        let request = pb::MoveLeaderRequest { target_id };
        let limit = Duration::from_millis(self.cell.election_ms());
        for member in FOLLOWER..self.cell.members {
            let client = self.connect(Route::Direct, member).await?;
            // All members but the leader reject this.
            let _ = timeout(limit, client.send(Rpc::MaintenanceMoveLeader, &request)).await;
        }
        Err(format!("{leader:x} leads"))
    }

    async fn read(&self, member: usize) -> Result {
        self.connect(Route::Direct, member).await?.get("key".to_owned()).await
    }

    pub(crate) async fn connect(&self, route: Route, member: usize) -> Result<Client> {
        let endpoint = match route {
            Route::Direct | Route::Gateway => self.cluster.endpoint(member),
            Route::Proxy => self.proxies[member].endpoint.clone(),
        };
        Client::connect(endpoint.into(), route == Route::Gateway).await
    }

    pub(crate) async fn connect_as_root(&self, member: usize) -> Result<Client> {
        let endpoint = self.cluster.endpoint(member);
        Client::connect(Address { place: endpoint, tls: None, login: Some([ROOT; 2]) }, false).await
    }

    /// The first of enough IDs for the leases and keys of a burst, none of which has been used.
    pub(crate) fn fresh_ids(&self) -> i64 {
        self.next_id.fetch_add(BURST_IDS, Ordering::Relaxed)
    }
}

impl Drop for Twin {
    fn drop(&mut self) {
        self.slow_syncs.clear();
        for node in &mut self.cluster.nodes {
            node.server = None;
            let _ = fs::remove_dir_all(&node.plan.member.dir);
        }
    }
}

/// Delays the fsyncs of a member's WAL. Those of the database stay quick: etcd commits it for each
/// revocation, and would serve too little to demand anything of the others.
fn slow_syncs(server: &Server, sync_ms: u64) -> Result<Injection> {
    let dir = server.member.dir.join("member/wal").canonicalize().map_err(text)?;
    let entries = fs::read_dir(dir).map_err(text)?;
    let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "wal"));
    let fault = format!("delay_enter={}", sync_ms * 1000);
    Injection::on_files(server.pid(), &files, "fsync,fdatasync", &fault)
}

//! The scenario that is run with etcd and with ours, divided into phases.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::etcdserverpb as pb;
use bytes::Bytes;
use harness::grpc::{Call, Channel, Failure, put_request};
use harness::process::Signal;
use harness::server::{Member, Server, http, http_get};
use harness::{Cluster, Wait};
use pb::request_op::Request;
use pb::watch_request::RequestUnion;
use prost::Message;

use super::scrape::{Metadata, series};
use super::scraper::Scraper;

/// The timeout for slow operations.
const TIMEOUT: Duration = Duration::from_secs(40);
const WAIT: Wait = Wait::new(TIMEOUT).every(Duration::from_millis(20));
/// The Raft logs are kept short, so that snapshots are sent.
const FLAGS: [&str; 3] =
    ["--metrics=extensive", "--snapshot-count=50", "--snapshot-catchup-entries=5"];
const LIST: pb::MemberListRequest = pb::MemberListRequest { linearizable: true };

/// What was observed of one server.
#[derive(Debug, Default)]
pub(super) struct Observations {
    pub(super) families: BTreeMap<String, Metadata>,
    /// The series that changed, by phase.
    pub(super) phases: Vec<(&'static str, BTreeSet<String>)>,
}

/// Runs the whole scenario with one server.
pub(super) fn run(binary: &Path, dir: &Path) -> Result<Observations, String> {
    let runtime = harness::runtime_with(2)?;
    let mut cluster = Cluster::new(binary, [], TIMEOUT);
    cluster.flags = FLAGS.map(str::to_owned).to_vec();
    let mut scenario = Scenario {
        dir: dir.to_owned(),
        scraper: Scraper::start(),
        cluster,
        ids: BTreeSet::new(),
        observations: Observations::default(),
    };
    runtime.block_on(async {
        scenario.one_member().await?;
        scenario.three_members().await
    })?;
    scenario.observations.families = scenario.scraper.families();
    Ok(scenario.observations)
}

struct Scenario {
    dir: PathBuf,
    scraper: Scraper,
    cluster: Cluster,
    /// The IDs of the members, as they appear in labels.
    ids: BTreeSet<String>,
    observations: Observations,
}

/// The error message of a failed RPC.
fn failed(what: &str) -> impl FnOnce(Failure) -> String {
    move |failure| format!("{what}: {failure}")
}

/// Opens a streaming RPC.
async fn open(channel: &Channel, method: &str) -> Result<Call, String> {
    channel.stream(&format!("/etcdserverpb.{method}")).await.map_err(failed(method))
}

impl Scenario {
    /// Ends a phase. What has changed since the previous one belongs to it.
    fn end_phase(&mut self, title: &'static str) {
        let changed = self.scraper.take_changed();
        let changed = series(changed.iter().map(String::as_str), &self.ids);
        self.observations.phases.push((title, changed));
    }

    fn node(&mut self, name: &str) -> usize {
        self.cluster.add(Member::named(name, self.dir.join(name)))
    }

    fn port(&self, index: usize) -> u16 {
        self.cluster.member(index).client_port
    }

    /// Starts members of one cluster at the same time, and records their IDs.
    async fn start(&mut self, indexes: &[usize], state: &str) -> Result<(), String> {
        for &index in indexes {
            self.cluster.launch(index, &["--initial-cluster-state", state])?;
            self.scraper.add(self.port(index));
        }
        for &index in indexes {
            self.cluster.wait_healthy(index)?;
            let id = self.header(index).await?.member_id;
            self.ids.insert(format!("{id:x}"));
        }
        Ok(())
    }

    fn take(&mut self, index: usize) -> Result<Server, String> {
        self.scraper.remove(self.port(index));
        self.cluster.try_take(index)
    }

    fn signal(&self, index: usize, signal: Signal) -> Result<(), String> {
        self.cluster.try_server(index)?.signal(signal)
    }

    async fn channel(&self, index: usize) -> Result<Channel, String> {
        let address = self.cluster.member(index).endpoint();
        Channel::connect(&address).await.map_err(failed(&address))
    }

    /// Makes a call that must succeed.
    async fn call<A: Message + Default>(
        &self,
        index: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<A, String> {
        let channel = self.channel(index).await?;
        let path = format!("/etcdserverpb.{method}");
        let response = with_timeout(method, channel.unary(&path, request)).await?;
        response.map_err(failed(method))
    }

    /// Retries a call until it succeeds. A slow disk or a busy machine can cause an election at any
    /// time.
    async fn retry<A: Message + Default>(
        &self,
        index: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<A, String> {
        WAIT.until_async(method, async || self.call(index, method, request).await.ok()).await
    }

    /// Makes a call that must be rejected.
    async fn expect_rejection(
        &self,
        index: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<(), String> {
        match self.call::<pb::ResponseHeader>(index, method, request).await {
            Err(_) => Ok(()),
            Ok(_) => Err(format!("{method} was not refused")),
        }
    }

    async fn status(&self, index: usize) -> Result<pb::StatusResponse, String> {
        self.call(index, "Maintenance/Status", &()).await
    }

    async fn header(&self, index: usize) -> Result<pb::ResponseHeader, String> {
        Ok(self.status(index).await?.header.unwrap_or_default())
    }

    /// The member that leads, once all running members agree on it.
    async fn leader(&self) -> Result<usize, String> {
        WAIT.until_async("leader", async || {
            let mut leaders = BTreeSet::new();
            let mut ids = BTreeMap::new();
            for index in self.cluster.running() {
                let status = self.status(index).await.ok()?;
                ids.insert(status.header.unwrap_or_default().member_id, index);
                leaders.insert(status.leader);
            }
            let leader = leaders.pop_first().filter(|_| leaders.is_empty())?;
            ids.get(&leader).copied()
        })
        .await
    }

    async fn put(&self, index: usize, key: &str, value: usize) -> Result<(), String> {
        let request = put_request(key, value);
        self.retry::<pb::PutResponse>(index, "KV/Put", &request).await.map(drop)
    }

    async fn puts(&self, index: usize, count: usize, value: usize) -> Result<(), String> {
        let channel = self.channel(index).await?;
        let request = put_request("many", value);
        for _ in 0..count {
            let call = channel.unary::<pb::PutResponse>("/etcdserverpb.KV/Put", &request);
            if with_timeout("put", call).await?.is_err() {
                self.put(index, "many", value).await?;
            }
        }
        Ok(())
    }

    /// Opens a watch of all keys that begin with `m`, and waits until it is created.
    async fn open_watch(&self, channel: &Channel) -> Result<Call, String> {
        let mut stream = open(channel, "Watch/Watch").await?;
        let create = pb::WatchCreateRequest {
            key: Bytes::from_static(b"m"),
            range_end: Bytes::from_static(b"n"),
            ..pb::WatchCreateRequest::default()
        };
        send_watch_request(&mut stream, RequestUnion::CreateRequest(create))?;
        receive_watch_response(&mut stream).await?;
        Ok(stream)
    }

    async fn one_member(&mut self) -> Result<(), String> {
        let index = self.node("alone");
        self.start(&[index], "new").await?;
        self.end_phase("a first start");
        self.requests(index).await?;
        self.end_phase("reads and writes");
        self.watches(index).await?;
        self.end_phase("watches");
        self.slow_watcher(index).await?;
        self.end_phase("a client that does not read");
        self.leases(index).await?;
        self.end_phase("leases");
        self.maintenance(index).await?;
        self.end_phase("maintenance");
        self.broken_messages(index).await?;
        self.end_phase("broken messages of peers");
        for page in ["/health", "/livez", "/readyz", "/health?serializable=true", "/version"] {
            http_get(self.port(index), page).map_err(|e| format!("{page}: {e}"))?;
        }
        self.end_phase("health checks");
        self.take(index)?.stop()?;
        self.cluster.nodes.clear();
        self.ids.clear();
        Ok(())
    }

    async fn requests(&self, index: usize) -> Result<(), String> {
        self.put(index, "a", 10).await?;
        self.call::<pb::PutResponse>(
            index,
            "KV/Put",
            &pb::PutRequest { prev_kv: true, ..put_request("a", 20) },
        )
        .await?;
        let range = range("a");
        self.call::<pb::RangeResponse>(index, "KV/Range", &range).await?;
        let serializable = pb::RangeRequest { serializable: true, ..range.clone() };
        self.call::<pb::RangeResponse>(index, "KV/Range", &serializable).await?;
        let op = |request| pb::RequestOp { request: Some(request) };
        let puts = ["b", "c"].map(|key| op(Request::RequestPut(put_request(key, 10))));
        let writes = pb::TxnRequest { success: puts.into(), ..pb::TxnRequest::default() };
        self.call::<pb::TxnResponse>(index, "KV/Txn", &writes).await?;
        let reads = vec![op(Request::RequestRange(range.clone())); 2];
        let reads = pb::TxnRequest { success: reads, ..pb::TxnRequest::default() };
        self.call::<pb::TxnResponse>(index, "KV/Txn", &reads).await?;
        let delete = pb::DeleteRangeRequest { key: range.key, ..pb::DeleteRangeRequest::default() };
        self.call::<pb::DeleteRangeResponse>(index, "KV/DeleteRange", &delete).await?;
        self.expect_rejection(
            index,
            "KV/Put",
            &pb::PutRequest { lease: 404, ..put_request("a", 1) },
        )
        .await?;
        self.expect_rejection(index, "KV/Put", &pb::PutRequest::default()).await
    }

    async fn watches(&self, index: usize) -> Result<(), String> {
        let channel = self.channel(index).await?;
        let mut stream = self.open_watch(&channel).await?;
        self.put(index, "m", 10).await?;
        receive_watch_response(&mut stream).await?;
        send_watch_request(
            &mut stream,
            RequestUnion::ProgressRequest(pb::WatchProgressRequest {}),
        )?;
        receive_watch_response(&mut stream).await?;
        send_watch_request(
            &mut stream,
            RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 }),
        )?;
        receive_watch_response(&mut stream).await?;
        // The message contains bytes that are not a valid `WatchRequest`.
        let mut broken = open(&channel, "Watch/Watch").await?;
        let key = Bytes::from_static(&[0xff; 3]);
        let request = pb::RangeRequest { key, ..pb::RangeRequest::default() };
        broken.send(&request, false).map_err(failed("watch"))?;
        match with_timeout("refusal", broken.next::<pb::WatchResponse>()).await? {
            Err(_) => Ok(()),
            Ok(_) => Err("a broken message was answered".to_owned()),
        }
    }

    /// Events accumulate for a client that does not read them. Then the client goes away.
    async fn slow_watcher(&self, index: usize) -> Result<(), String> {
        let channel = self.channel(index).await?;
        let stream = self.open_watch(&channel).await?;
        self.puts(index, 700, 50_000).await?;
        WAIT.until_async("slow watcher", async || {
            let slow =
                self.scraper.value(self.port(index), "etcd_debugging_mvcc_slow_watcher_total");
            slow.filter(|slow| *slow > 0.0)
        })
        .await?;
        drop((stream, channel));
        WAIT.until_async("end of the watcher", async || {
            let all = self.scraper.value(self.port(index), "etcd_debugging_mvcc_watcher_total");
            all.filter(|all| *all == 0.0)
        })
        .await
        .map(drop)
    }

    async fn leases(&self, index: usize) -> Result<(), String> {
        for (id, ttl) in [(1, 1), (2, 600)] {
            let grant = pb::LeaseGrantRequest { id, ttl };
            self.call::<pb::LeaseGrantResponse>(index, "Lease/LeaseGrant", &grant).await?;
        }
        self.call::<pb::PutResponse>(
            index,
            "KV/Put",
            &pb::PutRequest { lease: 2, ..put_request("l", 1) },
        )
        .await?;
        let channel = self.channel(index).await?;
        let mut stream = open(&channel, "Lease/LeaseKeepAlive").await?;
        let keep_alive = pb::LeaseKeepAliveRequest { id: 2 };
        stream.send(&keep_alive, false).map_err(failed("keep-alive"))?;
        let response = stream.next::<pb::LeaseKeepAliveResponse>();
        with_timeout("keep-alive", response).await?.map_err(failed("keep-alive"))?;
        let time_to_live = pb::LeaseTimeToLiveRequest { id: 2, keys: true };
        self.call::<pb::LeaseTimeToLiveResponse>(index, "Lease/LeaseTimeToLive", &time_to_live)
            .await?;
        let revoke = pb::LeaseRevokeRequest { id: 2 };
        self.call::<pb::LeaseRevokeResponse>(index, "Lease/LeaseRevoke", &revoke).await?;
        WAIT.until_async("end of a lease", async || {
            let request = pb::LeaseLeasesRequest {};
            let leases: pb::LeaseLeasesResponse =
                self.call(index, "Lease/LeaseLeases", &request).await.ok()?;
            leases.leases.is_empty().then_some(())
        })
        .await
    }

    async fn maintenance(&self, index: usize) -> Result<(), String> {
        // The database is still large, so that the defragmentation takes a measurable time.
        let defragment = pb::DefragmentRequest {};
        self.call::<pb::DefragmentResponse>(index, "Maintenance/Defragment", &defragment).await?;
        let revision = self.header(index).await?.revision;
        let compact = pb::CompactionRequest { revision, physical: true };
        self.call::<pb::CompactionResponse>(index, "KV/Compact", &compact).await?;
        self.call::<pb::HashResponse>(index, "Maintenance/Hash", &pb::HashRequest {}).await?;
        let hash = pb::HashKvRequest { revision: 0 };
        self.call::<pb::HashKvResponse>(index, "Maintenance/HashKV", &hash).await?;
        let channel = self.channel(index).await?;
        let mut stream = open(&channel, "Maintenance/Snapshot").await?;
        stream.send(&pb::SnapshotRequest {}, true).map_err(failed("snapshot"))?;
        while with_timeout("snapshot", stream.next::<pb::SnapshotResponse>()).await?.is_ok() {}
        let member_id = self.header(index).await?.member_id;
        for action in [1, 2] {
            let alarm = pb::AlarmRequest { action, member_id, alarm: 1 };
            self.call::<pb::AlarmResponse>(index, "Maintenance/Alarm", &alarm).await?;
        }
        Ok(())
    }

    /// Sends invalid messages and an invalid snapshot to the peer port.
    async fn broken_messages(&self, index: usize) -> Result<(), String> {
        let cluster = self.header(index).await?.cluster_id;
        for page in ["/raft", "/raft/snapshot"] {
            let port = self.cluster.member(index).peer_port;
            let body = "\u{ff}".repeat(8);
            let rest = format!(
                "X-Server-From: 1\r\nX-Server-Version: 3.7.5\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: {cluster:x}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            http(port, &format!("POST {page}"), &rest, TIMEOUT)
                .map_err(|err| format!("{page}: {err}"))?;
        }
        Ok(())
    }

    async fn three_members(&mut self) -> Result<(), String> {
        let all = ["n1", "n2", "n3"].map(|name| self.node(name));
        self.start(&all, "new").await?;
        for index in all {
            self.put(index, "a", 10).await?;
        }
        WAIT.until_async("round-trip times", async || {
            let times = "etcd_network_peer_round_trip_time_seconds_count";
            let have = all.iter().filter(|&&index| self.scraper.has(self.port(index), times));
            (have.count() == all.len()).then_some(())
        })
        .await?;
        self.end_phase("three members");
        self.lagging_member().await?;
        self.end_phase("a member that is far behind");
        self.killed_leader().await?;
        self.end_phase("a killed leader");
        self.paused_leader().await?;
        self.end_phase("a paused leader");
        self.lost_quorum().await?;
        self.end_phase("no quorum");
        self.learner().await?;
        self.end_phase("a learner");
        self.cluster.running().into_iter().try_for_each(|index| self.take(index)?.stop())
    }

    /// Stops a follower until the leader no longer has the entries that it needs, so that it gets a
    /// snapshot.
    async fn lagging_member(&mut self) -> Result<(), String> {
        let leader = self.leader().await?;
        let absent = (leader + 1) % 3;
        self.take(absent)?.stop()?;
        self.puts(leader, 300, 50_000).await?;
        self.start(&[absent], "existing").await?;
        self.put(absent, "a", 10).await
    }

    /// Stops the leader while a read through another member waits for it, and kills it once there
    /// is a new one.
    async fn killed_leader(&mut self) -> Result<(), String> {
        let failed = "etcd_server_read_indexes_failed_total";
        // A signal takes effect with a delay, so the leader may still answer. Then the attempt is
        // repeated.
        let attempt = async || {
            let leader = self.leader().await.ok()?;
            let reader = (leader + 1) % 3;
            self.signal(leader, Signal::STOP).ok()?;
            // At the change of leader etcd rejects the read, while ours asks the new leader.
            drop(self.call::<pb::RangeResponse>(reader, "KV/Range", &range("a")).await);
            self.scraper.refresh();
            if self.scraper.has(self.port(reader), failed) {
                return Some(leader);
            }
            self.signal(leader, Signal::CONT).ok()?;
            None
        };
        let leader = WAIT.until_async("read during a change of leader", attempt).await?;
        self.take(leader)?.kill();
        let next = self.leader().await?;
        self.put(next, "a", 10).await?;
        self.start(&[leader], "existing").await?;
        self.leader().await.map(drop)
    }

    /// Pauses the leader for longer than two heartbeats, but shorter than an election timeout.
    async fn paused_leader(&mut self) -> Result<(), String> {
        let late = "etcd_server_heartbeat_send_failures_total";
        WAIT.until_async("late heartbeat", async || {
            let leader = self.leader().await.ok()?;
            self.signal(leader, Signal::STOP).ok()?;
            tokio::time::sleep(Duration::from_millis(600)).await;
            self.signal(leader, Signal::CONT).ok()?;
            tokio::time::sleep(Duration::from_millis(300)).await;
            self.scraper.value(self.port(leader), late).filter(|count| *count > 0.0)
        })
        .await
        .map(drop)
    }

    /// Stops two of three members. Requests to the third must fail.
    async fn lost_quorum(&mut self) -> Result<(), String> {
        let leader = self.leader().await?;
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        for other in others {
            self.take(other)?.kill();
        }
        let range = range("a");
        let request = put_request("a", 1);
        let (read, write) = tokio::join!(
            self.expect_rejection(leader, "KV/Range", &range),
            self.expect_rejection(leader, "KV/Put", &request)
        );
        read.and(write)?;
        // Ours measures the wait in ticks, which fall behind the client's clock on a busy machine.
        let slow = "etcd_server_slow_read_indexes_total";
        WAIT.until_async(slow, async || self.scraper.has(self.port(leader), slow).then_some(()))
            .await?;
        http_get(self.port(leader), "/health").map_err(|e| format!("/health: {e}"))?;
        self.start(&others, "existing").await?;
        self.leader().await.map(drop)
    }

    /// Adds a learner, promotes it, makes it the leader, and removes it.
    async fn learner(&mut self) -> Result<(), String> {
        let leader = self.leader().await?;
        let voter = self.header(leader).await?.member_id;
        self.expect_rejection(
            leader,
            "Cluster/MemberPromote",
            &pb::MemberPromoteRequest { id: voter },
        )
        .await?;
        let learner = self.node("n4");
        let url = self.cluster.member(learner).peer_url();
        let add = pb::MemberAddRequest { peer_urls: vec![url], is_learner: true };
        // The call is rejected until all members have been connected for a while.
        let added =
            |members: &[pb::Member]| Some(members.iter().find(|member| member.is_learner)?.id);
        let id = self.change_members(leader, "Cluster/MemberAdd", &add, added).await?;
        // The learner asks any member, and exits if that one does not list it yet.
        for other in 0..learner {
            self.retry::<()>(other, "Cluster/MemberList", &LIST).await?;
        }
        self.start(&[learner], "existing").await?;
        let is_learner = "etcd_server_is_learner";
        WAIT.until_async(is_learner, async || {
            self.scraper.value(self.port(learner), is_learner).filter(|value| *value > 0.0)
        })
        .await?;
        let promote = pb::MemberPromoteRequest { id };
        let all_vote =
            |members: &[pb::Member]| members.iter().all(|member| !member.is_learner).then_some(());
        self.change_members(leader, "Cluster/MemberPromote", &promote, all_vote).await?;
        let lead = pb::MoveLeaderRequest { target_id: id };
        WAIT.until_async("move of the leader", async || {
            let leader = self.leader().await.ok()?;
            self.call::<pb::MoveLeaderResponse>(leader, "Maintenance/MoveLeader", &lead).await.ok()
        })
        .await?;
        self.leader().await?;
        let remove = pb::MemberRemoveRequest { id };
        let is_gone =
            |members: &[pb::Member]| members.iter().all(|member| member.id != id).then_some(());
        self.change_members(leader, "Cluster/MemberRemove", &remove, is_gone).await?;
        self.take(learner)?.wait(TIMEOUT)?;
        self.leader().await.map(drop)
    }

    /// Retries a change until `effect` finds it in the list of members. A call that has timed out
    /// may have made the change, and then all further ones are rejected.
    async fn change_members<T>(
        &self,
        index: usize,
        method: &str,
        request: &impl Message,
        effect: impl Fn(&[pb::Member]) -> Option<T>,
    ) -> Result<T, String> {
        WAIT.until_async(method, async || {
            drop(self.call::<()>(index, method, request).await);
            let listed = self.call::<pb::MemberListResponse>(index, "Cluster/MemberList", &LIST);
            effect(&listed.await.ok()?.members)
        })
        .await
    }
}

fn range(key: &'static str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), ..pb::RangeRequest::default() }
}

async fn with_timeout<T>(what: &str, future: impl Future<Output = T>) -> Result<T, String> {
    let limited = tokio::time::timeout(TIMEOUT, future).await;
    limited.map_err(|_| format!("{what}: no answer in {TIMEOUT:?}"))
}

fn send_watch_request(stream: &mut Call, request: RequestUnion) -> Result<(), String> {
    let request = pb::WatchRequest { request_union: Some(request) };
    stream.send(&request, false).map_err(failed("watch"))
}

async fn receive_watch_response(stream: &mut Call) -> Result<(), String> {
    let response = with_timeout("watch", stream.next::<pb::WatchResponse>()).await?;
    response.map(drop).map_err(failed("watch"))
}

//! The scenario that is run with etcd and with ours, divided into chapters.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::etcdserverpb as pb;
use bytes::Bytes;
use harness::grpc::{Channel, Failure, Stream};
use harness::process::Signal;
use harness::server::{Member, Server, http, http_get};
use harness::{Cluster, Wait};
use pb::request_op::Request;
use pb::watch_request::RequestUnion;
use prost::Message;

use super::scrape::{About, series};
use super::watch::Watch;

/// The timeout for slow operations.
const PATIENCE: Duration = Duration::from_secs(40);
const WAIT: Wait = Wait::new(PATIENCE).every(Duration::from_millis(20));
/// The Raft logs are kept short, so that snapshots are sent.
const FLAGS: [&str; 3] =
    ["--metrics=extensive", "--snapshot-count=50", "--snapshot-catchup-entries=5"];
const LIST: pb::MemberListRequest = pb::MemberListRequest { linearizable: true };

/// What was observed of one server.
#[derive(Debug, Default)]
pub(super) struct Told {
    pub(super) families: BTreeMap<String, About>,
    /// The series that changed, by chapter.
    pub(super) chapters: Vec<(&'static str, BTreeSet<String>)>,
}

/// Runs the whole scenario with one server.
pub(super) fn tell(binary: &Path, folder: &Path) -> Result<Told, String> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|e| e.to_string())?;
    let mut cluster = Cluster::new(binary, [], PATIENCE);
    cluster.flags = FLAGS.map(str::to_owned).to_vec();
    let mut story = Story {
        folder: folder.to_owned(),
        watch: Watch::start(),
        cluster,
        ids: BTreeSet::new(),
        told: Told::default(),
    };
    runtime.block_on(async {
        story.one_member().await?;
        story.three_members().await
    })?;
    story.told.families = story.watch.families();
    Ok(story.told)
}

struct Story {
    folder: PathBuf,
    watch: Watch,
    cluster: Cluster,
    /// The IDs of the members, as they appear in labels.
    ids: BTreeSet<String>,
    told: Told,
}

/// The error message of a failed RPC.
fn failed(what: &str) -> impl FnOnce(Failure) -> String {
    move |failure| format!("{what}: {failure}")
}

/// Opens a streaming RPC.
async fn open<Q: Message, A: Message + Default>(
    channel: &Channel,
    method: &str,
) -> Result<Stream<Q, A>, String> {
    channel.stream(&format!("/etcdserverpb.{method}")).await.map_err(failed(method))
}

impl Story {
    /// Ends a chapter. What has changed since the previous one belongs to it.
    fn end_chapter(&mut self, title: &'static str) {
        let changed = self.watch.take_changed();
        let changed = series(changed.iter().map(String::as_str), &self.ids);
        self.told.chapters.push((title, changed));
    }

    fn node(&mut self, name: &str) -> usize {
        self.cluster.add(Member::named(name, self.folder.join(name)))
    }

    fn port(&self, number: usize) -> u16 {
        self.cluster.member(number).client_port
    }

    /// Starts members of one cluster at the same time, and records their IDs.
    async fn start(&mut self, numbers: &[usize], state: &str) -> Result<(), String> {
        for &number in numbers {
            self.cluster.launch(number, &["--initial-cluster-state", state])?;
            self.watch.add(self.port(number));
        }
        for &number in numbers {
            self.cluster.wait_healthy(number)?;
            let (id, _) = self.status(number).await?;
            self.ids.insert(format!("{id:x}"));
        }
        Ok(())
    }

    fn take(&mut self, number: usize) -> Result<Server, String> {
        self.watch.remove(self.port(number));
        self.cluster.take(number)
    }

    fn signal(&self, number: usize, signal: Signal) -> Result<(), String> {
        self.cluster.server(number)?.signal(signal)
    }

    async fn channel(&self, number: usize) -> Result<Channel, String> {
        let address = self.cluster.member(number).endpoint();
        Channel::connect(&address).await.map_err(failed(&address))
    }

    /// Makes a call that must succeed.
    async fn call<A: Message + Default>(
        &self,
        number: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<A, String> {
        let channel = self.channel(number).await?;
        let path = format!("/etcdserverpb.{method}");
        let answer = within(method, channel.unary(&path, request)).await?;
        answer.map_err(failed(method))
    }

    /// Retries a call until it succeeds. A slow disk or a busy machine can cause an election at any
    /// time.
    async fn insist<A: Message + Default>(
        &self,
        number: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<A, String> {
        WAIT.until_async(method, async || self.call(number, method, request).await.ok()).await
    }

    /// Makes a call that must be rejected.
    async fn refused(
        &self,
        number: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<(), String> {
        match self.call::<pb::ResponseHeader>(number, method, request).await {
            Err(_) => Ok(()),
            Ok(_) => Err(format!("{method} was not refused")),
        }
    }

    /// The IDs of a member and of its leader.
    async fn status(&self, number: usize) -> Result<(u64, u64), String> {
        let status: pb::StatusResponse =
            self.call(number, "Maintenance/Status", &pb::StatusRequest::default()).await?;
        Ok((status.header.map_or(0, |header| header.member_id), status.leader))
    }

    /// The member that leads, once all running members agree on it.
    async fn leader(&self) -> Result<usize, String> {
        WAIT.until_async("leader", async || {
            let mut leaders = BTreeSet::new();
            let mut ids = BTreeMap::new();
            for number in self.cluster.running() {
                let (id, leader) = self.status(number).await.ok()?;
                ids.insert(id, number);
                leaders.insert(leader);
            }
            let leader = leaders.pop_first().filter(|_| leaders.is_empty())?;
            ids.get(&leader).copied()
        })
        .await
    }

    async fn put(&self, number: usize, key: &str, value: usize) -> Result<(), String> {
        let request = put(key, value);
        self.insist::<pb::PutResponse>(number, "KV/Put", &request).await.map(drop)
    }

    async fn puts(&self, number: usize, count: usize, value: usize) -> Result<(), String> {
        let channel = self.channel(number).await?;
        let request = put("many", value);
        for _ in 0..count {
            let call = channel.unary::<_, pb::PutResponse>("/etcdserverpb.KV/Put", &request);
            if within("put", call).await?.is_err() {
                self.put(number, "many", value).await?;
            }
        }
        Ok(())
    }

    /// Opens a watch of all keys that begin with `m`, and waits until it is created.
    async fn watched(&self, channel: &Channel) -> Result<Watching, String> {
        let mut stream = open(channel, "Watch/Watch").await?;
        let create = pb::WatchCreateRequest {
            key: Bytes::from_static(b"m"),
            range_end: Bytes::from_static(b"n"),
            ..pb::WatchCreateRequest::default()
        };
        ask(&mut stream, RequestUnion::CreateRequest(create))?;
        answer(&mut stream).await?;
        Ok(stream)
    }

    async fn one_member(&mut self) -> Result<(), String> {
        let one = self.node("alone");
        self.start(&[one], "new").await?;
        self.end_chapter("a first start");
        self.requests(one).await?;
        self.end_chapter("reads and writes");
        self.watches(one).await?;
        self.end_chapter("watches");
        self.slow_watcher(one).await?;
        self.end_chapter("a client that does not read");
        self.leases(one).await?;
        self.end_chapter("leases");
        self.maintenance(one).await?;
        self.end_chapter("maintenance");
        self.broken_messages(one).await?;
        self.end_chapter("broken messages of peers");
        for page in ["/health", "/livez", "/readyz", "/health?serializable=true", "/version"] {
            http_get(self.port(one), page).map_err(|e| format!("{page}: {e}"))?;
        }
        self.end_chapter("health checks");
        self.take(one)?.stop()?;
        self.cluster.nodes.clear();
        self.ids.clear();
        Ok(())
    }

    async fn requests(&self, one: usize) -> Result<(), String> {
        self.put(one, "a", 10).await?;
        self.call::<pb::PutResponse>(
            one,
            "KV/Put",
            &pb::PutRequest { prev_kv: true, ..put("a", 20) },
        )
        .await?;
        let range = range("a");
        self.call::<pb::RangeResponse>(one, "KV/Range", &range).await?;
        let serializable = pb::RangeRequest { serializable: true, ..range.clone() };
        self.call::<pb::RangeResponse>(one, "KV/Range", &serializable).await?;
        let op = |request| pb::RequestOp { request: Some(request) };
        let puts = ["b", "c"].map(|key| op(Request::RequestPut(put(key, 10))));
        let writes = pb::TxnRequest { success: puts.into(), ..pb::TxnRequest::default() };
        self.call::<pb::TxnResponse>(one, "KV/Txn", &writes).await?;
        let reads = vec![op(Request::RequestRange(range.clone())); 2];
        let reads = pb::TxnRequest { success: reads, ..pb::TxnRequest::default() };
        self.call::<pb::TxnResponse>(one, "KV/Txn", &reads).await?;
        let delete = pb::DeleteRangeRequest { key: range.key, ..pb::DeleteRangeRequest::default() };
        self.call::<pb::DeleteRangeResponse>(one, "KV/DeleteRange", &delete).await?;
        self.refused(one, "KV/Put", &pb::PutRequest { lease: 404, ..put("a", 1) }).await?;
        self.refused(one, "KV/Put", &pb::PutRequest::default()).await
    }

    async fn watches(&self, one: usize) -> Result<(), String> {
        let channel = self.channel(one).await?;
        let mut stream = self.watched(&channel).await?;
        self.put(one, "m", 10).await?;
        answer(&mut stream).await?;
        ask(&mut stream, RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))?;
        answer(&mut stream).await?;
        ask(&mut stream, RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: 0 }))?;
        answer(&mut stream).await?;
        // The message contains bytes that are not a valid `WatchRequest`.
        let mut broken: Stream<pb::RangeRequest, pb::WatchResponse> =
            open(&channel, "Watch/Watch").await?;
        let key = Bytes::from_static(&[0xff; 3]);
        let request = pb::RangeRequest { key, ..pb::RangeRequest::default() };
        broken.send(&request, false).map_err(failed("watch"))?;
        match within("refusal", broken.next()).await? {
            Err(_) => Ok(()),
            Ok(_) => Err("a broken message was answered".to_owned()),
        }
    }

    /// Events accumulate for a client that does not read them. Then the client goes away.
    async fn slow_watcher(&self, one: usize) -> Result<(), String> {
        let channel = self.channel(one).await?;
        let stream = self.watched(&channel).await?;
        self.puts(one, 700, 50_000).await?;
        WAIT.until_async("slow watcher", async || {
            let slow = self.watch.value(self.port(one), "etcd_debugging_mvcc_slow_watcher_total");
            slow.filter(|slow| *slow > 0.0)
        })
        .await?;
        drop((stream, channel));
        WAIT.until_async("end of the watcher", async || {
            let all = self.watch.value(self.port(one), "etcd_debugging_mvcc_watcher_total");
            all.filter(|all| *all == 0.0)
        })
        .await
        .map(drop)
    }

    async fn leases(&self, one: usize) -> Result<(), String> {
        for (id, ttl) in [(1, 1), (2, 600)] {
            let grant = pb::LeaseGrantRequest { id, ttl };
            self.call::<pb::LeaseGrantResponse>(one, "Lease/LeaseGrant", &grant).await?;
        }
        self.call::<pb::PutResponse>(one, "KV/Put", &pb::PutRequest { lease: 2, ..put("l", 1) })
            .await?;
        let channel = self.channel(one).await?;
        let mut stream: Stream<_, pb::LeaseKeepAliveResponse> =
            open(&channel, "Lease/LeaseKeepAlive").await?;
        let renew = pb::LeaseKeepAliveRequest { id: 2 };
        stream.send(&renew, false).map_err(failed("keep-alive"))?;
        within("keep-alive", stream.next()).await?.map_err(failed("keep-alive"))?;
        let left = pb::LeaseTimeToLiveRequest { id: 2, keys: true };
        self.call::<pb::LeaseTimeToLiveResponse>(one, "Lease/LeaseTimeToLive", &left).await?;
        let revoke = pb::LeaseRevokeRequest { id: 2 };
        self.call::<pb::LeaseRevokeResponse>(one, "Lease/LeaseRevoke", &revoke).await?;
        WAIT.until_async("end of a lease", async || {
            let request = pb::LeaseLeasesRequest {};
            let leases: pb::LeaseLeasesResponse =
                self.call(one, "Lease/LeaseLeases", &request).await.ok()?;
            leases.leases.is_empty().then_some(())
        })
        .await
    }

    async fn maintenance(&self, one: usize) -> Result<(), String> {
        // The database is still large, so that the defragmentation takes a measurable time.
        let defragment = pb::DefragmentRequest {};
        self.call::<pb::DefragmentResponse>(one, "Maintenance/Defragment", &defragment).await?;
        let status: pb::StatusResponse =
            self.call(one, "Maintenance/Status", &pb::StatusRequest::default()).await?;
        let revision = status.header.map_or(0, |header| header.revision);
        let compact = pb::CompactionRequest { revision, physical: true };
        self.call::<pb::CompactionResponse>(one, "KV/Compact", &compact).await?;
        self.call::<pb::HashResponse>(one, "Maintenance/Hash", &pb::HashRequest {}).await?;
        let hash = pb::HashKvRequest { revision: 0 };
        self.call::<pb::HashKvResponse>(one, "Maintenance/HashKV", &hash).await?;
        let channel = self.channel(one).await?;
        let mut stream: Stream<_, pb::SnapshotResponse> =
            open(&channel, "Maintenance/Snapshot").await?;
        stream.send(&pb::SnapshotRequest {}, true).map_err(failed("snapshot"))?;
        while within("snapshot", stream.next()).await?.is_ok() {}
        let member_id = self.status(one).await?.0;
        for action in [1, 2] {
            let alarm = pb::AlarmRequest { action, member_id, alarm: 1 };
            self.call::<pb::AlarmResponse>(one, "Maintenance/Alarm", &alarm).await?;
        }
        Ok(())
    }

    /// Sends invalid messages and an invalid snapshot to the peer port.
    async fn broken_messages(&self, one: usize) -> Result<(), String> {
        let status: pb::StatusResponse =
            self.call(one, "Maintenance/Status", &pb::StatusRequest::default()).await?;
        let cluster = status.header.map_or(0, |header| header.cluster_id);
        for page in ["/raft", "/raft/snapshot"] {
            let port = self.cluster.member(one).peer_port;
            let body = "\u{ff}".repeat(8);
            let rest = format!(
                "X-Server-From: 1\r\nX-Server-Version: 3.7.5\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Etcd-Cluster-ID: {cluster:x}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            http(port, &format!("POST {page}"), &rest, PATIENCE)
                .map_err(|err| format!("{page}: {err}"))?;
        }
        Ok(())
    }

    async fn three_members(&mut self) -> Result<(), String> {
        let all = ["n1", "n2", "n3"].map(|name| self.node(name));
        self.start(&all, "new").await?;
        for number in all {
            self.put(number, "a", 10).await?;
        }
        WAIT.until_async("round-trip times", async || {
            let times = "etcd_network_peer_round_trip_time_seconds_count";
            let have = all.iter().filter(|&&number| self.watch.has(self.port(number), times));
            (have.count() == all.len()).then_some(())
        })
        .await?;
        self.end_chapter("three members");
        self.absent_member().await?;
        self.end_chapter("a member that is far behind");
        self.killed_leader().await?;
        self.end_chapter("a killed leader");
        self.paused_leader().await?;
        self.end_chapter("a paused leader");
        self.lost_quorum().await?;
        self.end_chapter("no quorum");
        self.learner().await?;
        self.end_chapter("a learner");
        self.cluster.running().into_iter().try_for_each(|number| self.take(number)?.stop())
    }

    /// Stops a follower until the leader no longer has the entries that it needs, so that it gets a
    /// snapshot.
    async fn absent_member(&mut self) -> Result<(), String> {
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
            self.watch.refresh();
            if self.watch.has(self.port(reader), failed) {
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
            self.watch.value(self.port(leader), late).filter(|count| *count > 0.0)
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
        let request = put("a", 1);
        let (read, write) = tokio::join!(
            self.refused(leader, "KV/Range", &range),
            self.refused(leader, "KV/Put", &request)
        );
        read.and(write)?;
        // Ours measures the wait in ticks, which fall behind the client's clock on a busy machine.
        let slow = "etcd_server_slow_read_indexes_total";
        WAIT.until_async(slow, async || self.watch.has(self.port(leader), slow).then_some(()))
            .await?;
        http_get(self.port(leader), "/health").map_err(|e| format!("/health: {e}"))?;
        self.start(&others, "existing").await?;
        self.leader().await.map(drop)
    }

    /// Adds a learner, promotes it, makes it the leader, and removes it.
    async fn learner(&mut self) -> Result<(), String> {
        let leader = self.leader().await?;
        let (voter, _) = self.status(leader).await?;
        self.refused(leader, "Cluster/MemberPromote", &pb::MemberPromoteRequest { id: voter })
            .await?;
        let learner = self.node("n4");
        let url = self.cluster.member(learner).peer_url();
        let add = pb::MemberAddRequest { peer_urls: vec![url], is_learner: true };
        // The call is refused until all members have been connected for a while.
        let added = |members: &[pb::Member]| Some(members.iter().find(|it| it.is_learner)?.id);
        let id = self.change_members(leader, "Cluster/MemberAdd", &add, added).await?;
        // The learner asks any member, and exits if that one does not list it yet.
        for other in 0..learner {
            self.insist::<()>(other, "Cluster/MemberList", &LIST).await?;
        }
        self.start(&[learner], "existing").await?;
        let is_learner = "etcd_server_is_learner";
        WAIT.until_async(is_learner, async || {
            self.watch.value(self.port(learner), is_learner).filter(|value| *value > 0.0)
        })
        .await?;
        let promote = pb::MemberPromoteRequest { id };
        let all_vote =
            |members: &[pb::Member]| members.iter().all(|it| !it.is_learner).then_some(());
        self.change_members(leader, "Cluster/MemberPromote", &promote, all_vote).await?;
        let lead = pb::MoveLeaderRequest { target_id: id };
        WAIT.until_async("move of the leader", async || {
            let leader = self.leader().await.ok()?;
            self.call::<pb::MoveLeaderResponse>(leader, "Maintenance/MoveLeader", &lead).await.ok()
        })
        .await?;
        self.leader().await?;
        let remove = pb::MemberRemoveRequest { id };
        let is_gone = |members: &[pb::Member]| members.iter().all(|it| it.id != id).then_some(());
        self.change_members(leader, "Cluster/MemberRemove", &remove, is_gone).await?;
        self.take(learner)?.wait(PATIENCE)?;
        self.leader().await.map(drop)
    }

    /// Retries a change until `effect` finds it in the list of members. A call that has timed out
    /// may have made the change, and then all further ones are refused.
    async fn change_members<T>(
        &self,
        number: usize,
        method: &str,
        request: &impl Message,
        effect: impl Fn(&[pb::Member]) -> Option<T>,
    ) -> Result<T, String> {
        WAIT.until_async(method, async || {
            drop(self.call::<()>(number, method, request).await);
            let listed = self.call::<pb::MemberListResponse>(number, "Cluster/MemberList", &LIST);
            effect(&listed.await.ok()?.members)
        })
        .await
    }
}

fn put(key: &str, value: usize) -> pb::PutRequest {
    let key = Bytes::copy_from_slice(key.as_bytes());
    pb::PutRequest { key, value: vec![b'v'; value].into(), ..pb::PutRequest::default() }
}

fn range(key: &'static str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), ..pb::RangeRequest::default() }
}

async fn within<T>(what: &str, future: impl Future<Output = T>) -> Result<T, String> {
    let limited = tokio::time::timeout(PATIENCE, future).await;
    limited.map_err(|_| format!("{what}: no answer in {PATIENCE:?}"))
}

type Watching = Stream<pb::WatchRequest, pb::WatchResponse>;

fn ask(stream: &mut Watching, request: RequestUnion) -> Result<(), String> {
    let request = pb::WatchRequest { request_union: Some(request) };
    stream.send(&request, false).map_err(failed("watch"))
}

async fn answer(stream: &mut Watching) -> Result<(), String> {
    within("watch", stream.next()).await?.map(drop).map_err(failed("watch"))
}

//! Brings members into the situations for which etcd has alerts.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::grpc::{Channel, Failure};
use harness::prometheus::Programs;
use harness::server::{Member, http_page};
use harness::{Cluster, Wait};
use prost::Message;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::prometheus::{Prometheus, Samples};
use super::{PATIENCE, Result};

const WAIT: Wait = Wait::new(PATIENCE);
/// The number of writes in a minute that fail for lack of a leader. The alert needs more than five
/// in a second.
const FAILED_WRITES: usize = 330;
/// How long each of them waits. The alert for slow requests needs more than 150 ms.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// The alert for fragmentation needs more than 100 MiB in use, and more than that again in free
/// space.
const KEPT_MEGABYTES: usize = 108;
const ALL_MEGABYTES: usize = 240;

/// An alert, and the member for which it fires. That is empty if the alert is about the cluster.
type Alert = (&'static str, String);

/// What Prometheus has seen at the beginning and at the end of one minute of a situation. The real
/// time between the two does not matter.
pub(super) struct Situation {
    pub(super) name: &'static str,
    pub(super) before: Samples,
    pub(super) after: Samples,
    /// The alerts that must fire if the situation lasts.
    pub(super) alerts: Vec<Alert>,
}

/// Runs all situations with one server. `metrics` are the names of those to record.
pub(super) fn tell(
    binary: &Path,
    folder: &Path,
    programs: &Programs,
    metrics: &[&str],
) -> Result<Vec<Situation>> {
    let start =
        |names: &[&str]| Story::start(binary, &folder.join(names[0]), names, programs, metrics);
    let mut situations = start(&["a", "b", "c"])?.failures()?;
    situations.extend(start(&["alone"])?.space()?);
    Ok(situations)
}

struct Story {
    runtime: Runtime,
    prometheus: Prometheus,
    /// The members that run, in the order of their names. Removing one kills it.
    cluster: Cluster,
    situations: Vec<Situation>,
}

impl Story {
    fn start(
        binary: &Path,
        folder: &Path,
        names: &[&str],
        programs: &Programs,
        metrics: &[&str],
    ) -> Result<Self> {
        let members: Vec<_> = names.iter().map(|it| Member::named(it, folder.join(it))).collect();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        Ok(Self {
            runtime: runtime.map_err(|e| e.to_string())?,
            prometheus: Prometheus::start(programs, folder, &members, metrics)?,
            cluster: Cluster::found(binary, members, &["--metrics=extensive".to_owned()])?,
            situations: Vec::new(),
        })
    }

    fn failures(mut self) -> Result<Vec<Situation>> {
        let cluster = |alert| (alert, String::new());
        self.record_calm("healthy", 0, Vec::new(), Self::ordinary_requests)?;
        let changes = vec![cluster("etcdHighNumberOfLeaderChanges")];
        self.record_calm("the leader changes", 1, changes, Self::move_leader)?;

        self.cluster.nodes.remove((self.leader()? + 1) % 3);
        let mut alerts = vec![cluster("etcdMembersDown")];
        self.record_calm("a member is down", 0, alerts.clone(), Self::fail_to_send)?;
        self.repeat_without_up();

        self.cluster.nodes.remove(1);
        WAIT.until("loss of the leader", || (self.status(0).ok()?.leader == 0).then_some(()))?;
        let last = self.cluster.member(0).name.clone();
        alerts.extend([cluster("etcdInsufficientMembers"), ("etcdNoLeader", last.clone())]);
        self.record("no leader", alerts.clone(), |_| Ok(()))?;
        alerts.push(("etcdHighNumberOfFailedProposals", last.clone()));
        alerts.push(("etcdGRPCRequestsSlow", last.clone()));
        let give_up = |story: &Self| story.failing_writes(Some(WRITE_TIMEOUT));
        self.record("clients give their writes up", alerts.clone(), give_up)?;
        alerts.push(("etcdHighNumberOfFailedGRPCRequests", last));
        self.record("writes time out", alerts, |story| story.failing_writes(None))?;
        Ok(self.situations)
    }

    fn space(mut self) -> Result<Vec<Situation>> {
        let alert = |name| (name, "alone".to_owned());
        // At this rate, the default quota lasts for longer than the evaluation, but not for four
        // hours.
        let growth = vec![alert("etcdExcessiveDatabaseGrowth")];
        self.record("the database grows", growth, |story| story.fill(0..20))?;
        self.fill(20..ALL_MEGABYTES)?;

        self.cluster.flags.clear();
        // Only after a stop is the size certain to include the last rows.
        self.cluster.restart(0, &[])?;
        let quota = format!("--quota-backend-bytes={}", self.status(0)?.db_size / 97 * 100);
        self.cluster.restart(0, &[&quota])?;
        self.record_idle("the quota is nearly full", vec![alert("etcdDatabaseQuotaLowSpace")])?;

        // The next commits can grow the file, and must not exceed a quota.
        self.cluster.restart(0, &[])?;
        let range_end = key(ALL_MEGABYTES).into();
        let key = key(KEPT_MEGABYTES).into();
        let delete = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
        self.insist::<()>(0, "KV/DeleteRange", &delete)?;
        // Only later commits release the pages that a compaction has freed.
        WAIT.until("free space", || {
            let put: pb::PutResponse = self.call(0, "KV/Put", &put("later", 1)).ok()?;
            let compact = pb::CompactionRequest { revision: put.header?.revision, physical: true };
            self.call::<()>(0, "KV/Compact", &compact).ok()?;
            self.status(0).ok().filter(|status| status.db_size_in_use * 2 < status.db_size)
        })?;
        let alerts = vec![alert("etcdDatabaseHighFragmentationRatio")];
        self.record_idle("the database is mostly free space", alerts)?;
        Ok(self.situations)
    }

    fn scrape(&self) -> Result<Samples> {
        let running: Vec<_> = self.cluster.servers().map(|it| it.member.name.as_str()).collect();
        self.prometheus.scrape(&running)
    }

    /// Records a situation in which `minute` happens in each minute.
    fn record(
        &mut self,
        name: &'static str,
        alerts: Vec<Alert>,
        minute: impl Fn(&Self) -> Result,
    ) -> Result {
        let before = self.scrape()?;
        minute(self)?;
        self.situations.push(Situation { name, before, after: self.scrape()?, alerts });
        Ok(())
    }

    /// Records a situation in which nothing changes.
    fn record_idle(&mut self, name: &'static str, alerts: Vec<Alert>) -> Result {
        let before = self.scrape()?;
        self.situations.push(Situation { name, after: before.clone(), before, alerts });
        Ok(())
    }

    /// Like [`Story::record`], but begins anew after a failed request or more `elections` than
    /// planned. A busy machine can cause both.
    fn record_calm(
        &mut self,
        name: &'static str,
        elections: u64,
        alerts: Vec<Alert>,
        minute: impl Fn(&Self) -> Result,
    ) -> Result {
        let mut attempt = || {
            let term = self.status(self.leader()?)?.raft_term + elections;
            self.record(name, alerts.clone(), &minute)?;
            let is_calm = |member| self.status(member).is_ok_and(|it| it.raft_term == term);
            if (0..self.cluster.nodes.len()).all(is_calm) {
                return Ok(());
            }
            self.situations.pop();
            Err(format!("{name}: an unplanned election in each attempt"))
        };
        (0..4).fold(attempt(), |result, _| result.or_else(|_| attempt()))
    }

    /// Adds a copy of the last situation, without the series `up`. Only then does the rule look at
    /// the members' failures to reach each other.
    fn repeat_without_up(&mut self) {
        let Some(Situation { before, after, alerts, .. }) = self.situations.last() else { return };
        let [before, after] = [before, after].map(|samples| {
            let mut samples = samples.clone();
            samples.retain(|labels, _| labels["__name__"] != "up");
            samples
        });
        let name = "only its peers miss a member";
        let alerts = alerts.clone();
        self.situations.push(Situation { name, before, after, alerts });
    }

    fn call<A: Message + Default>(
        &self,
        member: usize,
        method: &str,
        request: &impl Message,
    ) -> std::result::Result<A, Failure> {
        self.runtime.block_on(async {
            let call = async {
                let channel = Channel::connect(&self.cluster.endpoint(member)).await?;
                channel.unary(&format!("/etcdserverpb.{method}"), request).await
            };
            let result = tokio::time::timeout(PATIENCE, call).await;
            result.map_err(|_| Failure::Broken(format!("no answer to {method}")))?
        })
    }

    /// Retries a call until it succeeds.
    fn insist<A: Message + Default>(
        &self,
        member: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<A> {
        WAIT.until(method, || self.call(member, method, request).ok())
    }

    fn status(&self, member: usize) -> Result<pb::StatusResponse> {
        self.insist(member, "Maintenance/Status", &())
    }

    fn id(&self, member: usize) -> Option<u64> {
        Some(self.status(member).ok()?.header?.member_id)
    }

    /// The member that leads, once all agree on it.
    fn leader(&self) -> Result<usize> {
        let members = || 0..self.cluster.nodes.len();
        let follows =
            |member, leader| self.status(member).ok().map(|it| it.leader) == self.id(leader);
        WAIT.until("leader", || members().find(|it| members().all(|member| follows(member, *it))))
    }

    /// The sum of a member's series with this name and label.
    fn metric(&self, member: usize, name: &str, label: &str) -> Option<f64> {
        let page = http_page(self.cluster.member(member).client_port, "/metrics", PATIENCE).ok()?;
        let lines = page.lines().filter(|line| line.starts_with(name) && line.contains(label));
        lines.map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    /// Reads and writes through each member, and mistakes of clients, which are not failures of the
    /// cluster.
    fn ordinary_requests(&self) -> Result {
        let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
        for member in 0..self.cluster.nodes.len() {
            self.call::<()>(member, "KV/Put", &put("k", 10)).map_err(|e| e.to_string())?;
            self.call::<()>(member, "KV/Range", &range).map_err(|e| e.to_string())?;
            let future = pb::RangeRequest { revision: 1 << 40, ..range.clone() };
            let mistakes = [
                self.call::<()>(member, "KV/Put", &put("", 10)),
                self.call(member, "KV/Put", &pb::PutRequest { lease: 404, ..put("k", 10) }),
                self.call(member, "KV/Range", &future),
            ];
            if mistakes.iter().any(std::result::Result::is_ok) {
                return Err("a mistake was not refused".to_owned());
            }
        }
        Ok(())
    }

    fn move_leader(&self) -> Result {
        let leader = self.leader()?;
        let target_id = self.id((leader + 1) % 3).ok_or("a member has no id")?;
        self.call::<()>(leader, "Maintenance/MoveLeader", &pb::MoveLeaderRequest { target_id })
            .map_err(|e| e.to_string())?;
        self.leader().map(drop)
    }

    /// Waits until the leader has failed once more to reach the missing member.
    fn fail_to_send(&self) -> Result {
        let leader = self.leader()?;
        let failures = || self.metric(leader, "etcd_network_peer_sent_failures_total", "To=");
        let before = WAIT.until("metrics", failures)?;
        WAIT.until("failure to send", || failures().filter(|now| *now > before)).map(drop)
    }

    /// Makes writes that wait for a leader, until the member gives up, or their client after
    /// `timeout`.
    fn failing_writes(&self, timeout: Option<Duration>) -> Result {
        let count = |name| WAIT.until("metrics", || self.metric(0, name, "grpc_method=\"Put\""));
        let received = "grpc_server_msg_received_total";
        let ended = "grpc_server_handled_total";
        let all = count(received)? + FAILED_WRITES as f64;
        let wait_for_all = |name| WAIT.until(name, || count(name).ok().filter(|now| *now >= all));
        let channel = self.runtime.block_on(Channel::connect(&self.cluster.endpoint(0)));
        let channel = Arc::new(channel.map_err(|e| e.to_string())?);
        let mut writes = JoinSet::new();
        for channel in vec![channel; FAILED_WRITES] {
            let write =
                async move { channel.unary::<_, ()>("/etcdserverpb.KV/Put", &put("k", 1)).await };
            writes.spawn_on(write, self.runtime.handle());
        }
        wait_for_all(received)?;
        if let Some(timeout) = timeout {
            std::thread::sleep(timeout);
            writes.abort_all();
        }
        wait_for_all(ended).map(drop)
    }

    /// Writes a megabyte to each of these keys, and waits until the database has them.
    fn fill(&self, keys: std::ops::Range<usize>) -> Result {
        let size = keys.end as i64 * 1_000_000;
        for number in keys {
            self.insist::<()>(0, "KV/Put", &put(&key(number), 1_000_000))?;
        }
        WAIT.until("commit", || self.status(0).ok().filter(|it| it.db_size > size)).map(drop)
    }
}

fn key(number: usize) -> String {
    format!("key{number:03}")
}

fn put(key: &str, bytes: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: vec![0; bytes].into(),
        ..Default::default()
    }
}

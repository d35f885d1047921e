//! Brings members into the conditions for which etcd has alerts.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::grpc::{self, Channel, Failure, put_request};
use harness::prometheus::Programs;
use harness::server::{Member, http_page};
use harness::{Cluster, Wait};
use prost::Message;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::prometheus::{Prometheus, Samples};
use super::{Result, TIMEOUT};

const WAIT: Wait = Wait::new(TIMEOUT);
/// The number of writes in a minute that fail for lack of a leader. The alert needs more than five
/// in a second.
const FAILED_WRITES: usize = 330;
/// How long each of them waits. The alert for slow requests needs more than 150 ms.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
/// The alert for fragmentation needs more than 100 MiB in use, and more than that again in free
/// space.
const RETAINED_MEGABYTES: usize = 108;
const TOTAL_MEGABYTES: usize = 240;

/// An alert, and the member for which it fires. That is empty if the alert is about the cluster.
type Alert = (&'static str, String);

/// What Prometheus has seen at the beginning and at the end of one minute of a condition. The real
/// time between the two does not matter.
pub(super) struct Condition {
    pub(super) name: &'static str,
    pub(super) before: Samples,
    pub(super) after: Samples,
    /// The alerts that must fire if the condition lasts.
    pub(super) alerts: Vec<Alert>,
}

/// Runs all conditions with one server. `metrics` are the names of those to record.
pub(super) fn run(
    binary: &Path,
    dir: &Path,
    programs: &Programs,
    metrics: &[&str],
) -> Result<Vec<Condition>> {
    let start =
        |names: &[&str]| Scenario::start(binary, &dir.join(names[0]), names, programs, metrics);
    let mut conditions = start(&["a", "b", "c"])?.failures()?;
    conditions.extend(start(&["alone"])?.space()?);
    Ok(conditions)
}

struct Scenario {
    runtime: Runtime,
    prometheus: Prometheus,
    /// The members that run, in the order of their names. Removing one kills it.
    cluster: Cluster,
    conditions: Vec<Condition>,
}

impl Scenario {
    fn start(
        binary: &Path,
        dir: &Path,
        names: &[&str],
        programs: &Programs,
        metrics: &[&str],
    ) -> Result<Self> {
        let members: Vec<_> =
            names.iter().map(|name| Member::named(name, dir.join(name))).collect();
        Ok(Self {
            runtime: harness::runtime_with(1)?,
            prometheus: Prometheus::start(programs, dir, &members, metrics)?,
            cluster: Cluster::found(binary, members, &["--metrics=extensive".to_owned()])?,
            conditions: Vec::new(),
        })
    }

    fn failures(mut self) -> Result<Vec<Condition>> {
        let cluster = |alert| (alert, String::new());
        self.record_stable("healthy", 0, Vec::new(), Self::ordinary_requests)?;
        let changes = vec![cluster("etcdHighNumberOfLeaderChanges")];
        self.record_stable("the leader changes", 1, changes, Self::move_leader)?;

        let follower = (self.leader()? + 1) % 3;
        self.cluster.nodes.remove(follower);
        let mut alerts = vec![cluster("etcdMembersDown")];
        self.record_stable("a member is down", 0, alerts.clone(), Self::fail_to_send)?;
        self.repeat_without_up();

        self.cluster.nodes.remove(1);
        WAIT.until("loss of the leader", || (self.status(0).ok()?.leader == 0).then_some(()))?;
        let last = self.cluster.member(0).name.clone();
        alerts.extend([cluster("etcdInsufficientMembers"), ("etcdNoLeader", last.clone())]);
        self.record("no leader", alerts.clone(), |_| Ok(()))?;
        alerts.push(("etcdHighNumberOfFailedProposals", last.clone()));
        alerts.push(("etcdGRPCRequestsSlow", last.clone()));
        let give_up = |scenario: &Self| scenario.failing_writes(Some(WRITE_TIMEOUT));
        self.record("clients give their writes up", alerts.clone(), give_up)?;
        alerts.push(("etcdHighNumberOfFailedGRPCRequests", last));
        self.record("writes time out", alerts, |scenario| scenario.failing_writes(None))?;
        Ok(self.conditions)
    }

    fn space(mut self) -> Result<Vec<Condition>> {
        let alert = |name| (name, "alone".to_owned());
        // At this rate, the default quota lasts for longer than the evaluation, but not for four
        // hours.
        let growth = vec![alert("etcdExcessiveDatabaseGrowth")];
        self.record("the database grows", growth, |scenario| scenario.fill(0..20))?;
        self.fill(20..TOTAL_MEGABYTES)?;

        self.cluster.flags.clear();
        // Only after a stop is the size certain to include the last rows.
        self.cluster.restart(0, &[])?;
        let quota = format!("--quota-backend-bytes={}", self.status(0)?.db_size / 97 * 100);
        self.cluster.restart(0, &[&quota])?;
        self.record_idle("the quota is nearly full", vec![alert("etcdDatabaseQuotaLowSpace")])?;

        // The next commits can grow the file, and must not exceed a quota.
        self.cluster.restart(0, &[])?;
        let range_end = key(TOTAL_MEGABYTES).into();
        let key = key(RETAINED_MEGABYTES).into();
        let delete = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
        self.retry::<()>(0, "KV/DeleteRange", &delete)?;
        // Only later commits release the pages that a compaction has freed.
        WAIT.until("free space", || {
            let put: pb::PutResponse = self.call(0, "KV/Put", &put_request("later", 1)).ok()?;
            let compact = pb::CompactionRequest { revision: put.header?.revision, physical: true };
            self.call::<()>(0, "KV/Compact", &compact).ok()?;
            self.status(0).ok().filter(|status| status.db_size_in_use * 2 < status.db_size)
        })?;
        let alerts = vec![alert("etcdDatabaseHighFragmentationRatio")];
        self.record_idle("the database is mostly free space", alerts)?;
        Ok(self.conditions)
    }

    fn scrape(&self) -> Result<Samples> {
        let running: Vec<_> =
            self.cluster.servers().map(|server| server.member.name.as_str()).collect();
        self.prometheus.scrape(&running)
    }

    /// Records a condition in which `action` happens in each minute.
    fn record(
        &mut self,
        name: &'static str,
        alerts: Vec<Alert>,
        action: impl Fn(&Self) -> Result,
    ) -> Result {
        let before = self.scrape()?;
        action(self)?;
        self.conditions.push(Condition { name, before, after: self.scrape()?, alerts });
        Ok(())
    }

    /// Records a condition in which nothing changes.
    fn record_idle(&mut self, name: &'static str, alerts: Vec<Alert>) -> Result {
        let before = self.scrape()?;
        self.conditions.push(Condition { name, after: before.clone(), before, alerts });
        Ok(())
    }

    /// Like [`Scenario::record`], but begins anew after a failed request or more `elections` than
    /// planned. A busy machine can cause both.
    fn record_stable(
        &mut self,
        name: &'static str,
        elections: u64,
        alerts: Vec<Alert>,
        action: impl Fn(&Self) -> Result,
    ) -> Result {
        let mut attempt = || {
            let term = self.status(self.leader()?)?.raft_term + elections;
            self.record(name, alerts.clone(), &action)?;
            let has_expected_term =
                |member| self.status(member).is_ok_and(|status| status.raft_term == term);
            if (0..self.cluster.size()).all(has_expected_term) {
                return Ok(());
            }
            self.conditions.pop();
            Err(format!("{name}: an unplanned election in each attempt"))
        };
        (0..4).fold(attempt(), |result, _| result.or_else(|_| attempt()))
    }

    /// Adds a copy of the last condition, without the series `up`. Only then does the rule look at
    /// the members' failures to reach each other.
    fn repeat_without_up(&mut self) {
        let Some(Condition { before, after, alerts, .. }) = self.conditions.last() else { return };
        let [before, after] = [before, after].map(|samples| {
            let mut samples = samples.clone();
            samples.retain(|labels, _| labels["__name__"] != "up");
            samples
        });
        let name = "only its peers miss a member";
        let alerts = alerts.clone();
        self.conditions.push(Condition { name, before, after, alerts });
    }

    fn call<A: Message + Default>(
        &self,
        member: usize,
        method: &str,
        request: &impl Message,
    ) -> std::result::Result<A, Failure> {
        let call = grpc::call(self.cluster.endpoint(member).into(), method, request, TIMEOUT);
        self.runtime.block_on(call)
    }

    /// Retries a call until it succeeds.
    fn retry<A: Message + Default>(
        &self,
        member: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<A> {
        WAIT.until(method, || self.call(member, method, request).ok())
    }

    fn status(&self, member: usize) -> Result<pb::StatusResponse> {
        self.retry(member, "Maintenance/Status", &())
    }

    fn id(&self, member: usize) -> Option<u64> {
        Some(self.status(member).ok()?.header?.member_id)
    }

    /// The member that leads, once all agree on it.
    fn leader(&self) -> Result<usize> {
        let members = || 0..self.cluster.size();
        let follows = |member, leader| {
            self.status(member).ok().map(|status| status.leader) == self.id(leader)
        };
        WAIT.until("leader", || {
            members().find(|leader| members().all(|member| follows(member, *leader)))
        })
    }

    /// The sum of a member's series with this name and label.
    fn metric(&self, member: usize, name: &str, label: &str) -> Option<f64> {
        let page = http_page(self.cluster.member(member).client_port, "/metrics", TIMEOUT).ok()?;
        let lines = page.lines().filter(|line| line.starts_with(name) && line.contains(label));
        lines.map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    }

    /// Reads and writes through each member, and sends invalid requests, which are not failures of
    /// the cluster.
    fn ordinary_requests(&self) -> Result {
        let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
        for member in 0..self.cluster.size() {
            self.call::<()>(member, "KV/Put", &put_request("k", 10))?;
            self.call::<()>(member, "KV/Range", &range)?;
            let future = pb::RangeRequest { revision: 1 << 40, ..range.clone() };
            let invalid_requests = [
                self.call::<()>(member, "KV/Put", &put_request("", 10)),
                self.call(member, "KV/Put", &pb::PutRequest { lease: 404, ..put_request("k", 10) }),
                self.call(member, "KV/Range", &future),
            ];
            if invalid_requests.iter().any(std::result::Result::is_ok) {
                return Err("a mistake was not refused".to_owned());
            }
        }
        Ok(())
    }

    fn move_leader(&self) -> Result {
        let leader = self.leader()?;
        let target_id = self.id((leader + 1) % 3).ok_or("a member has no id")?;
        self.call::<()>(leader, "Maintenance/MoveLeader", &pb::MoveLeaderRequest { target_id })?;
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
        let handled = "grpc_server_handled_total";
        let target = count(received)? + FAILED_WRITES as f64;
        let wait_for_all =
            |name| WAIT.until(name, || count(name).ok().filter(|now| *now >= target));
        let channel = Arc::new(self.runtime.block_on(Channel::connect(&self.cluster.endpoint(0)))?);
        let mut writes = JoinSet::new();
        for channel in vec![channel; FAILED_WRITES] {
            let write = async move {
                channel.unary::<()>("/etcdserverpb.KV/Put", &put_request("k", 1)).await
            };
            writes.spawn_on(write, self.runtime.handle());
        }
        wait_for_all(received)?;
        if let Some(timeout) = timeout {
            std::thread::sleep(timeout);
            writes.abort_all();
        }
        wait_for_all(handled).map(drop)
    }

    /// Writes a megabyte to each of these keys, and waits until the database has them.
    fn fill(&self, keys: std::ops::Range<usize>) -> Result {
        let size = keys.end as i64 * 1_000_000;
        for number in keys {
            self.retry::<()>(0, "KV/Put", &put_request(&key(number), 1_000_000))?;
        }
        WAIT.until("commit", || self.status(0).ok().filter(|status| status.db_size > size))
            .map(drop)
    }
}

fn key(number: usize) -> String {
    format!("key{number:03}")
}

//! A scenario: a cluster under load with one kind of fault, and the checks afterwards.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::grpc::{Address, Channel};
use harness::network::Network;
use sim::rng::Rng;
use tokio::time::{Instant, sleep};

use super::calls;
use super::cluster::{CALL_TIMEOUT, FaultyCluster, POLL_INTERVAL, TIMEOUT, WAIT};
use super::disk::SmallDisk;
use super::history::permissions::UserRecord;
use super::history::{Call, CallHistory, Change, Keys, Operation, WatchHistory, WatchMessage};
use super::holders::LeaseHolders;
use super::judge::{self, CheckResult, Violation};
use super::load::Load;
use super::stories::Kind;
use super::watchers::{self, Placement, Watcher};

/// The flags of all members. The Raft logs are small, so that members that lag get a snapshot.
/// There are many progress notifications.
pub(super) const FLAGS: [&str; 6] = [
    "--snapshot-count",
    "100",
    "--snapshot-catchup-entries",
    "50",
    "--watch-progress-notify-interval",
    "200ms",
];
/// The number of revisions after which a leader no longer has the entries that a stopped member
/// needs.
pub(super) const REVISIONS_TO_SNAPSHOT: i64 = 400;
/// The number of acknowledged writes after which a member counts as serving.
const WRITES_TO_SERVE: u64 = 30;
/// How long a moving watcher stays with a member.
const WATCHER_MOVE_INTERVAL: Duration = Duration::from_millis(700);

/// A scenario that is running.
pub(super) struct Scenario {
    pub(super) cluster: FaultyCluster,
    pub(super) load: Load,
    pub(super) watchers: Vec<Watcher>,
    pub(super) dir: PathBuf,
    /// The small file system of a member, if it has one.
    pub(super) disk: Option<SmallDisk>,
    /// The generator for random choices of the scenario.
    pub(super) rng: Rng,
    pub(super) holders: LeaseHolders,
    /// What the users who have lost their access did.
    pub(super) users: Vec<UserRecord>,
    name: &'static str,
    is_steady: bool,
    started_at: Instant,
}

/// The result of a scenario.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) check_result: CheckResult,
    pub(super) revisions: usize,
}

impl Scenario {
    /// Starts the members, the clients and the watchers.
    pub(super) async fn start(
        mut cluster: FaultyCluster,
        dir: &Path,
        kind: &Kind,
        seed: u64,
    ) -> Result<Self, String> {
        let started_at = Instant::now();
        cluster.start_all().await?;
        cluster.create_users().await?;
        let addresses = cluster.addresses();
        let mut all = watch_each(&addresses, "at", |member| member == 0);
        let placement = Placement::Rotating(WATCHER_MOVE_INTERVAL);
        all.push(Watcher::start("wanderer".to_owned(), &addresses, placement, true));
        let load = Load::start(&cluster, kind.padding, seed);
        let holders =
            LeaseHolders::start(&cluster, &load.record, kind.has_cleanup(), Rng::new(!seed));
        let scenario = Self {
            cluster,
            load,
            watchers: all,
            dir: dir.to_owned(),
            disk: None,
            rng: Rng::new(seed),
            holders,
            users: Vec::new(),
            name: kind.name,
            is_steady: kind.is_steady(),
            started_at,
        };
        scenario.wait_serving(&scenario.cluster.members()).await?;
        Ok(scenario)
    }

    /// Prints what happens next.
    pub(super) fn log_step(&self, what: &str) {
        eprintln!("faults: {} {:5.1} s {what}", self.name, self.started_at.elapsed().as_secs_f64());
    }

    pub(super) fn network(&self) -> Result<&Network, String> {
        self.cluster.network.as_ref().ok_or_else(|| "no network".to_owned())
    }

    pub(super) async fn leader(&self) -> Result<usize, String> {
        self.cluster.leader(&self.cluster.members()).await
    }

    /// The leader and one of the followers.
    pub(super) async fn leader_and_follower(&self) -> Result<(usize, usize), String> {
        let leader = self.leader().await?;
        Ok((leader, self.cluster.others(&[leader])[0]))
    }

    /// Waits until each of `members` has acknowledged some more writes.
    pub(super) async fn wait_serving(&self, members: &[usize]) -> Result<(), String> {
        self.log_step(&format!("do {members:?} serve?"));
        let record = &self.load.record;
        let target: Vec<u64> =
            members.iter().map(|member| record.written(*member) + WRITES_TO_SERVE).collect();
        for (member, target) in members.iter().zip(target) {
            wait_for_count(&format!("writes at m{member}"), target, || record.written(*member))
                .await?;
        }
        Ok(())
    }

    /// Waits until there are this many more revisions.
    pub(super) async fn wait_for_revisions(&self, revisions: i64) -> Result<(), String> {
        let target = self.load.record.revision() + revisions;
        wait_for_count(&format!("revision {target}"), target, || self.load.record.revision()).await
    }

    /// Ends the scenario after all faults: all members must serve and agree, all leases must end,
    /// all watchers must be up to date, and the recorded history is checked.
    pub(super) async fn end(mut self, keep: bool) -> Result<Report, String> {
        self.wait_serving(&self.cluster.members()).await?;
        let calm_at = Some(self.load.record.now());
        let lease_calls = self.holders.stop().await;
        self.log_step("no lease is renewed any more");
        // The load goes on, because its revisions show when the leases end.
        wait_for_expiry(&self.cluster).await;
        let name = self.name;
        let started_at = self.started_at;
        let (calls, mut invalid_responses) = self.load.stop().await;
        let revision = settle(&self.cluster).await?;
        check_hashes(&self.cluster, revision).await?;
        eprintln!("faults: {name} {:5.1} s all agree", started_at.elapsed().as_secs_f64());
        // A new watcher of each member, which has not seen any fault, receives all changes again.
        let fresh = watch_each(&self.cluster.addresses(), "afterwards", |_| true);
        watchers::wait_for(&fresh, revision).await?;
        watchers::wait_for(&self.watchers, revision).await?;
        let mut watch_histories = Vec::new();
        for watcher in self.watchers.into_iter().chain(fresh) {
            let name = watcher.name.clone();
            let (watch_history, errors) = watcher.stop();
            invalid_responses.extend(errors.into_iter().map(|reason| format!("{name}: {reason}")));
            watch_histories.push(watch_history);
        }
        let changes = changes(watch_histories.last(), revision);
        let mut history = CallHistory {
            changes,
            calls,
            watchers: watch_histories,
            lease_calls,
            users: self.users,
            calm_at,
            is_steady: self.is_steady,
        };
        for member in self.cluster.members() {
            history.calls.push(last_read(&self.cluster, member).await?);
        }
        let seconds = started_at.elapsed().as_secs_f64();
        eprintln!("faults: {name} {seconds:5.1} s judging");
        let mut check_result = judge::check_history(&history);
        let violation = |text| Violation { checker: "responses", text };
        check_result.violations.extend(invalid_responses.into_iter().map(violation));
        if keep || !check_result.violations.is_empty() {
            let path = self.dir.join("history.txt");
            fs::write(&path, history.write()).map_err(|e| format!("{}: {e}", path.display()))?;
        }
        let revisions = history.changes.iter().map(|change| change.revision);
        let count = revisions.collect::<std::collections::BTreeSet<i64>>().len();
        Ok(Report { check_result, revisions: count })
    }
}

/// Waits until a counter has reached `target`. Each step has its own timeout, so a slow machine
/// does not count as a cluster that has stopped.
async fn wait_for_count<T: Ord>(
    what: &str,
    target: T,
    count: impl Fn() -> T,
) -> Result<(), String> {
    loop {
        let before = count();
        if before >= target {
            return Ok(());
        }
        WAIT.until_async(what, async || count() > before).await?;
    }
}

/// Starts a watcher of each member, which stays there. `with_previous` says which of them want the
/// rows before changes.
fn watch_each(
    addresses: &[Address],
    name: &str,
    with_previous: impl Fn(usize) -> bool,
) -> Vec<Watcher> {
    let watch = |member| {
        let name = format!("{name}-m{member}");
        Watcher::start(name, addresses, Placement::Fixed(member), with_previous(member))
    };
    (0..addresses.len()).map(watch).collect()
}

/// The changes up to a revision, as a watcher that has received everything reports them.
fn changes(watcher: Option<&WatchHistory>, revision: i64) -> Vec<Change> {
    let messages = watcher.map_or(&[][..], |watch_history| &watch_history.messages);
    let events = messages.iter().flat_map(|WatchMessage { events, .. }| events);
    let changes = events.map(|(change, _)| change.clone());
    changes.filter(|change| change.revision <= revision).collect()
}

/// Waits until no member has a lease, for as long as [`TIMEOUT`]. The checker finds those that
/// remain.
async fn wait_for_expiry(cluster: &FaultyCluster) {
    let deadline = Instant::now() + TIMEOUT;
    for member in cluster.members() {
        while Instant::now() < deadline {
            let response = cluster.call_as_root(member, "Lease/LeaseLeases", &()).await;
            if response.is_ok_and(|response: pb::LeaseLeasesResponse| response.leases.is_empty()) {
                break;
            }
            sleep(10 * POLL_INTERVAL).await;
        }
    }
}

/// Waits until a linearizable read of each member has the same revision. There are no more writes.
async fn settle(cluster: &FaultyCluster) -> Result<i64, String> {
    WAIT.until_async("one revision", async || {
        let mut revisions = Vec::new();
        for member in cluster.members() {
            revisions.push(read_all(cluster, member).await.map(|(revision, _)| revision));
        }
        match &revisions[0] {
            Ok(first) if revisions.iter().all(|other| other.as_ref() == Ok(first)) => Ok(*first),
            _ => Err(format!("{revisions:?}")),
        }
    })
    .await
}

fn read_all_keys() -> Operation {
    Operation::Read { keys: Keys::Prefix(String::new()), at: None, is_linearizable: true }
}

async fn read_all(
    cluster: &FaultyCluster,
    member: usize,
) -> Result<(i64, super::history::Reply), String> {
    let rpc = async {
        let channel = Channel::connect_to(&cluster.address(member)).await?;
        match calls::call(&channel, &read_all_keys(), 0, 0).await {
            calls::Outcome::Replied(revision, response) => Ok((revision, response)),
            calls::Outcome::Rejected(error) => Err(error.to_string()),
            calls::Outcome::Unknown(reason) | calls::Outcome::Invalid(reason) => Err(reason),
        }
    };
    let response = tokio::time::timeout(CALL_TIMEOUT, rpc).await;
    response.map_err(|_| "no answer in time".to_owned())?
}

/// A read of all keys that begins after all other calls.
async fn last_read(cluster: &FaultyCluster, member: usize) -> Result<Call, String> {
    let response = read_all(cluster, member).await?;
    Ok(Call {
        begin: u64::MAX - 2,
        end: u64::MAX - 1,
        operation: read_all_keys(),
        depth: 0,
        is_rejected: false,
        response: Some(response),
    })
}

async fn check_hashes(cluster: &FaultyCluster, revision: i64) -> Result<(), String> {
    let mut hashes = Vec::new();
    for member in cluster.members() {
        let request = pb::HashKvRequest { revision };
        let response: pb::HashKvResponse =
            cluster.call_as_root(member, "Maintenance/HashKV", &request).await?;
        hashes.push((response.hash, response.compact_revision, response.hash_revision));
    }
    if hashes.iter().all(|hash| *hash == hashes[0]) {
        Ok(())
    } else {
        Err(format!("HashKV at {revision} differs: {hashes:?}"))
    }
}

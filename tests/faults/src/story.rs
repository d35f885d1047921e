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
use super::cluster::{FaultyCluster, PATIENCE, PAUSE, WAIT};
use super::disk::SmallDisk;
use super::history::{Call, CallHistory, Change, Heard, Keys, Operation, Watched};
use super::holders::Holders;
use super::judge::{self, Verdict};
use super::load::Load;
use super::stories::Kind;
use super::watchers::{self, Habit, Watcher};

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
pub(super) const FAR: i64 = 400;
/// The number of acknowledged writes after which a member counts as serving.
const SERVES: u64 = 30;
/// How long a moving watcher stays with a member.
const WATCHER_PACE: Duration = Duration::from_millis(700);

/// A scenario that is running.
#[derive(Debug)]
pub(super) struct Story {
    pub(super) cluster: FaultyCluster,
    pub(super) load: Load,
    pub(super) watchers: Vec<Watcher>,
    pub(super) folder: PathBuf,
    /// The small file system of a member, if it has one.
    pub(super) disk: Option<SmallDisk>,
    /// The generator for random choices of the scenario.
    pub(super) rng: Rng,
    holders: Holders,
    name: &'static str,
    is_steady: bool,
    begun: Instant,
}

/// The result of a scenario.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) verdict: Verdict,
    pub(super) revisions: usize,
}

impl Story {
    /// Starts the members, the clients and the watchers.
    pub(super) async fn begin(
        mut cluster: FaultyCluster,
        folder: &Path,
        kind: &Kind,
        seed: u64,
    ) -> Result<Self, String> {
        let begun = Instant::now();
        cluster.start_all().await?;
        cluster.make_users().await?;
        let addresses = cluster.addresses();
        let mut all = watch_each(&addresses, "at", |member| member == 0);
        let habit = Habit::Moves(WATCHER_PACE);
        all.push(Watcher::start("wanderer".to_owned(), &addresses, habit, true));
        let load = Load::start(&addresses, kind.padding, seed);
        let holders = Holders::start(&addresses, &load.record, Rng::new(!seed));
        let story = Self {
            cluster,
            load,
            watchers: all,
            folder: folder.to_owned(),
            disk: None,
            rng: Rng::new(seed),
            holders,
            name: kind.name,
            is_steady: kind.is_steady(),
            begun,
        };
        story.serve(&story.cluster.members()).await?;
        Ok(story)
    }

    /// Prints what happens next.
    pub(super) fn say(&self, what: &str) {
        eprintln!("faults: {} {:5.1} s {what}", self.name, self.begun.elapsed().as_secs_f64());
    }

    pub(super) fn network(&self) -> Result<&Network, String> {
        self.cluster.network.as_ref().ok_or_else(|| "no network".to_owned())
    }

    pub(super) async fn leader(&self) -> Result<usize, String> {
        self.cluster.leader(&self.cluster.members()).await
    }

    /// The leader and one of the followers.
    pub(super) async fn two(&self) -> Result<(usize, usize), String> {
        let leader = self.leader().await?;
        Ok((leader, self.cluster.others(&[leader])[0]))
    }

    /// Waits until each of `members` has acknowledged some more writes.
    pub(super) async fn serve(&self, members: &[usize]) -> Result<(), String> {
        self.say(&format!("do {members:?} serve?"));
        let record = &self.load.record;
        let wanted: Vec<u64> =
            members.iter().map(|member| record.written(*member) + SERVES).collect();
        let late = || {
            let mut all = members.iter().zip(&wanted);
            all.find(|(member, wanted)| record.written(**member) < **wanted)
        };
        WAIT.until_async("writes", async || match late() {
            Some((member, _)) => Err(format!("m{member} acknowledges no writes")),
            None => Ok(()),
        })
        .await
    }

    /// Waits until there are this many more revisions.
    pub(super) async fn write_on(&self, revisions: i64) -> Result<(), String> {
        let wanted = self.load.record.revision() + revisions;
        let is_there = async || self.load.record.revision() >= wanted;
        WAIT.until_async(&format!("revision {wanted}"), is_there).await
    }

    /// Ends the scenario after all faults: all members must serve and agree, all leases must end,
    /// all watchers must be up to date, and the recorded history is checked.
    pub(super) async fn end(mut self, keep: bool) -> Result<Report, String> {
        self.serve(&self.cluster.members()).await?;
        let lease_calls = self.holders.stop().await;
        self.say("no lease is renewed any more");
        // The load goes on, because its revisions show when the leases end.
        wait_for_expiry(&self.cluster).await;
        let name = self.name;
        let begun = self.begun;
        let (calls, mut wrong) = self.load.stop().await;
        let revision = settle(&self.cluster).await?;
        same_hash(&self.cluster, revision).await?;
        eprintln!("faults: {name} {:5.1} s all agree", begun.elapsed().as_secs_f64());
        // A new watcher of each member, which has not seen any fault, receives all changes again.
        let fresh = watch_each(&self.cluster.addresses(), "afterwards", |_| true);
        watchers::wait_for(&fresh, revision).await?;
        watchers::wait_for(&self.watchers, revision).await?;
        let mut heard = Vec::new();
        for watcher in self.watchers.into_iter().chain(fresh) {
            let name = watcher.name.clone();
            let (watched, complaints) = watcher.stop();
            wrong.extend(complaints.into_iter().map(|why| format!("{name}: {why}")));
            heard.push(watched);
        }
        let changes = changes(heard.last(), revision);
        let mut history =
            CallHistory { changes, calls, watchers: heard, lease_calls, is_steady: self.is_steady };
        for member in self.cluster.members() {
            history.calls.push(last_read(&self.cluster, member).await?);
        }
        let seconds = begun.elapsed().as_secs_f64();
        eprintln!("faults: {name} {seconds:5.1} s judging");
        let mut verdict = judge::judge(&history);
        verdict.breaches.extend(wrong);
        if keep || !verdict.breaches.is_empty() {
            let path = self.folder.join("history.txt");
            fs::write(&path, history.write()).map_err(|e| format!("{}: {e}", path.display()))?;
        }
        let revisions = history.changes.iter().map(|change| change.revision);
        let count = revisions.collect::<std::collections::BTreeSet<i64>>().len();
        Ok(Report { verdict, revisions: count })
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
        Watcher::start(name, addresses, Habit::Stays(member), with_previous(member))
    };
    (0..addresses.len()).map(watch).collect()
}

/// The changes up to a revision, as a watcher that has received everything reports them.
fn changes(teller: Option<&Watched>, revision: i64) -> Vec<Change> {
    let messages = teller.map_or(&[][..], |watched| &watched.messages);
    let events = messages.iter().flat_map(|Heard { events, .. }| events);
    let changes = events.map(|(change, _)| change.clone());
    changes.filter(|change| change.revision <= revision).collect()
}

/// Waits until no member has a lease, for as long as [`PATIENCE`]. The checker finds those that
/// remain.
async fn wait_for_expiry(cluster: &FaultyCluster) {
    let deadline = Instant::now() + PATIENCE;
    let request = pb::LeaseLeasesRequest::default();
    for member in cluster.members() {
        while Instant::now() < deadline {
            let answer = cluster.ask(member, "/etcdserverpb.Lease/LeaseLeases", &request).await;
            if answer.is_ok_and(|answer: pb::LeaseLeasesResponse| answer.leases.is_empty()) {
                break;
            }
            sleep(10 * PAUSE).await;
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

fn everything() -> Operation {
    Operation::Read { keys: Keys::Prefix(String::new()), at: None, is_linearizable: true }
}

async fn read_all(
    cluster: &FaultyCluster,
    member: usize,
) -> Result<(i64, super::history::Answer), String> {
    let asking = async {
        let channel =
            Channel::connect_to(&cluster.address(member)).await.map_err(|e| e.to_string())?;
        match calls::call(&channel, &everything(), 0).await {
            calls::Outcome::Answered(revision, answer) => Ok((revision, answer)),
            calls::Outcome::Unknown(why) | calls::Outcome::Wrong(why) => Err(why),
        }
    };
    let answer = tokio::time::timeout(Duration::from_secs(5), asking).await;
    answer.map_err(|_| "no answer in time".to_owned())?
}

/// A read of all keys that begins after all other calls.
async fn last_read(cluster: &FaultyCluster, member: usize) -> Result<Call, String> {
    let answer = read_all(cluster, member).await?;
    Ok(Call {
        begin: u64::MAX - 2,
        end: u64::MAX - 1,
        operation: everything(),
        answer: Some(answer),
    })
}

async fn same_hash(cluster: &FaultyCluster, revision: i64) -> Result<(), String> {
    let mut hashes = Vec::new();
    for member in cluster.members() {
        let request = pb::HashKvRequest { revision };
        let path = "/etcdserverpb.Maintenance/HashKV";
        let answer: pb::HashKvResponse = cluster.ask(member, path, &request).await?;
        hashes.push((answer.hash, answer.compact_revision, answer.hash_revision));
    }
    if hashes.iter().all(|hash| *hash == hashes[0]) {
        Ok(())
    } else {
        Err(format!("HashKV at {revision} differs: {hashes:?}"))
    }
}

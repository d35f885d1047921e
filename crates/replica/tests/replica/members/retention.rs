//! A leader that keeps its WAL for the receivers of snapshots.

use std::path::Path;

use platform::{Disk, MemDisk};
use raft::SnapshotStatus;
use replica::{Purged, Retention};
use wal::{Lookup, Wal};

use super::*;

const DIR: &str = "/wal";
/// Each entry fills a segment.
const SEGMENT_BYTES: u64 = 1000;
const KEEP: usize = 2;
const PLENTY: Option<u64> = Some(u64::MAX);

/// Member 1 of three voters and the learner 4. It commits with member 2.
struct Leader {
    replica: Replica,
    disk: MemDisk,
    log: Wal<MemDisk>,
    retention: Retention,
    last: u64,
    snapshots_sent: usize,
}

impl Leader {
    /// Its last snapshot is at index 12.
    fn new() -> Self {
        let replica = member_of(Options { log_bytes: None, ..options(1, 7) }, &[1, 2, 3], &[4]);
        let disk = MemDisk::new();
        let segments = wal::Options { segment_bytes: SEGMENT_BYTES, ..wal::Options::default() };
        let log = Wal::create(disk.clone(), Path::new(DIR), &wal::Metadata::default(), segments);
        let mut leader = Self {
            replica: elect(replica),
            disk,
            log: log.expect("a log"),
            retention: Retention::default(),
            last: 2,
            snapshots_sent: 0,
        };
        leader.write(10);
        leader
    }

    /// A leader that is sending member 3 a snapshot.
    fn sending() -> Self {
        let mut leader = Self::new();
        leader.hear_from(3);
        assert_eq!(leader.snapshots_sent, 1);
        leader
    }

    fn run(&mut self, event: Event) {
        for effect in step(&mut self.replica, event) {
            match effect {
                Effect::Persist(persist) => {
                    self.log.save(&HardState::default(), &persist.entries, true).expect("saved");
                    self.run(Event::Persisted(persist.responses));
                }
                Effect::SaveSnapshot(snapshot) => self.log.release(snapshot.metadata.index),
                Effect::Retain(retention) => self.retention = retention,
                Effect::SendSnapshot(_) => self.snapshots_sent += 1,
                _ => {}
            }
        }
    }

    /// Commits entries, with a snapshot after each.
    fn write(&mut self, entries: u64) {
        for _ in 0..entries {
            self.last += 1;
            let data = vec![vec![1; SEGMENT_BYTES as usize].into()];
            self.run(Event::ProposeAsLeader { term: 2, data });
            self.acknowledge(2, self.last);
            self.run(snapshot_at(self.last));
        }
    }

    fn acknowledge(&mut self, id: u64, index: u64) {
        self.run(Event::Peer(Message { index, ..from(id, MessageType::AppResp, 2) }));
    }

    fn hear_from(&mut self, id: u64) {
        self.run(Event::Peer(from(id, MessageType::HeartbeatResp, 2)));
    }

    fn end_transfer(&mut self, status: SnapshotStatus) {
        self.run(Event::SnapshotSent { to: 3, status });
    }

    fn tick(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.hear_from(2);
            self.run(Event::Tick);
        }
    }

    fn purge_once(&self, free_bytes: Option<u64>) -> Purged {
        let purged =
            self.retention.purge(&self.disk, Path::new(DIR), KEEP, SEGMENT_BYTES, free_bytes);
        purged.expect("purged")
    }

    /// Purges to the end, and returns the receivers that were given up.
    fn purge(&self, mut free_bytes: Option<u64>) -> Vec<u64> {
        let mut given_up = Vec::new();
        loop {
            let purged = self.purge_once(free_bytes);
            let freed = purged.names.len() as u64 * SEGMENT_BYTES;
            free_bytes = free_bytes.map(|free| free.saturating_add(freed));
            given_up.extend(purged.given_up);
            if !purged.has_more {
                return given_up;
            }
        }
    }

    fn segments(&self) -> usize {
        self.disk.list(Path::new(DIR)).expect("a directory").len()
    }

    /// Checks that both the Raft log and the WAL begin with this entry after a purge.
    #[track_caller]
    fn assert_keeps_from(&self, index: u64) {
        assert_eq!(self.purge(PLENTY), [0; 0]);
        let log = self.replica.describe();
        assert!(log.contains(&format!("log {index}..=")), "{log}");
        assert!(self.has_in_wal(index) && !self.has_in_wal(index - 1));
    }

    fn has_in_wal(&self, index: u64) -> bool {
        let excerpt =
            Lookup::new(EntryId { term: 2, index }, index, 1).read(&self.disk, Path::new(DIR));
        excerpt.is_ok_and(|excerpt| !excerpt.entries.is_empty())
    }

    /// Checks that nothing is kept for a receiver, and that the next snapshot compacts as usual.
    #[track_caller]
    fn assert_keeps_nothing(&mut self) {
        self.tick(1);
        assert!(self.retention.is_empty(), "{:?}", self.retention);
        self.write(1);
        self.purge(PLENTY);
        assert!(self.segments() <= KEEP + 1, "{}", self.segments());
        let log = self.replica.describe();
        assert!(log.contains(&format!("log {}..=", self.last - 4)), "{log}");
    }
}

#[test]
fn the_log_follows_a_receiver_until_it_has_caught_up() {
    let mut leader = Leader::sending();
    leader.write(10);
    leader.assert_keeps_from(13);
    // The installation takes much longer than the transfer.
    leader.end_transfer(SnapshotStatus::Finish);
    leader.write(100);
    leader.assert_keeps_from(13);
    leader.acknowledge(3, 50);
    leader.write(1);
    leader.assert_keeps_from(51);
    leader.acknowledge(3, leader.last);
    leader.assert_keeps_nothing();
    assert_eq!(leader.snapshots_sent, 1);
}

#[test]
fn a_receiver_is_followed_until_the_next_snapshot_would_keep_its_entries() {
    let mut leader = Leader::sending();
    leader.end_transfer(SnapshotStatus::Finish);
    let entries = options(1, 7).catchup_entries + 1;
    leader.run(Event::ProposeAsLeader { term: 2, data: vec!["a".into(); entries as usize] });
    leader.acknowledge(3, leader.last);
    leader.tick(1);
    assert!(!leader.retention.is_empty());
    leader.acknowledge(3, leader.last + 1);
    leader.tick(1);
    assert!(leader.retention.is_empty());
}

#[test]
fn a_failed_transfer_keeps_nothing() {
    let mut leader = Leader::sending();
    leader.write(10);
    leader.end_transfer(SnapshotStatus::Failure);
    leader.assert_keeps_nothing();
}

#[test]
fn a_former_leader_keeps_nothing() {
    let mut leader = Leader::sending();
    leader.write(10);
    leader.run(Event::Peer(from(2, MessageType::Heartbeat, 3)));
    leader.run(Event::Tick);
    assert!(leader.retention.is_empty());
}

#[test]
fn a_receiver_may_stall_for_ten_minutes_after_its_transfer() {
    const TEN_MINUTES: u64 = 6000;
    let mut leader = Leader::sending();
    leader.write(20);
    leader.tick(TEN_MINUTES);
    leader.end_transfer(SnapshotStatus::Finish);
    leader.tick(TEN_MINUTES - 1);
    leader.assert_keeps_from(13);
    leader.acknowledge(3, 15);
    leader.tick(TEN_MINUTES);
    assert!(!leader.retention.is_empty());
    leader.assert_keeps_nothing();
}

#[test]
fn the_retained_wal_takes_at_most_half_of_the_space_on_any_disk() {
    for capacity in [0, 3, 7, 10, 25, 100] {
        let mut leader = Leader::sending();
        leader.purge(PLENTY);
        let mut given_up = Vec::new();
        let mut retained_max = 0;
        for _ in 0..capacity + 5 {
            leader.write(1);
            let free = (capacity + KEEP).saturating_sub(leader.segments());
            given_up.extend(leader.purge(Some(free as u64 * SEGMENT_BYTES)));
            // The segment of the last snapshot may be one more than `KEEP`.
            retained_max = retained_max.max(leader.segments() - KEEP);
        }
        let half = capacity.saturating_sub(4) / 2;
        assert!((half..=half.max(1)).contains(&retained_max), "{retained_max} of {capacity}");
        assert_eq!(given_up, [3], "{capacity}");
        assert!(leader.segments() <= KEEP + 1, "{capacity}");
    }
}

#[test]
fn unknown_free_space_keeps_nothing_and_a_purge_takes_small_steps() {
    let mut leader = Leader::sending();
    leader.purge(PLENTY);
    leader.write(50);
    let first = leader.purge_once(None);
    assert_eq!((first.names.len(), first.has_more, first.given_up), (8, true, vec![3]));
    // The rest is of no use to the receiver.
    leader.purge(PLENTY);
    assert!(leader.segments() <= KEEP + 1);
}

#[test]
fn only_the_receiver_that_does_not_fit_is_given_up() {
    let mut leader = Leader::sending();
    leader.purge(PLENTY);
    leader.write(30);
    leader.hear_from(4);
    leader.write(10);
    assert_eq!(leader.purge(Some(20 * SEGMENT_BYTES)), [3]);
    assert!(leader.has_in_wal(43) && !leader.has_in_wal(42));
}

const MEGABYTE: u64 = 1 << 20;

/// A leader that writes a megabyte at a time to member 3 over a slow link. It has no WAL.
struct SlowLink {
    replica: Replica,
    value: Bytes,
    last: u64,
    /// The last entry that member 3 has.
    received: u64,
    /// The index of the snapshot that is on its way, and the ticks until it is installed.
    transfer: Option<(u64, u64)>,
    snapshots_sent: usize,
}

impl SlowLink {
    const DATABASE_MEGABYTES: u64 = 10;

    fn new() -> Self {
        let options = Options { log_bytes: None, cache_bytes: usize::MAX, ..options(1, 7) };
        let mut link = Self {
            replica: elect(member_with(Options { inflight_messages_max: 2, ..options })),
            value: vec![1; MEGABYTE as usize].into(),
            last: 2,
            received: 0,
            transfer: None,
            snapshots_sent: 0,
        };
        (0..10).for_each(|_| link.write());
        run(&mut link.replica, snapshot_at(link.last));
        link
    }

    fn write(&mut self) {
        self.last += 1;
        run(&mut self.replica, Event::ProposeAsLeader { term: 2, data: vec![self.value.clone()] });
        let stored = Message { index: self.last, ..from(2, MessageType::AppResp, 2) };
        run(&mut self.replica, Event::Peer(stored));
        let applied = Event::Applied { index: self.last, conf_changes: Vec::new(), snapshot: None };
        run(&mut self.replica, applied);
    }

    /// Lets a tick pass in which `writes` entries are committed. Member 3 fetches up to `fetches`,
    /// and takes `snapshot_ticks` for a snapshot.
    fn tick(&mut self, writes: u64, fetches: u64, snapshot_ticks: u64) {
        (0..writes).for_each(|_| self.write());
        let mut events = vec![
            Event::DatabaseSize(Self::DATABASE_MEGABYTES * MEGABYTE),
            Event::Tick,
            Event::Peer(from(2, MessageType::HeartbeatResp, 2)),
            Event::Peer(from(3, MessageType::HeartbeatResp, 2)),
        ];
        let acknowledge =
            |index| Event::Peer(Message { index, ..from(3, MessageType::AppResp, 2) });
        match self.transfer.take() {
            Some((index, 0)) => {
                self.received = index;
                events.push(Event::SnapshotSent { to: 3, status: SnapshotStatus::Finish });
                events.push(acknowledge(index));
            }
            Some((index, ticks)) => self.transfer = Some((index, ticks - 1)),
            None => {}
        }
        events.into_iter().for_each(|event| self.handle(event, snapshot_ticks));
        for _ in 0..fetches {
            if self.transfer.is_none() && (1..self.last).contains(&self.received) {
                self.received += 1;
                self.handle(acknowledge(self.received), snapshot_ticks);
            }
        }
    }

    fn handle(&mut self, event: Event, snapshot_ticks: u64) {
        let effects = run(&mut self.replica, event);
        if effects.iter().any(|effect| matches!(effect, Effect::SendSnapshot(_))) {
            self.snapshots_sent += 1;
            self.transfer = Some((self.last, snapshot_ticks));
        }
    }
}

#[test]
fn a_receiver_gets_another_snapshot_only_instead_of_a_much_larger_replay() {
    // The megabytes that are written during the first snapshot, and the snapshots.
    for (burst, expected) in [(0, 1), (15, 1), (20, 1), (30, 2), (500, 2)] {
        let mut link = SlowLink::new();
        (0..2).for_each(|_| link.tick(0, 1, burst));
        (0..burst).for_each(|_| link.tick(1, 1, 5));
        (0..30).for_each(|_| link.tick(0, 1, 5));
        assert_eq!((link.snapshots_sent, link.received), (expected, link.last), "{burst}");
    }
}

#[test]
fn a_receiver_catches_up_under_steady_writes_however_long_its_snapshots_take() {
    for snapshot_ticks in [1, 10, 100] {
        let mut link = SlowLink::new();
        (0..6 * snapshot_ticks + 20).for_each(|_| link.tick(2, 3, snapshot_ticks));
        assert_eq!(link.received, link.last, "{snapshot_ticks}");
        assert!(link.snapshots_sent <= 2, "{snapshot_ticks}: {}", link.snapshots_sent);
    }
}

#[test]
fn a_receiver_is_soon_current_after_a_burst_of_any_length() {
    for burst_ticks in [10, 25, 40, 200] {
        let mut link = SlowLink::new();
        (0..burst_ticks).for_each(|_| link.tick(5, 1, 10));
        (0..40).for_each(|_| link.tick(0, 1, 10));
        assert_eq!(link.received, link.last, "{burst_ticks}");
    }
}

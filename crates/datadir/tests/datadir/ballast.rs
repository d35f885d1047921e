//! Tests what a member deletes when its disk runs short, and what it finds out about a limit that
//! the system hides.

use std::path::Path;
use std::time::Duration;

use datadir::{Ballast, DataDir, DiskFullAction};
use platform::{Call, Disk, File, MemDisk, MemFile, Open};
use raft::{ConfState, Entry, HardState};
use wal::{Metadata, SnapshotRecord, Wal};

const SEGMENT: u64 = 8000;
const WAL: &str = "/member/wal";
const SNAP: &str = "/member/snap";
const TIMEOUT: Duration = Duration::from_secs(7);

/// The files of a member whose WAL has three released segments and a current one.
struct Member {
    disk: MemDisk,
    log: Wal<MemDisk>,
    reserve: Ballast<MemDisk>,
    database: MemFile,
}

impl Member {
    fn new(capacity: u64, shown: u64) -> Self {
        let disk = MemDisk::new();
        disk.create_dir_all(Path::new(SNAP), 0o700).expect("a folder");
        let database = disk.open(&Path::new(SNAP).join("db"), Open::Create(0o600)).expect("a file");
        let options = wal::Options { segment_bytes: SEGMENT, ..wal::Options::default() };
        let ids = Metadata { node_id: 1, cluster_id: 1 };
        let mut log = Wal::create(disk.clone(), Path::new(WAL), &ids, options).expect("a log");
        for index in 1..=28 {
            let entry = Entry { term: 1, index, data: vec![1; 1000].into(), ..Entry::default() };
            let state = HardState { term: 1, vote: 1, commit: index };
            log.save(&state, &[entry], true).expect("saved");
        }
        let conf_state = Some(ConfState::from_voters(vec![1]));
        log.save_snapshot(&SnapshotRecord { index: 28, term: 1, conf_state }).expect("recorded");
        log.release(28);
        disk.set_capacity(Some(capacity));
        disk.show_capacity(Some(shown));
        let files = DataDir::new(disk.clone(), "/".as_ref(), Some(WAL.as_ref()));
        Self { disk, log, reserve: Ballast::new(files, SEGMENT, TIMEOUT), database }
    }

    fn measure(&mut self, second: u64, wanted: u64) -> apply::DiskSpace {
        self.reserve.measure(Duration::from_secs(second), wanted, self.log.purge_limit())
    }

    /// Adds an eighth of a segment to the database, as the server would. Returns whether there was
    /// space.
    fn grow(&mut self, second: u64) -> bool {
        let len = self.database.len().expect("a length") + SEGMENT / 8;
        self.database.set_len(len).is_ok()
            || (self.refuse(second, "db", Duration::ZERO) == DiskFullAction::Repeat
                && self.database.set_len(len).is_ok())
    }

    /// Reports that a file beside the database cannot grow.
    fn refuse(&mut self, second: u64, name: &str, waited: Duration) -> DiskFullAction {
        let now = Duration::from_secs(second);
        let path = Path::new(SNAP).join(name);
        self.reserve.handle_full(now, &path, Call::SetLen(0), waited, self.log.purge_limit())
    }
}

#[test]
fn the_database_gets_all_space_but_the_current_segment_and_the_end_is_seen_before() {
    for capacity in (5 * SEGMENT..9 * SEGMENT).step_by(1500) {
        for shown in [capacity, 100 * SEGMENT] {
            let mut member = Member::new(capacity, shown);
            let mut second = 0;
            loop {
                let space = member.measure(second, 0);
                let free = capacity - member.disk.used();
                assert!(free >= SEGMENT || space.log_bytes == SEGMENT || shown > capacity);
                if space.free < SEGMENT / 2 {
                    assert!(free < SEGMENT, "{free} of {capacity} are left: {space:?}");
                    assert_eq!((space.segments, space.log_bytes), (1, SEGMENT));
                    assert_eq!(space.has_hidden_limit, shown > capacity);
                    break;
                }
                assert!(member.grow(second), "{capacity} are full: {space:?}");
                second += 1;
            }
        }
    }
}

#[test]
fn old_segments_stay_until_their_space_is_wanted() {
    let mut member = Member::new(10 * SEGMENT, 10 * SEGMENT);
    assert_eq!(member.measure(0, 0).segments, 4);
    assert_eq!(member.measure(1, 3 * SEGMENT + SEGMENT / 2).segments, 3);
    assert_eq!(member.measure(2, 8 * SEGMENT).log_bytes, SEGMENT);
    assert_eq!(member.measure(3, 0).log_bytes, 2 * SEGMENT);
}

#[test]
fn a_hidden_limit_is_followed_when_it_rises_and_when_the_database_shrinks() {
    let mut member = Member::new(6 * SEGMENT, 100 * SEGMENT);
    while member.grow(0) {}
    assert!(member.measure(0, 0).free < SEGMENT / 8);
    member.disk.set_capacity(Some(7 * SEGMENT));
    assert_eq!(member.measure(10, 0).free, SEGMENT);
    member.database.set_len(0).expect("a smaller file");
    assert_eq!(member.measure(11, 0).free, 6 * SEGMENT);
    assert!(!member.measure(20, 0).has_hidden_limit);
}

#[test]
fn a_defragmentation_never_gets_the_reserve_but_the_database_that_it_has_made_does() {
    let mut member = Member::new(10 * SEGMENT, 100 * SEGMENT);
    member.measure(0, 0);
    let used = member.disk.used();
    let copy = Path::new(SNAP).join("db.tmp.1");
    member.disk.open(&copy, Open::Create(0o600)).expect("a file");
    assert_eq!(member.refuse(1, "db.tmp.1", Duration::ZERO), DiskFullAction::Fail);
    assert_eq!(member.disk.used(), used);
    member.disk.rename(&copy, &Path::new(SNAP).join("db")).expect("renamed");
    assert_eq!(member.refuse(2, "db.tmp.1", Duration::ZERO), DiskFullAction::Repeat);
}

#[test]
fn a_new_segment_gets_the_space_of_old_ones_but_not_the_reserve() {
    let mut member = Member::new(10 * SEGMENT, 100 * SEGMENT);
    member.measure(0, 0);
    let path = Path::new(WAL).join("0.tmp");
    for expected in [DiskFullAction::Repeat, DiskFullAction::Fail] {
        let call = Call::Preallocate(SEGMENT);
        let action = member.reserve.handle_full(Duration::ZERO, &path, call, Duration::ZERO, 28);
        assert_eq!((action, member.disk.used()), (expected, 2 * SEGMENT));
    }
}

#[test]
fn a_write_waits_for_space_unless_the_member_is_not_needed_or_stops() {
    let mut member = Member::new(10 * SEGMENT, 10 * SEGMENT);
    assert_eq!(member.refuse(0, "db", Duration::ZERO), DiskFullAction::Repeat);
    assert_eq!(member.refuse(0, "db", 100 * TIMEOUT), DiskFullAction::Wait);
    member.reserve.set_dispensable(true);
    assert_eq!(member.refuse(0, "db", TIMEOUT / 2), DiskFullAction::Wait);
    // The time in which the member was needed does not count.
    assert_eq!(member.refuse(0, "db", 100 * TIMEOUT), DiskFullAction::Wait);
    assert_eq!(member.refuse(TIMEOUT.as_secs(), "db", TIMEOUT), DiskFullAction::Fail);
    assert!(member.measure(0, 0).is_blocked);
    member.reserve.stop();
    let space = member.measure(9, 0);
    assert_eq!((space.is_blocked, space.log_bytes), (false, SEGMENT));
    assert_eq!(member.refuse(9, "db", Duration::ZERO), DiskFullAction::Fail);
}

#[test]
fn the_reserve_never_stands_beside_a_prepared_segment() {
    let mut member = Member::new(99 * SEGMENT, 99 * SEGMENT);
    for second in 0..2 {
        member.log.prepare_next().expect("prepared");
        let used = member.disk.used();
        member.measure(second, 0);
        assert_eq!(member.disk.used(), used);
        member.log.defer_next(false).expect("deferred");
        member.measure(second, 0);
        assert_eq!(member.disk.used(), used);
        assert!(member.reserve.release());
    }
}

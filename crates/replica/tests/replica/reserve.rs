//! Tests what a member gives up when its disk runs short, and what it finds out about a limit that the system hides.

use std::io;
use std::path::Path;
use std::time::Duration;

use platform::{Disk, File, MemDisk, MemFile, Open};
use raft::{ConfState, Entry, HardState};
use replica::Reserve;
use replica::heal::Files;
use wal::{Metadata, SnapshotRecord, Wal};

const SEGMENT: u64 = 8000;
const WAL: &str = "/member/wal";
const SNAP: &str = "/member/snap";

/// A disk that shows the free space of this capacity, which may be more than it has.
#[derive(Clone, Debug)]
struct Shown(MemDisk, u64);

impl Disk for Shown {
    type File = MemFile;

    fn open(&self, path: &Path, how: Open) -> io::Result<MemFile> {
        self.0.open(path, how)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir_all(path)
    }

    fn create_dir_all(&self, path: &Path, mode: u32) -> io::Result<()> {
        self.0.create_dir_all(path, mode)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }

    fn free_bytes(&self, _: &Path) -> Option<u64> {
        Some(self.1.saturating_sub(self.0.used()))
    }
}

/// The files of a member whose log has three released segments and a current one.
struct Member {
    disk: MemDisk,
    log: Wal<MemDisk>,
    reserve: Reserve<Shown>,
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
        let shown = Shown(disk.clone(), shown);
        let files = Files { disk: shown, member_dir: "/member".into(), wal_dir: WAL.into() };
        Self { disk, log, reserve: Reserve::new(files, SEGMENT), database }
    }

    fn measure(&mut self, second: u64, wanted: u64) -> apply::DiskSpace {
        self.reserve.measure(Duration::from_secs(second), wanted, self.log.snapshot_index())
    }

    /// Adds an eighth of a segment to the database, as the server would. Returns whether there was room.
    fn grow(&mut self, second: u64) -> bool {
        let len = self.database.len().expect("a length") + SEGMENT / 8;
        let now = Duration::from_secs(second);
        self.database.set_len(len).is_ok()
            || (self.reserve.handle_full(now, Path::new(SNAP), self.log.snapshot_index())
                && self.database.set_len(len).is_ok())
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

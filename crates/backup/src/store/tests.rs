//! Stores with years of history, in a directory. The times are made up, so all counts are exact.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use object_store::local::LocalFileSystem;
use tempfile::TempDir;

use crate::format::{Head, Segment};
use crate::merge::merge_next;
use crate::name::{ObjectName, SegmentRange};
use crate::prune::expire;
use crate::{
    BaseSnapshot, MergeStats, Nanos, RestorePoint, Result, Retention, Revision, Store,
    StoreOptions, Timeline, TimelineId,
};

const HOUR: Nanos = 3600 * 1_000_000_000;
const ID: TimelineId = TimelineId { number: 1, cluster: 1 };

#[derive(Debug, Default, PartialEq)]
pub(super) struct Cost {
    requests: usize,
    listed_names: usize,
    bytes: u64,
}

impl Cost {
    /// A listing counts by its names, since its steps depend on where pages end.
    pub(super) fn add_request(&mut self, verb: &str) {
        self.requests += usize::from(verb != "list");
    }

    pub(super) fn add_names(&mut self, names: usize) {
        self.listed_names += names;
    }

    pub(super) fn add_bytes(&mut self, bytes: u64) {
        self.bytes += bytes;
    }
}

impl Store {
    pub(super) fn cost(&self) -> std::sync::MutexGuard<'_, Cost> {
        self.cost.lock().expect("no panic")
    }
}

fn open(dir: &TempDir) -> Result<Store> {
    let options = StoreOptions {
        create: false,
        timeout: Duration::from_secs(600),
        s3_endpoint: None,
        s3_role_credentials: false,
        encryption: crate::Encryption::default().into(),
    };
    let mut store = Store::open(dir.path(), &options)?;
    let without_fsync = LocalFileSystem::new_with_prefix(dir).expect("a directory");
    store.clients.objects = Box::new(without_fsync.with_automatic_cleanup(true));
    Ok(store)
}

fn retention(days: u64, daily_days: u64) -> Retention {
    Retention {
        window: Duration::from_secs(days * 86400),
        daily: Duration::from_secs(daily_days * 86400),
    }
}

/// Writes what a backup process would.
struct History {
    dir: TempDir,
    store: Store,
    head: Head,
}

impl History {
    fn new() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let start = 480_000 * HOUR;
        let point = RestorePoint { revision: 100_000, first_seen_at: start, current_until: start };
        let head = Head { restore_point: point, ..Head::default() };
        Ok(Self { store: open(&dir)?, dir, head })
    }

    fn now(&self) -> Nanos {
        self.head.restore_point.first_seen_at
    }

    fn path(&self, name: ObjectName) -> std::path::PathBuf {
        self.dir.path().join(ID.path(name))
    }

    fn names(&self) -> BTreeSet<String> {
        let directories = self.dir.path().read_dir().expect("a store").flatten();
        let files = directories
            .flat_map(|dir_entry| dir_entry.path().read_dir().expect("a folder").flatten());
        files.map(|file| file.file_name().to_string_lossy().into_owned()).collect()
    }

    /// Adds a base, and segments that are `hours` apart.
    async fn record(&mut self, segments: usize, hours: i64) -> Result {
        let Self { store, head, .. } = self;
        let point = head.restore_point;
        store.put(&ID.path(ObjectName::Part(point, 0)), &Bytes::from_static(b"a")).await?;
        store
            .put(
                &ID.path(ObjectName::BaseSnapshot(point)),
                &BaseSnapshot { restore_point: point, bytes: 1, ..BaseSnapshot::default() },
            )
            .await?;
        head.base_snapshots = Vec::from_iter(head.base_snapshots.pop().into_iter().chain([point]));
        for _ in 0..segments {
            let time = head.restore_point.first_seen_at + hours * HOUR;
            let number = head.restore_point.revision + 1;
            head.restore_point =
                RestorePoint { revision: number, first_seen_at: time, current_until: time };
            let revisions = vec![Revision { number, ..Revision::default() }];
            let name =
                ObjectName::Segment(SegmentRange { first: number, last: head.restore_point });
            store.put(&ID.path(name), &Segment { revisions, ..Segment::default() }).await?;
        }
        store.put(&ID.path(ObjectName::Head), head).await
    }

    async fn merge(&self, from: &mut i64) -> Result {
        let head = Timeline::load_head(&self.store, ID).await?;
        for _ in 0..100_000 {
            let mut stats = MergeStats::default();
            if !merge_next(&self.store, &head, from, self.now(), false, &mut stats).await? {
                return Ok(());
            }
        }
        panic!("the merges do not end");
    }

    /// What the third of three further days costs.
    async fn cost_of_a_day(&mut self, retention: Retention) -> Result<Cost> {
        let mut daily_only_before = 0;
        let mut merged_before = 0;
        for _ in 0..3 {
            *self.store.cost() = Cost::default();
            crate::orphans::remove(&self.store, ID).await?;
            self.record(3, 8).await?;
            Timeline::load_recent(&self.store, ID).await?;
            expire(&self.store, ID, retention, self.now(), &mut daily_only_before).await?;
            self.merge(&mut merged_before).await?;
        }
        Ok(std::mem::take(&mut self.store.cost()))
    }
}

#[tokio::test]
async fn a_day_costs_the_same_after_a_month_and_after_a_year() -> Result {
    let mut costs = Vec::new();
    for days in [30, 365] {
        let mut history = History::new()?;
        for _ in 0..days {
            history.record(1, 24).await?;
        }
        let mut daily_costs = Vec::new();
        for retention in [retention(9999, 0), retention(days, 0), retention(2, days - 2)] {
            daily_costs.push(history.cost_of_a_day(retention).await?);
        }
        costs.push(daily_costs);
    }
    assert_eq!(costs[0], costs[1]);
    Ok(())
}

#[tokio::test]
async fn the_process_keeps_what_the_command_keeps() -> Result {
    for retention in [retention(1, 0), retention(1, 7), retention(3, 4)] {
        let mut process = History::new()?;
        let mut command = History::new()?;
        let mut daily_only_before = 0;
        for step in 0..36 {
            process.record(1, 7).await?;
            command.record(1, 7).await?;
            expire(&process.store, ID, retention, process.now(), &mut daily_only_before).await?;
            crate::prune(&command.store, &[], retention, command.now(), false).await?;
            assert_eq!(process.names(), command.names(), "{retention:?}, step {step}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_index_of_a_directory_notices_other_processes() -> Result {
    let mut history = History::new()?;
    history.record(10, 1).await?;
    history.record(100, 1).await?;
    Timeline::load_recent(&history.store, ID).await?;
    let other = open(&history.dir)?;
    crate::base_snapshot::reject(&other, ID, history.head.base_snapshots[1], "wrong").await?;
    assert_eq!(
        expire(&history.store, ID, retention(0, 0), history.now(), &mut 0).await?.objects,
        0
    );
    crate::merge(&other, None, Nanos::MAX, false).await?;
    let recent = Timeline::load_recent(&history.store, ID).await?;
    assert!(recent.base_snapshots.len() == 1 && recent.segments().count() < 8);
    assert_eq!(recent.last_restorable_point(&recent.base_snapshots[0]), history.head.restore_point);
    Ok(())
}

#[tokio::test]
async fn only_what_no_writer_can_complete_is_an_orphan() -> Result {
    let mut history = History::new()?;
    history.record(1, 1).await?;
    fs::remove_file(history.path(ObjectName::BaseSnapshot(history.head.base_snapshots[0])))?;
    let [abandoned, completed, newest] =
        [1, 2, 3].map(|current_until| RestorePoint { current_until, ..history.head.restore_point });
    for name in [
        ObjectName::Part(completed, 0),
        ObjectName::BaseSnapshot(completed),
        ObjectName::Part(newest, 0),
    ] {
        fs::write(history.path(name), "")?;
    }
    let create = |name: &str| File::create(history.path(ObjectName::Head).with_file_name(name));
    create("head#2")?;
    create("notes#1")?.set_modified(SystemTime::UNIX_EPOCH)?;
    let retained = history.names();
    create("head#1")?.set_modified(SystemTime::UNIX_EPOCH)?;
    for index in 0..2 {
        fs::write(history.path(ObjectName::Part(abandoned, index)), "")?;
    }
    crate::orphans::remove(&history.store, ID).await?;
    assert_eq!(history.names(), retained);
    Ok(())
}

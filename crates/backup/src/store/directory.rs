//! Finds ranges of names in a directory, which the file system can only list whole.
//!
//! A large directory is scanned once into a sorted *index*, which then follows the writes and
//! deletions of this process. Each name from the index is checked in the file system. If one is
//! gone, another process has pruned or merged, and a new scan follows.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use platform::fs::{self, ReadDir, Stat as _};

use super::{ObjectRange, Store};
use crate::listing::{Entry, Listing, PAGE_ENTRIES, Sorter};
use crate::name::{OWNER, ObjectName};
use crate::{Result, TimelineId};

/// How many directories have an index. A prune may still work on a timeline that the backup process
/// has left.
const INDEXES_MAX: usize = 2;
/// How many changes of a directory may wait for the next listing. After more, it is scanned again.
const CHANGES_MAX: usize = 8192;
/// How many temporary files are remembered for removal.
const TEMPORARY_FILES_MAX: usize = 4096;
/// The age after which a temporary file is considered abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(crate) struct Directory {
    root: PathBuf,
    /// The most recently used comes last.
    indexes: tokio::sync::Mutex<Vec<Index>>,
    /// Has a lock of its own, so that no write waits for a scan.
    tracker: Mutex<ChangeTracker>,
}

#[derive(Debug)]
struct Index {
    id: TimelineId,
    names: Listing,
}

#[derive(Debug, Default)]
struct ChangeTracker {
    /// For each valid index, the names that have changed since it was last used, and whether they
    /// exist.
    changes: BTreeMap<TimelineId, BTreeMap<ObjectName, bool>>,
    temporary_files: BTreeSet<PathBuf>,
}

/// A page of a range.
pub(super) struct ListPage {
    pub(super) entries: Vec<Entry>,
    /// The name after which the range may go on.
    pub(super) last: Option<ObjectName>,
    /// Whether another process has removed a name.
    pub(super) is_outdated: bool,
}

impl Directory {
    pub(crate) fn new(root: PathBuf) -> Self {
        Self { root, indexes: tokio::sync::Mutex::default(), tracker: Mutex::default() }
    }

    fn tracker(&self) -> MutexGuard<'_, ChangeTracker> {
        self.tracker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a write or a deletion of this process.
    pub(super) fn record_change(&self, path: &str, exists: bool) {
        let Some((id, name)) = TimelineId::of_path(path).zip(ObjectName::of_path(path)) else {
            return;
        };
        let mut tracker = self.tracker();
        let Some(changes) = tracker.changes.get_mut(&id) else { return };
        changes.insert(name, exists);
        if changes.len() > CHANGES_MAX {
            tracker.changes.remove(&id);
        }
    }

    pub(super) fn invalidate_indexes(&self) {
        self.tracker().changes.clear();
    }

    /// Drops the index of a directory that is small, or must be scanned. Returns whether the next
    /// look-up scans it.
    pub(super) async fn prepare(&self, id: TimelineId, must_scan: bool) -> bool {
        let mut indexes = self.indexes.lock().await;
        indexes.retain(|index| index.id != id || (index.names.is_long() && !must_scan));
        indexes.iter().all(|index| index.id != id)
    }

    pub(super) async fn lookup(
        self: &Arc<Self>,
        store: &Store,
        id: TimelineId,
        start: Bound<ObjectName>,
        object_range: Option<&ObjectRange>,
    ) -> Result<ListPage> {
        let page = self.with_index(store, id, |names| names.page(start)).await?;
        let names = page.iter().map(|entry| entry.name);
        let names = Vec::from_iter(names.take_while(|name| {
            object_range.is_none_or(|object_range| object_range.contains(*name))
        }));
        let last = if names.len() == page.len() { names.last().copied() } else { None };
        // `verify` adds these concurrently with a backup process, and removes nothing.
        let rejections = names.iter().filter_map(|name| match name {
            ObjectName::BaseSnapshot(point) => Some(ObjectName::Rejected(*point)),
            _ => None,
        });
        let candidates = Vec::from_iter(names.iter().copied().chain(rejections));
        let dir = self.root.join(id.to_string());
        let entries = store.on_disk(id, move || stat_existing(&dir, candidates)).await?;
        let mut is_outdated = false;
        let present = BTreeSet::from_iter(entries.iter().map(|entry| entry.name));
        for name in names.into_iter().filter(|name| !present.contains(name)) {
            is_outdated =
                is_outdated || self.with_index(store, id, |index| index.contains(name)).await?;
        }
        Ok(ListPage { entries, last, is_outdated })
    }

    async fn with_index<T>(
        self: &Arc<Self>,
        store: &Store,
        id: TimelineId,
        read: impl FnOnce(&Listing) -> Result<T>,
    ) -> Result<T> {
        let mut indexes = self.indexes.lock().await;
        let index = indexes.iter().position(|index| index.id == id).map(|at| indexes.remove(at));
        let changes = self.tracker().changes.insert(id, BTreeMap::new());
        let names = match (index, changes) {
            (Some(index), Some(changes)) if changes.is_empty() => index.names,
            (Some(Index { mut names, .. }), Some(changes)) => {
                let updating = store.run_blocking(move |_| {
                    changes.into_iter().try_for_each(|(name, exists)| names.set(name, exists))?;
                    Ok(names)
                });
                updating.await?
            }
            _ => Box::pin(self.scan(store, id)).await?,
        };
        let result = read(&names)?;
        indexes.push(Index { id, names });
        if indexes.len() > INDEXES_MAX {
            self.tracker().changes.remove(&indexes.remove(0).id);
        }
        Ok(result)
    }

    async fn scan(self: &Arc<Self>, store: &Store, id: TimelineId) -> Result<Listing> {
        let dir = self.root.join(id.to_string());
        let mut sorter = Sorter::new(&store.scratch);
        if let Some(mut files) = store.on_disk(id, move || if_found(fs::read_dir(dir))).await? {
            let mut is_last_page = false;
            while !is_last_page {
                // Another thread reads each page, so it takes the open directory and returns it.
                let this = Arc::clone(self);
                let page;
                (page, files) = store.on_disk(id, move || this.read_names(files)).await?;
                is_last_page = page.len() < PAGE_ENTRIES;
                sorter = store.sort(sorter, page).await?;
            }
        }
        store.run_blocking(|_| sorter.finish()).await
    }

    /// Reads the next page of names, without sizes.
    fn read_names(&self, mut files: ReadDir) -> io::Result<(Vec<Entry>, ReadDir)> {
        let mut entries = Vec::new();
        while entries.len() < PAGE_ENTRIES
            && let Some(file) = files.next().transpose()?
        {
            let text = file.file_name();
            let text = text.to_string_lossy();
            if let Some(name) = ObjectName::parse(&text) {
                entries.push(Entry { name, bytes: 0 });
            } else if is_temporary(&text) {
                let mut tracker = self.tracker();
                if tracker.temporary_files.len() < TEMPORARY_FILES_MAX {
                    tracker.temporary_files.insert(file.path());
                }
            }
        }
        Ok((entries, files))
    }

    /// Removes the old temporary files of killed writers that scans have found.
    pub(super) fn remove_temporary_files(&self) -> io::Result<()> {
        let mut paths = self.tracker().temporary_files.clone();
        let owner_files =
            (1..=TEMPORARY_FILES_MAX).map(|number| self.root.join(format!("{OWNER}#{number}")));
        paths.extend(owner_files.take_while(|path| path.is_present()));
        for path in paths {
            if let Some(file) = if_found(fs::symlink_metadata(&path))? {
                let age = file.modified()?.elapsed().unwrap_or_default();
                if !file.is_file() || age < ABANDONED_AFTER {
                    continue;
                }
                if_found(fs::remove_file(&path))?;
                if let Some(dir) = path.parent().filter(|dir| *dir != self.root) {
                    // This succeeds only if the file was the last of a pruned timeline.
                    let _ = fs::remove_dir(dir);
                }
            }
            self.tracker().temporary_files.remove(&path);
        }
        Ok(())
    }
}

/// `object_store` writes to `NAME#NUMBER`, and renames that.
fn is_temporary(file: &str) -> bool {
    file.split_once('#').is_some_and(|(name, number)| {
        ObjectName::parse(name).is_some() && number.parse::<u32>().is_ok()
    })
}

fn stat_existing(dir: &Path, names: Vec<ObjectName>) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for name in names {
        let file = if_found(dir.join(name.to_string()).stat())?;
        entries.extend(
            file.filter(fs::Metadata::is_file)
                .map(|metadata| Entry { name, bytes: metadata.len() }),
        );
    }
    Ok(entries)
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

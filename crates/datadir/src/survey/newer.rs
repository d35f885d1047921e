//! Recognises the data of a newer release. Its format is unknown, so whatever looks wrong in it may
//! be right, and must not be repaired or replaced.

use api::internal::{InternalRequestRef, OpRef};
use api::membershippb::ClusterVersionSetRequest;
use backend::Reader;
use bolt::ReadTx;
use cluster::Version;
use platform::Disk;
use prost::Message as _;
use raft::{Entry, EntryType};

use super::applied_index;
use super::wal_contents::WalContents;
use crate::DataDir;

/// A version that shows that a newer release has run on the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewerVersion {
    /// The storage version of a database.
    Storage(Version),
    /// The cluster version, in a database or in the WAL.
    Cluster(Version),
}

impl NewerVersion {
    /// Looks at the records of a database, as far as they can be read.
    #[must_use]
    pub fn of_database(database: &Reader) -> Option<Self> {
        let if_newer = |loaded: Result<Option<Version>, _>| {
            loaded.ok().flatten().filter(|version| version.is_newer_release())
        };
        let storage = if_newer(cluster::load_storage_version(database)).map(Self::Storage);
        storage.or_else(|| if_newer(cluster::load_version(database)).map(Self::Cluster))
    }

    /// Looks at a member's database, if that opens as `file`, and at what a start would add to it:
    /// received databases and the WAL. Any of them may be corrupted or missing. `wal` saves reading
    /// the WAL again.
    #[must_use]
    pub fn of_directory<D: Disk>(
        dir: &DataDir<D>,
        file: Option<&ReadTx>,
        wal: Option<&WalContents>,
    ) -> Option<Self> {
        let mut applied = 0;
        if let Some(file) = file {
            let database = Reader::of_file(file.clone());
            if let Some(newer) = Self::of_database(&database) {
                return Some(newer);
            }
            // A database that has lost its version tells nothing about the entries that it covers.
            if matches!(cluster::load_version(&database), Ok(Some(_))) {
                applied = applied_index(file);
            }
        }
        Self::of_received(dir, applied).or_else(|| Self::of_wal(dir, wal, applied))
    }

    /// The version, wherever it was found.
    #[must_use]
    pub fn version(self) -> Version {
        let (Self::Storage(version) | Self::Cluster(version)) = self;
        version
    }

    fn of_received<D: Disk>(dir: &DataDir<D>, applied: u64) -> Option<Self> {
        let snap_dir = dir.snap_dir();
        let mut names = dir.disk.list(&snap_dir).ok()?;
        names.retain(|name| name.ends_with(".snap.db"));
        // The names are indexes of a fixed width.
        let newest = bolt::open_read_only(&dir.disk, &snap_dir.join(names.iter().max()?)).ok()?;
        if applied_index(&newest) <= applied {
            return None;
        }
        Self::of_database(&Reader::of_file(newest))
    }

    /// Only the last version counts, because a downgrade leaves the higher one in the WAL. It need
    /// not be committed, since a leader proposes it only after all members have run that release.
    fn of_wal<D: Disk>(dir: &DataDir<D>, wal: Option<&WalContents>, applied: u64) -> Option<Self> {
        let mut versions: Vec<(u64, Version)> = Vec::new();
        let mut visit = |entry: &Entry| {
            while versions.last().is_some_and(|(index, _)| *index >= entry.index) {
                versions.pop();
            }
            if entry.index > applied {
                versions.extend(cluster_version(entry).map(|version| (entry.index, version)));
            }
        };
        match wal.filter(|wal| wal.snapshot.index <= applied) {
            Some(wal) => wal.replay().entries.iter().for_each(visit),
            // Other checks report a WAL that cannot be read to its end.
            None => {
                drop(wal::visit_entries(&dir.disk, &dir.wal_dir, applied, |entry| visit(&entry)))
            }
        }
        let (_, version) = versions.pop()?;
        version.is_newer_release().then_some(Self::Cluster(version))
    }
}

/// Whether a member could not start after this entry, because it sets the version of a newer
/// release.
#[must_use]
pub fn sets_newer_version(entry: &Entry) -> bool {
    cluster_version(entry).is_some_and(Version::is_newer_release)
}

/// The cluster version that an entry sets.
fn cluster_version(entry: &Entry) -> Option<Version> {
    match (entry.entry_type, InternalRequestRef::decode(&entry.data).ok()?.op?) {
        (EntryType::Normal, OpRef::ClusterVersionSet(message)) => {
            Version::parse(&ClusterVersionSetRequest::decode(message).ok()?.ver)
        }
        _ => None,
    }
}

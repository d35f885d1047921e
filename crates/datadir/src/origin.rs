//! Keeps members that began with different data from forming one cluster.
//!
//! Raft assumes that all members are in the same state where their logs begin. A restore breaks
//! that assumption: the member IDs and the first entries depend only on the flags, so Raft cannot
//! tell two snapshots apart, nor a restored member from an empty one or from one of the former
//! cluster. Our restore therefore derives the cluster ID from the data, too, and every release
//! rejects a member with another ID.
//!
//! etcd's restore does not. For its data directories, members tell each other with which data their
//! cluster began, and take no messages from one that began with other data.
//!
//! A member that does not know its origin tells none, and accepts all. It may be a member of etcd,
//! or one that has joined later. A leader's snapshot replaces all data, so a member that receives
//! one from such a leader no longer knows its origin either. The check for
//! missed members in `replica` needs no origin.
//!
//! DIFF(etcd): etcd's members form a cluster, and each keeps its own data.

use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;

use crate::{Boot, DataDir, StateFile, founding, handshake, pairing};
use apply::Applier;
use backend::{AUTH_ENABLED_KEY, Bucket, Reader};
use bolt::ReadTx;
use bytes::Bytes;
use platform::Disk;
use raft::EntryId;
use wal::SnapshotRecord;

/// The size of an encoded [`Origin`].
const ENCODED_BYTES: usize = 12;

/// The data with which a cluster began. It is identified by its content, whichever tool or member
/// has written the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Its revision.
    pub revision: i64,
    /// The CRC-32C of its keys with their history, and of its leases, alarms, users and roles.
    pub checksum: u32,
}

/// What a WAL shows about the data with which its member began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// Its cluster began without data.
    Empty,
    /// etcd may have replaced that data by a leader's snapshot, and keeps no record of the origin.
    Replaced,
    /// Nothing.
    Unknown,
}

impl Beginning {
    /// `snapshots` are the WAL's valid snapshots.
    pub(crate) fn of<D: Disk>(
        files: &DataDir<D>,
        snapshots: &[SnapshotRecord],
        database: Option<&ReadTx>,
    ) -> Self {
        let is_empty = pairing::began_empty(files, snapshots);
        if (is_empty || files.has(StateFile::Origin))
            && database.is_some_and(pairing::is_written_by_etcd)
            && !has_only_own_snapshots(files, snapshots)
        {
            return Self::Replaced;
        }
        if is_empty { Self::Empty } else { Self::Unknown }
    }
}

/// Whether the WAL is complete, and has the last entry of each of its snapshots. A member takes a
/// leader's snapshot only if it lacks that entry.
fn has_only_own_snapshots<D: Disk>(files: &DataDir<D>, snapshots: &[SnapshotRecord]) -> bool {
    let [SnapshotRecord { index: 0, .. }, later @ ..] = snapshots else { return false };
    let mut missing: BTreeSet<_> = later.iter().map(|record| (record.index, record.term)).collect();
    if !missing.is_empty() {
        // Entries that cannot be read stay missing.
        let _ = wal::visit_entries(&files.disk, &files.wal_dir, 0, |entry| {
            missing.remove(&(entry.index, entry.term));
        });
    }
    missing.is_empty()
}

/// Why the origin of a restored member cannot be determined.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The keys cannot be read.
    #[error(transparent)]
    Keys(#[from] mvcc::Error),
    /// Other records cannot be read.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// The file with the origin cannot be read or written.
    #[error(transparent)]
    Disk(#[from] io::Error),
}

/// The ID of a cluster that is restored from `database`, and that the flags alone would give the ID
/// `id_from_flags`. It does not depend on the layout of the file, or on the former members.
///
/// DIFF(etcd): etcd's restore uses `id_from_flags`.
///
/// # Errors
/// If the database is corrupted.
pub fn restored_cluster_id(id_from_flags: u64, database: &Reader) -> Result<u64, Error> {
    let mut checksum = 0;
    let mut add = |bytes: &[u8]| checksum = crc32c::crc32c_append(checksum, bytes);
    database.scan(Bucket::Key, &[], &[], 0, |key, value| {
        add(key);
        add(value);
        ControlFlow::Continue(())
    })?;
    add(&mvcc::stored_compact_revision(database)?.unwrap_or(0).to_be_bytes());
    visit_records_beside_keys(database, add)?;
    Ok(cluster::cluster_id([id_from_flags, checksum.into()]))
}

/// Calls `visit` with what identifies the leases, alarms, users and roles.
fn visit_records_beside_keys(
    database: &Reader,
    mut visit: impl FnMut(&[u8]),
) -> Result<(), backend::Error> {
    for bucket in [Bucket::Lease, Bucket::Alarm, Bucket::AuthUsers, Bucket::AuthRoles] {
        database.scan(bucket, &[], &[], 0, |key, value| {
            visit(key);
            // A lease's record has its remaining TTL, which only some members store.
            if bucket != Bucket::Lease {
                visit(value);
            }
            ControlFlow::Continue(())
        })?;
    }
    if database.get(Bucket::Auth, AUTH_ENABLED_KEY)?.is_some_and(|value| *value == [1]) {
        visit(Bucket::Auth.name());
    }
    Ok(())
}

impl Origin {
    /// That of a cluster that was not restored.
    pub const EMPTY: Self = Self { revision: 1, checksum: 0 };

    /// Determines the origin of a member that starts. The first start after a restore reads all
    /// records, and stores the result for later starts.
    ///
    /// # Errors
    /// If the database is corrupted, or the disk fails.
    pub fn establish<D: Disk>(
        files: &DataDir<D>,
        boot: &Boot,
        beginning: Beginning,
        applier: &Applier,
    ) -> Result<Option<Self>, Error> {
        let file = files.read(StateFile::Origin)?;
        let stored = file.as_deref().and_then(Self::decode);
        let (snapshot, applied) = match boot {
            Boot::Restart { before_first, applied, .. } => (*before_first, *applied),
            Boot::New(_) | Boot::Join => (EntryId::default(), 0),
        };
        let began_empty = beginning == Beginning::Empty;
        let is_forgotten = file.as_ref().is_some_and(Vec::is_empty);
        if snapshot.index == 0 || (began_empty && !is_forgotten) {
            // A stored origin belongs to files that the member no longer has.
            if file.is_some() {
                files.disk.remove(&files.state_path(StateFile::Origin))?;
                files.disk.sync_dir_if_possible(&files.member_dir())?;
            }
            return Ok(began_empty.then_some(Self::EMPTY));
        }
        if snapshot.term != founding::TERM || applied > snapshot.index {
            if beginning == Beginning::Replaced {
                Self::forget(files)?;
                return Ok(None);
            }
            return Ok(stored);
        }
        let origin = Self::of(applier)?;
        if stored != Some(origin) {
            files.replace(StateFile::Origin, &origin.encode())?;
        }
        Ok(Some(origin))
    }

    /// Call this before Raft gets a snapshot from a leader with this handshake. Returns whether the
    /// member's origin stays valid, which it does if the leader has told the same one.
    ///
    /// # Errors
    /// If the disk fails. The snapshot must be rejected then.
    pub fn survives_snapshot<D: Disk>(files: &DataDir<D>, introduction: &[u8]) -> io::Result<bool> {
        // A leader with another origin is not admitted at all.
        if Self::decode(handshake::split(introduction).1).is_some() {
            return Ok(true);
        }
        Self::forget(files).map(|()| false)
    }

    /// Leaves an empty file, because the first entries in the WAL would still suggest an origin.
    fn forget<D: Disk>(files: &DataDir<D>) -> io::Result<()> {
        files.replace(StateFile::Origin, &[])
    }

    /// Reads all records.
    fn of(applier: &Applier) -> Result<Self, Error> {
        let (keys, revision) = applier.reader().hash_kv(0)?;
        let mut checksum = 0;
        let mut add = |bytes: &[u8]| checksum = crc32c::crc32c_append(checksum, bytes);
        if revision > Self::EMPTY.revision {
            add(&keys.hash.to_be_bytes());
            add(&keys.compact_revision.to_be_bytes());
        }
        visit_records_beside_keys(&applier.backend().reader(), add)?;
        Ok(Self { revision, checksum })
    }

    /// What the first start after a restore has stored, if there was one.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn load<D: Disk>(files: &DataDir<D>) -> io::Result<Option<Self>> {
        Ok(files.read(StateFile::Origin)?.and_then(|bytes| Self::decode(&bytes)))
    }

    fn encode(self) -> Vec<u8> {
        [&self.revision.to_be_bytes()[..], &self.checksum.to_be_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (revision, checksum) = <&[u8; ENCODED_BYTES]>::try_from(bytes).ok()?.split_at(8);
        Some(Self {
            revision: i64::from_be_bytes(revision.try_into().ok()?),
            checksum: u32::from_be_bytes(checksum.try_into().ok()?),
        })
    }

    /// The handshake that peers receive before this member's messages. `history` is the handshake
    /// with its term history, or empty.
    #[must_use]
    pub fn introduction(self, history: &[u8]) -> Bytes {
        handshake::with_trailer(history, &self.encode())
    }

    /// The origin in a peer's handshake, if it is another one. Raft must not receive the messages
    /// of that peer then.
    #[must_use]
    pub fn conflict(self, introduction: &[u8]) -> Option<Self> {
        Self::decode(handshake::split(introduction).1).filter(|remote| *remote != self)
    }
}

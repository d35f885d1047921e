//! Keeps members that began with different data from forming one cluster.
//!
//! Raft assumes that all members are in the same state where their logs begin. A restore breaks
//! that assumption: the IDs and the first entries depend only on the flags, so Raft cannot tell two
//! snapshots apart, nor a restored member from an empty one. Members therefore tell each other with
//! which data their log begins. One that has applied nothing since then takes no messages from a
//! member that began with other data. Only the members of one origin can thus reach a quorum.
//!
//! A member whose log begins at a later snapshot tells nothing, because it can bring such a member
//! up to date only with a copy of its own data.
//!
//! DIFF(etcd): etcd's members form a cluster, and each keeps its own data.

use std::io;
use std::ops::ControlFlow;

use apply::Applier;
use backend::Bucket;
use bytes::Bytes;
use platform::Disk;

use crate::boot::Files;
use crate::{Boot, founding, handshake};

/// The size of an encoded [`Fingerprint`].
const FINGERPRINT_BYTES: usize = 12;

/// Identifies data by its content, whichever tool or member has written the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// The current revision.
    pub revision: i64,
    /// The CRC-32C of the keys with their history, and of the leases, alarms, users and roles.
    pub checksum: u32,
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
    /// The file with the fingerprint cannot be read or written.
    #[error(transparent)]
    Disk(#[from] io::Error),
}

impl Fingerprint {
    /// That of a new cluster.
    pub const EMPTY: Self = Self { revision: 1, checksum: 0 };

    /// Reads all records.
    fn of(applier: &Applier) -> Result<Self, Error> {
        let (keys, revision) = applier.reader().hash_kv(0)?;
        let mut checksum = 0;
        let mut add = |bytes: &[u8]| checksum = crc32c::crc32c_append(checksum, bytes);
        if revision > Self::EMPTY.revision {
            add(&keys.hash.to_be_bytes());
            add(&keys.compact_revision.to_be_bytes());
        }
        let backend = applier.backend().reader();
        for bucket in [Bucket::Lease, Bucket::Alarm, Bucket::AuthUsers, Bucket::AuthRoles] {
            backend.scan(bucket, &[], &[], 0, |key, value| {
                add(key);
                // A lease's record has its remaining TTL, which only some members store.
                if bucket != Bucket::Lease {
                    add(value);
                }
                ControlFlow::Continue(())
            })?;
        }
        if applier.auth().is_enabled() {
            add(Bucket::Auth.name());
        }
        Ok(Self { revision, checksum })
    }

    /// The fingerprint that the first start after a restore has stored, if there was one.
    pub(crate) fn load<D: Disk>(files: &Files<D>) -> io::Result<Option<Self>> {
        Ok(files.read(&files.origin_path())?.and_then(|bytes| Self::decode(&bytes)))
    }

    fn encode(self) -> Vec<u8> {
        [&self.revision.to_be_bytes()[..], &self.checksum.to_be_bytes()].concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (revision, checksum) = <&[u8; FINGERPRINT_BYTES]>::try_from(bytes).ok()?.split_at(8);
        Some(Self {
            revision: i64::from_be_bytes(revision.try_into().ok()?),
            checksum: u32::from_be_bytes(checksum.try_into().ok()?),
        })
    }
}

/// The data with which a member's log begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The fingerprint of that data.
    pub data: Fingerprint,
    /// The last of the entries that add the initial members, which change no data.
    founding_index: u64,
}

impl Origin {
    /// Determines the origin of a member that starts. The first start after a restore reads all
    /// records, and stores their fingerprint for later starts.
    ///
    /// It is `None` if the log begins later, or if etcd has made that first start.
    ///
    /// # Errors
    /// If the database is corrupted, or the disk fails.
    pub fn establish<D: Disk>(
        files: &Files<D>,
        boot: &Boot,
        applier: &Applier,
    ) -> Result<Option<Self>, Error> {
        let empty = |founding_index| Some(Self { data: Fingerprint::EMPTY, founding_index });
        let (start, entries, applied) = match boot {
            Boot::New(members) => return Ok(empty(members.len() as u64)),
            Boot::Join => return Ok(None),
            Boot::Restart { before_first, entries, applied, .. } => {
                (before_first, entries, *applied)
            }
        };
        let founding_entries = entries.iter().take_while(|entry| entry.term == founding::TERM);
        let founding_index = start.index + founding_entries.count() as u64;
        if start.index == 0 && founding_index > 0 {
            return Ok(empty(founding_index));
        }
        if start.term != founding::TERM {
            return Ok(None);
        }
        let mut data = Fingerprint::load(files)?;
        if applied <= founding_index {
            let present = Fingerprint::of(applier)?;
            if data.replace(present) != Some(present) {
                files.replace(&files.origin_path(), &present.encode())?;
            }
        }
        Ok(data.map(|data| Self { data, founding_index }))
    }

    /// The handshake that peers receive before this member's messages. `history` is the handshake
    /// with its term history, or empty.
    #[must_use]
    pub fn introduction(&self, history: &[u8]) -> Bytes {
        handshake::with_trailer(history, &self.data.encode())
    }

    /// The other data with which the sender of this handshake began, if Raft must not receive its
    /// messages for that reason. This member has applied the entries up to `applied`.
    #[must_use]
    pub fn conflict(&self, applied: u64, introduction: &[u8]) -> Option<Fingerprint> {
        if applied > self.founding_index {
            return None;
        }
        let remote = Fingerprint::decode(handshake::split(introduction).1);
        remote.filter(|remote| *remote != self.data)
    }
}

//! Changes the leases and their keys, in memory and in the backend.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Deref};

use api::leasepb;
use backend::{Backend, Bucket};
use known_bugs::known_bug;
use prost::Message;

use crate::table::KeyRange;
use crate::{Lease, Reader, Table};

/// The longest TTL that can be granted, in seconds: what Go can represent in nanoseconds.
pub const LEASE_TTL_MAX: i64 = 9_000_000_000;

/// The shortest TTL that is granted, in seconds: about one and a half election timeouts, so that a
/// lease survives the time without a leader.
///
/// It is rounded as in etcd, down to whole heartbeats and then up to whole seconds. It is stored
/// with the lease, so members with different rounding would store different bytes.
#[must_use]
pub fn ttl_min(heartbeat_ms: u64, election_ms: u64) -> i64 {
    let heartbeat_ms = heartbeat_ms.max(1);
    let heartbeats = 3 * (election_ms / heartbeat_ms) / 2;
    (heartbeats * heartbeat_ms).div_ceil(1000).cast_signed()
}

/// Why a lease was not granted or revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A lease with this ID already exists.
    #[error("lease already exists")]
    Exists,
    /// The TTL is above [`LEASE_TTL_MAX`].
    #[error("too large lease TTL")]
    TtlTooLarge,
    /// There is no lease with this ID. ID 0 always means "no lease".
    #[error("lease not found")]
    NotFound,
}

/// Why the leases could not be read; the caller stops the process.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The database is corrupted or the disk failed.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// A record does not contain a valid lease.
    #[error("failed to Unmarshal lease proto item; lease ID={0}")]
    Corrupted(String),
}

/// Writes a lease to the backend.
fn save(id: i64, lease: Lease, backend: &mut Backend) {
    let record = leasepb::Lease { id, ttl: lease.ttl, remaining_ttl: lease.remaining_ttl };
    backend.put(Bucket::Lease, &record_key(id), record.encode_to_vec().into());
}

/// The key of a lease in the backend. Negative IDs sort after positive ones.
fn record_key(id: i64) -> [u8; 8] {
    id.to_be_bytes()
}

/// The owner of a member's [`Table`].
#[derive(Debug)]
pub struct Lessor {
    reader: Reader,
    ttl_min: i64,
    /// The generation of the last lease that was granted.
    generation: u64,
}

impl Lessor {
    /// Restores the leases from the backend. The caller must attach the keys. For `ttl_min`, see
    /// [`ttl_min`].
    ///
    /// # Errors
    /// If the database is corrupted.
    pub fn restore(backend: &Backend, ttl_min: i64) -> Result<Self, RestoreError> {
        let mut table = Table::default();
        let mut corrupted_id = None;
        backend.reader().scan(
            Bucket::Lease,
            &[],
            &[],
            0,
            |key, value| match leasepb::Lease::decode(value) {
                Ok(leasepb::Lease { id, ttl, remaining_ttl }) => {
                    if known_bug!("negative-lease-ids-lost") && id < 0 {
                        return ControlFlow::Continue(());
                    }
                    let lease = Lease { ttl: ttl.max(ttl_min), remaining_ttl, generation: 0 };
                    table.leases.insert(id, lease);
                    ControlFlow::Continue(())
                }
                Err(_) => {
                    corrupted_id = Some(key.iter().map(|byte| format!("{byte:02x}")).collect());
                    ControlFlow::Break(())
                }
            },
        )?;
        if let Some(id) = corrupted_id {
            return Err(RestoreError::Corrupted(id));
        }
        let reader = Reader::default();
        *reader.0.write() = table;
        Ok(Self { reader, ttl_min, generation: 0 })
    }

    /// Adopts the leases and keys of a lessor that was restored from a snapshot. Readers see all of
    /// them at once.
    pub fn replace(&mut self, restored: Self) {
        let Self { reader, .. } = restored;
        std::mem::swap(&mut *self.reader.0.write(), &mut *reader.0.write());
    }

    /// A handle for reading the table from any thread.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// The leases and their keys.
    #[must_use]
    pub fn table(&self) -> impl Deref<Target = Table> {
        self.reader.table()
    }

    /// Whether a lease exists.
    #[must_use]
    pub fn contains(&self, id: i64) -> bool {
        self.table().get(id).is_some()
    }

    /// Grants a lease of `ttl` seconds, or of the minimum if that is longer. Returns the granted
    /// seconds.
    ///
    /// # Errors
    /// See [`Error`]; nothing has changed then.
    pub fn grant(&mut self, backend: &mut Backend, id: i64, ttl: i64) -> Result<i64, Error> {
        if id == 0 {
            return Err(Error::NotFound);
        }
        if ttl > LEASE_TTL_MAX {
            return Err(Error::TtlTooLarge);
        }
        if self.contains(id) {
            return Err(Error::Exists);
        }
        self.generation += 1;
        let ttl = ttl.max(self.ttl_min);
        let lease = Lease { ttl, remaining_ttl: 0, generation: self.generation };
        save(id, lease, backend);
        self.reader.0.write().leases.insert(id, lease);
        Ok(ttl)
    }

    /// Removes a lease and returns its keys in order. The keys are detached already; the caller
    /// must delete them at one revision, in the same batch of the backend.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn revoke(&mut self, backend: &mut Backend, id: i64) -> Result<BTreeSet<Box<[u8]>>, Error> {
        self.reader.0.write().leases.remove(&id).ok_or(Error::NotFound)?;
        backend.delete(Bucket::Lease, &record_key(id));
        Ok(self.reader.0.write().detach_all(id))
    }

    /// Makes the keys of a range, in the form of etcd's requests, count as detached at once. The
    /// caller must detach each of them before [`Lessor::end_hiding`], and attach none.
    pub fn hide(&mut self, key: &[u8], range_end: &[u8]) {
        let end = (range_end != b"\0").then(|| range_end.into());
        self.reader.0.write().hidden_range = Some(KeyRange { start: key.into(), end });
    }

    /// Ends [`Lessor::hide`].
    pub fn end_hiding(&mut self) {
        self.reader.0.write().hidden_range = None;
    }

    /// Attaches a key to a lease. Returns whether the lease exists; if not, nothing changes.
    pub fn attach(&mut self, id: i64, key: &[u8]) -> bool {
        let mut table = self.reader.0.write();
        let exists = table.leases.contains_key(&id);
        if exists {
            table.attach(id, key);
        }
        exists
    }

    /// Detaches a key from a lease. Nothing changes if it is not attached.
    pub fn detach(&mut self, id: i64, key: &[u8]) {
        self.reader.0.write().detach(id, key);
    }

    /// Applies a checkpoint: a later primary starts the lease with this many seconds, or with its
    /// whole TTL if they are 0. Nothing happens if the lease does not exist.
    ///
    /// `persist` says whether the checkpoint is written to the backend. etcd does so from cluster
    /// version 3.6 on.
    pub fn apply_checkpoint(
        &mut self,
        backend: &mut Backend,
        id: i64,
        remaining_ttl: i64,
        persist: bool,
    ) {
        let Some(lease) = self.table().get(id) else { return };
        let ends_term_checkpoint = lease.remaining_ttl < 0 && remaining_ttl >= 0;
        let lease = Lease { remaining_ttl, ..lease };
        self.reader.0.write().leases.insert(id, lease);
        if persist {
            save(id, lease, backend);
        } else if ends_term_checkpoint {
            // One that was stored before a downgrade must not come back at a restart. Otherwise
            // this repeats the record of the grant.
            save(id, Lease { remaining_ttl: 0, ..lease }, backend);
        }
    }
}

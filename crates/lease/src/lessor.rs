//! The replicated state: the leases and their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::time::Duration;

use api::leasepb;
use backend::{Backend, Bucket};
use bytes::Bytes;
use known_bugs::known_bug;
use prost::Message;

use crate::primary::Primary;

/// The longest TTL that can be granted, in seconds: what Go can represent in nanoseconds.
pub const LEASE_TTL_MAX: i64 = 9_000_000_000;

/// Options of a lessor.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The shortest TTL that is granted, in seconds; see [`ttl_min`].
    pub ttl_min: i64,
    /// How often the remaining TTL of long leases is checkpointed; `None` if the feature gate
    /// `LeaseCheckpoint` is off. etcd uses 5 minutes.
    pub checkpoint_interval: Option<Duration>,
}

impl Default for Options {
    fn default() -> Self {
        Self { ttl_min: 2, checkpoint_interval: None }
    }
}

/// The shortest TTL that is granted, in seconds: about one and a half election timeouts, so that a lease survives the time
/// without a leader.
///
/// It is rounded as in etcd, down to whole heartbeats and then up to whole seconds. It is stored with the lease, so members
/// with different rounding would store different bytes.
#[must_use]
pub fn ttl_min(heartbeat_ms: u64, election_ms: u64) -> i64 {
    let heartbeat_ms = heartbeat_ms.max(1);
    let heartbeats = 3 * (election_ms / heartbeat_ms) / 2;
    (heartbeats * heartbeat_ms).div_ceil(1000).cast_signed()
}

/// Why a lease was not granted or revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A lease with this id already exists.
    #[error("lease already exists")]
    Exists,
    /// The TTL is above [`LEASE_TTL_MAX`].
    #[error("too large lease TTL")]
    TtlTooLarge,
    /// There is no lease with this id. Id 0 always means "no lease".
    #[error("lease not found")]
    NotFound,
}

/// Why the leases could not be read; the caller stops the process.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The database is damaged or the disk failed.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// A row does not contain a valid lease.
    #[error("failed to Unmarshal lease proto item; lease ID={0}")]
    Damaged(String),
}

/// The remaining and the granted time of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeToLive {
    /// Whole seconds until the lease expires, rounded towards zero; negative if it has expired but
    /// is not revoked yet. `None` if this lessor is not the primary, because only the primary
    /// knows.
    pub remaining: Option<i64>,
    /// The granted TTL in seconds.
    pub granted: i64,
}

/// A lease in memory.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) ttl: i64,
    /// The remaining TTL at the last checkpoint; 0 means the whole TTL.
    pub(crate) remaining_ttl: i64,
    /// When the lease expires; `None` if this lessor is not the primary.
    pub(crate) expiry: Option<Duration>,
    /// The time under which the lease is in the primary's queue of expiries.
    pub(crate) wake_at: Option<Duration>,
    /// The time under which the lease is in the primary's queue of checkpoints.
    pub(crate) checkpoint_at: Option<Duration>,
}

impl Lease {
    fn new(ttl: i64, remaining_ttl: i64) -> Self {
        Self { ttl, remaining_ttl, expiry: None, wake_at: None, checkpoint_at: None }
    }

    /// The TTL that a new primary starts with.
    pub(crate) fn initial_ttl(&self) -> i64 {
        if self.remaining_ttl > 0 { self.remaining_ttl } else { self.ttl }
    }

    /// Writes the lease to the backend.
    fn save(&self, id: i64, backend: &mut Backend) {
        let row = leasepb::Lease { id, ttl: self.ttl, remaining_ttl: self.remaining_ttl };
        backend.put(Bucket::Lease, &row_key(id), row.encode_to_vec().into());
    }
}

/// The key of a lease in the backend. Negative ids sort after positive ones.
fn row_key(id: i64) -> [u8; 8] {
    id.to_be_bytes()
}

/// All leases of a member.
#[derive(Debug)]
pub struct Lessor {
    pub(crate) options: Options,
    pub(crate) leases: BTreeMap<i64, Lease>,
    /// Pairs of lease and key, in one ordered set. Most leases have few keys, so a separate set for
    /// each would mostly consist of empty nodes. The lease of a key is stored with the key, in
    /// mvcc.
    attachments: BTreeSet<(i64, Box<[u8]>)>,
    /// `Some` if this lessor is the primary.
    pub(crate) primary: Option<Primary>,
}

impl Lessor {
    /// Restores the leases from the backend, as a lessor that is not the primary. The caller must
    /// attach the keys.
    ///
    /// # Errors
    /// If the database is damaged.
    pub fn restore(backend: &Backend, options: Options) -> Result<Self, RestoreError> {
        let mut leases = BTreeMap::new();
        let mut damaged = None;
        backend.reader().scan(
            Bucket::Lease,
            &[],
            &[],
            0,
            |key, value| match leasepb::Lease::decode(value) {
                Ok(row) if row.id < 0 && known_bug!("12535") => ControlFlow::Continue(()),
                Ok(row) => {
                    let ttl = row.ttl.max(options.ttl_min);
                    leases.insert(row.id, Lease::new(ttl, row.remaining_ttl));
                    ControlFlow::Continue(())
                }
                Err(_) => {
                    damaged = Some(key.iter().map(|byte| format!("{byte:02x}")).collect());
                    ControlFlow::Break(())
                }
            },
        )?;
        match damaged {
            Some(id) => Err(RestoreError::Damaged(id)),
            None => Ok(Self { options, leases, attachments: BTreeSet::new(), primary: None }),
        }
    }

    /// Grants a lease of `ttl` seconds, or of the minimum if that is longer. Returns the granted
    /// seconds.
    ///
    /// # Errors
    /// See [`Error`]; nothing has changed then.
    pub fn grant(
        &mut self,
        backend: &mut Backend,
        id: i64,
        ttl: i64,
        now: Duration,
    ) -> Result<i64, Error> {
        if id == 0 {
            return Err(Error::NotFound);
        }
        if ttl > LEASE_TTL_MAX {
            return Err(Error::TtlTooLarge);
        }
        if self.leases.contains_key(&id) {
            return Err(Error::Exists);
        }
        let lease = Lease::new(ttl.max(self.options.ttl_min), 0);
        let granted = lease.ttl;
        lease.save(id, backend);
        self.leases.insert(id, lease);
        self.refresh(id, Duration::ZERO, now);
        self.schedule_checkpoint(id, now);
        Ok(granted)
    }

    /// Removes a lease and returns its keys in order. The keys are detached already; the caller
    /// must delete them at one revision, in the same batch of the backend.
    ///
    /// # Errors
    /// [`Error::NotFound`].
    pub fn revoke(&mut self, backend: &mut Backend, id: i64) -> Result<Vec<Bytes>, Error> {
        let lease = self.leases.remove(&id).ok_or(Error::NotFound)?;
        if let Some(primary) = &mut self.primary {
            primary.forget(id, &lease);
        }
        backend.delete(Bucket::Lease, &row_key(id));
        let keys: Vec<_> = self.keys(id).map(Bytes::copy_from_slice).collect();
        for key in &keys {
            self.detach(id, key);
        }
        Ok(keys)
    }

    /// Attaches a key to a lease. Returns whether the lease exists; if not, nothing changes.
    pub fn attach(&mut self, id: i64, key: &[u8]) -> bool {
        let exists = self.contains(id);
        if exists {
            self.attachments.insert((id, key.into()));
        }
        exists
    }

    /// Detaches a key from a lease. Nothing changes if it is not attached.
    pub fn detach(&mut self, id: i64, key: &[u8]) {
        self.attachments.remove(&(id, key.into()));
    }

    /// Whether a lease exists.
    pub fn contains(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// The number of leases.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there are no leases.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// The keys attached to a lease, in order.
    pub fn keys(&self, id: i64) -> impl Iterator<Item = &[u8]> {
        let from: (i64, Box<[u8]>) = (id, Box::default());
        self.attachments
            .range(from..)
            .take_while(move |(lease, _)| *lease == id)
            .map(|(_, key)| key.as_ref())
    }

    /// All attached keys with their leases, ordered by lease and then by key. They begin after `after`, if it is given.
    pub fn attachments(&self, after: Option<(i64, &[u8])>) -> impl Iterator<Item = (i64, &[u8])> {
        let from = after.map_or(Bound::Unbounded, |(id, key)| Bound::Excluded((id, key.into())));
        let attachments = self.attachments.range::<(i64, Box<[u8]>), _>((from, Bound::Unbounded));
        attachments.map(|(id, key)| (*id, key.as_ref()))
    }

    /// The first key at or after `from` that is attached to a lease.
    #[must_use]
    pub fn next_key(&self, id: i64, from: &[u8]) -> Option<&[u8]> {
        let from: (i64, Box<[u8]>) = (id, from.into());
        let (lease, key) = self.attachments.range(from..).next()?;
        (*lease == id).then_some(key)
    }

    /// The remaining and the granted time of a lease; `None` if the lease does not exist.
    pub fn time_to_live(&self, id: i64, now: Duration) -> Option<TimeToLive> {
        let lease = self.leases.get(&id)?;
        let remaining = lease.expiry.map(|expiry| match expiry.checked_sub(now) {
            Some(left) => left.as_secs().cast_signed(),
            None => -(now - expiry).as_secs().cast_signed(),
        });
        Some(TimeToLive { remaining, granted: lease.ttl })
    }

    /// The ids of all leases, the next to expire first. If this lessor is not the primary, they are
    /// ordered by id.
    pub fn leases(&self) -> Vec<i64> {
        let mut ids: Vec<_> = self.leases.iter().map(|(&id, lease)| (lease.expiry, id)).collect();
        ids.sort_unstable();
        ids.into_iter().map(|(_, id)| id).collect()
    }

    /// Applies a checkpoint: a later primary starts the lease with this many seconds, or with its
    /// whole TTL if they are 0. The current expiry does not change. Nothing happens if the lease
    /// does not exist.
    ///
    /// `persist` says whether the checkpoint is written to the backend. etcd does so from cluster
    /// version 3.6 on.
    pub fn apply_checkpoint(
        &mut self,
        backend: &mut Backend,
        id: i64,
        remaining_ttl: i64,
        persist: bool,
        now: Duration,
    ) {
        let Some(lease) = self.leases.get_mut(&id) else { return };
        lease.remaining_ttl = remaining_ttl;
        if persist {
            lease.save(id, backend);
        }
        self.schedule_checkpoint(id, now);
    }
}

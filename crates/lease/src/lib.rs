//! etcd's lessor: leases, the keys attached to them, their expiry and their checkpoints.
//!
//! The existence of leases is replicated, and so are their TTL, the remaining TTL at the last
//! checkpoint and the attached keys. These make up the [`Table`]. Only the [`Lessor`] changes it,
//! on the apply thread. Other threads use a [`Reader`].
//!
//! The time at which leases expire is not replicated. Only the [`Primary`] tracks expiry, and
//! consensus has one while the member leads, so that a keep-alive does not wait for apply. A new
//! primary renews all leases without a valid checkpoint, because it cannot know when the previous
//! one last did. It only reports what is due. The revocation of an expired lease is applied like
//! any other entry, so all members delete the same keys at the same revision.
//!
//! `now` is the time since some fixed moment, which must be the same for all calls.

mod lessor;
mod primary;
mod table;
mod term_checkpoint;

pub use lessor::{Error, LEASE_TTL_MAX, Lessor, RestoreError, ttl_min};
pub use primary::{CHECKPOINT_INTERVAL, FIRST_CHECKPOINT_AFTER, Primary};
pub use table::{Lease, Reader, Table};
pub use term_checkpoint::Succession;

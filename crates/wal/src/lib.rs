//! The write-ahead log (WAL) and `.snap` files, in etcd's on-disk format.
//!
//! A [`Wal`] creates, opens and appends to segments of checksummed records, [`Replay`] holds the
//! recovered contents, and [`snap::Snapshotter`] reads and writes snapshots. The disk thread owns
//! them; [`purge`], [`valid_snapshots`] and a [`Lookup`] may run elsewhere. A failed write or fsync
//! is never retried, and corrupted records are never guessed at. The tests run on
//! `platform::MemDisk`, with crashes and bit flips. Tools that inspect a corrupted WAL use
//! [`read_until_damage`], a [`Survey`] and [`scan`].
//!
//! `examples/counter.rs` is a complete Raft application on this crate, with the order of writes
//! that survives a crash at any point. Pass [`OsDisk`] wherever a [`Disk`] is needed.
//!
//! ```text
//! wal/0000000000000000-0000000000000000.wal    <sequence>-<index of its first entry>, hexadecimal
//! wal/0000000000000001-00000000000021a0.wal    64,000,000 bytes reserved, truncated when it is full
//! wal/1.tmp                                    the next segment, reserved ahead by `prepare_next`
//!
//! segment:  crc  metadata  [state | snapshot{0,0}]  (entry* state? | snapshot)*  zeros
//! frame:    u64 LE: low 56 bits length of the record, top byte 0x80|padding if any
//!           record, padded with zeros to 8 bytes, so that no length is ever torn
//! record:   walpb.Record{type = 1, crc = 2, data = 3}; crc is the CRC-32C over the data of all
//!           records so far, carried from segment to segment by the crc record
//! ```
//!
//! A crash can leave the last write incomplete: it ends early, or some of its sectors are zero.
//! Opening the WAL truncates such a torn tail, after copying the segment to `<name>.broken`.
//! Corruption anywhere else is an error, because the member may have lost entries that it
//! acknowledged.
//!
//! So a restart finds a prefix of the records, and Raft must be safe with each prefix. Entries come
//! before their hard state, which keeps the commit index within the log. The few entries that rely
//! on that hard state become durable atomically with it; see [`Wal::save`].

mod decoder;
mod error;
mod lock;
mod lookup;
mod names;
mod proto;
mod purge;
mod reading;
mod record;
mod replay;
mod salvage;
pub mod scan;
pub mod snap;
mod survey;
mod writer;

pub use error::{Error, Reason};
pub use lock::{Lock, lock};
pub use lookup::{Bookmark, Excerpt, Lookup};
pub use names::exists;
pub use platform::{Disk, OsDisk};
#[doc(hidden)]
pub use purge::purge_while;
pub use purge::{purge, purge_oldest};
#[doc(hidden)]
pub use reading::Reading;
pub use record::{Metadata, SnapshotRecord};
#[doc(hidden)]
pub use replay::TERM_MAX;
pub use replay::{Replay, open_for_read, read_until_damage, valid_snapshots, visit_entries};
#[doc(hidden)]
pub use salvage::Salvage;
pub use survey::Survey;
pub use writer::{Options, PREPARED_NAMES, SEGMENT_BYTES, Wal};

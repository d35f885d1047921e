//! A copy-on-write B+tree storage engine in bbolt's file format (version 2). It has a single
//! writer, and readers never block it.
//!
//! Start with [`Db`], [`WriteTx`], [`ReadTx`] and [`Cursor`]; [`check`] verifies a file and
//! [`compact`] rewrites it. In the server the commit thread owns the [`Db`], and any thread may
//! share a [`ReadTx`]. The engine never retries a disk operation, and treats the bytes of the file
//! as untrusted.
//!
//! A file is an array of pages. Pages 0 and 1 are the two meta pages, written alternately: the
//! valid one with the higher transaction ID says where the root bucket is. A bucket is a B+tree of
//! branch and leaf pages; a leaf element is a key with a value, or with a
//! bucket inside this bucket. A page too small for its elements is followed by overflow pages.
//!
//! A page that is reachable from a meta page is immutable. [`WriteTx`] loads the pages it touches
//! into nodes, and commit writes them elsewhere, makes them durable, and then writes the meta page.
//! The pages thus replaced are reused once no [`ReadTx`] can see them. A [`ReadTx`] is a meta page
//! and a memory map, nothing more; there is no lock between it and the writer.
//!
//! The freelist is not kept in the file (bbolt's `NoFreelistSync`, which etcd sets): the first
//! write transaction rebuilds it by walking the tree, also in a file that has such a list. That
//! walk also protects the writer from a corrupted tree, as it fails if a page is used twice.
//! [`Db::find_free_pages`] does it without reading the [`Leaves`] that a cursor has verified. The
//! walk also finds the [`MalformedPage`] pages, which bbolt cannot modify safely, and the first
//! commit replaces them. With the [`FreePages`] of an earlier process, there is no walk.
//!
//! [`Db::add_checksums`] adds page checksums. Each is stored in the parent's pointer, so it also
//! detects lost and misdirected writes. bbolt still opens such a file. [`Scrub`] verifies cold
//! pages, and [`ReadTx::repair`] repairs a corrupted leaf.
//!
//! If the file is too large for the page cache, each full scan evicts the pages that it has brought
//! in: an [`Image`], a [`Scrub`], [`check`], the freelist scan, and [`Cursor::in_bulk`].
//!
//! For offline tools, [`stats`] measures the buckets, [`raw`] reads single pages of a file that may
//! not open, [`surgery`] repairs them, and [`salvage`] copies the elements that a corrupted file
//! still has.
//!
//! Not implemented: bbolt's read-write cursors, `MoveBucket`, `Batch`, and commits that write a
//! freelist.

mod bounds;
mod bulk;
mod check;
mod checksums;
mod compact;
mod cursor;
mod db;
mod error;
mod find_many;
mod free_pages;
mod freelist;
mod image;
mod layout;
mod leaves;
mod node;
mod page_buffer;
mod page_set;
mod pages;
pub mod raw;
mod read;
mod readahead;
mod repair;
pub mod salvage;
mod scrub;
mod shape;
mod spill;
mod stats;
pub mod surgery;
mod walk;
mod write;

pub use check::{Checked, Scope, check, check_scope};
pub use compact::{Copier, compact, compact_with_fill};
pub use cursor::{Cursor, Item};
pub use db::{Db, FILE_MODE, Options, open_locked, open_read_only, read_file, read_if_initialised};
pub use error::{Corruption, Error};
pub use free_pages::FreePages;
pub use freelist::free_pages;
pub use image::Image;
pub use layout::Note;
pub use leaves::Leaves;
pub use read::{Bucket, ReadTx};
pub use readahead::Readahead;
pub use repair::LEAF_PAGES_MAX;
pub use scrub::{CorruptedPage, Medium, Scrub};
pub use shape::{MalformedPage, malformed_pages};
pub use stats::{BucketStats, PageStats, Stats, stats};
pub use write::{Amendment, BucketMut, WriteTx};

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 32_768;
/// The longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = (1 << 31) - 2;

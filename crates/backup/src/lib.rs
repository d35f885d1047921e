//! Continuous backup and point-in-time recovery: watches a cluster as a client, keeps every
//! revision with its timestamp, and rebuilds the database at any of them. `etcdutl backup` is the
//! command line, and `crates/backup/README.md` describes the format.
//!
//! A [`Store`] holds *timelines*. A [`Timeline`] is a contiguous range of revisions of one cluster.
//! It consists of *base snapshots* (bases) and *segments*, which hold consecutive revisions.
//! [`follow()`] writes them. A reader loads the [`Catalog`], turns a [`PointSpec`] into a
//! [`Target`] with [`resolve()`], and passes that to [`rebuild()`], [`export()`] or [`keys_at`].
//! [`Revisions`] reads the history, [`verify()`] checks it, [`prune()`] applies the retention
//! policy, and [`merge()`] joins small segments. Keys, values and password hashes are compressed,
//! and may be encrypted ([`Encryption`]). Only restoring and searching need the private key.
//!
//! Base snapshots and segments are immutable, and segments may overlap. Retried or delayed writes
//! are therefore harmless, and the store needs neither locks nor conditional writes.

mod base_snapshot;
mod block;
mod catalog;
mod discontinuity;
mod encryption;
mod error;
mod export;
mod follow;
mod format;
mod hash;
mod host_lookup;
mod idle;
mod keys;
mod lineage;
mod listing;
mod local_db;
mod merge;
mod name;
mod object;
mod orphans;
mod point;
mod prefix;
mod progress;
mod prune;
mod put_hash;
mod rebuild;
mod resolve;
mod revisions;
mod storage_version;
mod store;
mod time;
mod timeline;
mod verification;
mod verify;

pub use catalog::Catalog;
pub use discontinuity::Discontinuity;
pub use encryption::Encryption;
pub use error::{Error, Loss, Result};
pub use export::{ExportReport, export};
pub use follow::{Endpoint, FollowOptions, follow};
pub use format::{BaseSnapshot, Change, RestorePoint, Revision};
pub use hash::ClusterHash;
pub use keys::{KeyFilter, keys_at};
pub use merge::{MERGE_AFTER, MergeStats, merge};
pub use name::TimelineId;
pub use point::PointSpec;
pub use prefix::{Action, Counts, Difference, LaterWrites, PrefixOptions, PrefixRestore, Scope};
pub use prune::{DivergedTimeline, Pruned, Retention, prune};
pub use rebuild::{rebuild, rebuild_unchecked};
pub use resolve::{Target, resolve, unix_time_hint};
pub use revisions::Revisions;
pub use storage_version::is_newer;
pub use store::{Store, StoreOptions};
pub use time::{Nanos, describe_future, format_time, now, parse_age};
pub use timeline::Timeline;
pub use verification::VerificationKind;
pub use verify::{RestoreReport, VerifyReport, verify, verify_restore};

//! An etcd-compatible server that runs in your process, for tests and for applications.
//!
//! It serves any etcd v3 client, reads and writes etcd's files, and forms clusters with etcd.
//!
//! # In a test
//!
//! [`TestCluster`] starts members on free ports and in a temporary directory, and cleans up when it
//! is dropped. It can stop and restart them, and works in `#[tokio::test]`.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let etcd = server::TestCluster::start(1)?;
//! let client = client::Client::connect(client::Config::new(etcd.endpoints())).await?;
//! client.put("color", "blue").await?;
//! # Ok(())
//! # }
//! ```
//!
//! # In an application
//!
//! [`Config`] has etcd's settings and defaults. [`Member::start`] returns when the member serves.
//! Call [`Member::stop`] at the end: a member that is only dropped keeps running.
//!
//! ```no_run
//! let config = server::Config { data_dir: "one.etcd".into(), ..server::Config::default() };
//! let member = server::Member::start(&config)?;
//! println!("serving on {:?}", member.client_addresses());
//! println!("at revision {}", member.status().revision());
//! member.stop();
//! # Ok::<(), server::LaunchError>(())
//! ```
//!
//! | to | use |
//! |---|---|
//! | start without waiting for a quorum, or learn of a removal | [`Member::try_launch`] |
//! | set what [`Config`] has no field for | [`LaunchOptions`], [`settings::ExtraSettings`] |
//! | change settings while the member runs | [`Member::reconfigurer`] |
//! | read the leader, the term or the revision | [`Member::status`] |
//! | see the log | any `tracing` subscriber, or [`log::init`] for etcd's format |
//!
//! # What a member does to its process
//!
//! A member has its own threads and runtimes, and its own registry of metrics. It installs no
//! signal handler, panic hook or logger, and changes no resource limit.
//!
//! - **It exits the process** with status 1 if its disk fails or its data is corrupt, because it
//!   must not acknowledge writes that are not durable. It logs the cause, or prints it to standard
//!   error if errors are not logged.
//! - **It does not recover from a panic** of one of its threads. Build an application with
//!   `panic = "abort"`, or exit from a panic hook.
//! - It sizes its threads, buffers and connection limits as if it had the process to itself.

mod config;
mod error;
mod heal;
mod member;
mod monitors;
mod peers;
mod ports;
mod shared;
mod standby;
mod start;
mod storage;
mod test_cluster;
mod threads;

/// The settings that [`Config`] has no field for, and changes of settings while a member runs.
pub mod settings {
    pub use ::settings::ExtraSettings;

    pub use crate::config::reconfigure::Reconfigurer;
    #[doc(hidden)]
    pub use crate::peers::reconnect::Reconnection;
}

/// The process log: lines with zap's keys, as etcd writes them. Times are in the time zone of `TZ`,
/// or of the system.
///
/// `{"level":"info","ts":"…","caller":"server/member.rs:10","msg":"…", …}`
pub mod log {
    pub use daemon::log::{Format, LogOptions, Output, Rotation, flush, init};
}

pub use apply::{AutoCompaction, DefragRatio};
pub use cluster::Url;
pub use config::{
    AccessLogFile, Config, DEFAULT_QUOTA_BYTES, Discovery, DiscoveryLogin, DiscoveryService,
    FeatureGates, LaunchOptions, Tracing,
};
pub use error::LaunchError;
pub use heal::RestartToHeal;
pub use member::{Member, MemberStatus};
pub use shared::notices::MemberNotice;
pub use standby::RestartToTakeOver;
pub use test_cluster::TestCluster;
/// The crate with the types of [`Config::client_tls`] and [`Config::peer_security`].
pub use tls;

/// The release of etcd with which this server is compatible.
pub const ETCD_VERSION: &str = api::ETCD_VERSION;

/// [`ETCD_VERSION`] in parsed form, for comparisons.
#[doc(hidden)]
pub const VERSION: cluster::Version = cluster::Version::new(3, 7, 5);

/// The default of [`Config::git_sha`], for binaries that do not know the commit that they were
/// built from.
pub const GIT_SHA: &str = "quorate";

/// The compiler of this build, like `rust1.90.0`. It replaces the Go version in the metrics and in
/// `--version`, and has the same form, because tools parse it.
#[doc(hidden)]
pub const GO_VERSION: &str = env!("COMPILER");

/// Compiles the examples in the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/reference/embedding.md")]
struct Manual;

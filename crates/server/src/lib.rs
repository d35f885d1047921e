//! A complete member: configuration, data directory, listeners, threads and queues.
//!
//! [`Member::start`] takes a [`Config`] and starts all threads; [`Member::stop`] ends them. [`log`] is the log of the
//! process. No logic that needs unit tests belongs here: the crates below make the decisions. The tests of `rpc`,
//! `client` and `etcd` start whole members.
//!
//! ```text
//! clients <--> front_door --proposals--> consensus_thread --committed entries--> apply_thread --replies--> front_door
//!                                          |         ^                             |     |
//!                                       entries   synced                        events  rows
//!                                          v         |                             v     v
//! members <--> peers <--raft messages-->  disk_thread                   watch_thread   commit_thread
//! ```
//!
//! Each of these threads has a file of that name with a function `start`, and `member.rs` calls them all.
//!
//! ```no_run
//! let config = server::Config { data_dir: "one.etcd".into(), ..server::Config::default() };
//! let member = server::Member::start(&config)?;
//! println!("serving on {:?}", member.client_addresses());
//! member.stop();
//! # Ok::<(), server::StartError>(())
//! ```

mod access_log;
mod announce;
mod applied_index;
mod apply_thread;
mod ask_leader;
mod boot;
mod certificate_check;
mod clients;
mod commit_thread;
mod config;
mod connection_limit;
mod consensus_thread;
mod corruption;
mod defrag;
mod defrag_turns;
mod discovery;
mod disk_thread;
mod error;
mod failpoint;
#[cfg(feature = "failpoints")]
mod failpoint_disk;
mod fatal;
mod force;
mod front_door;
mod guard;
mod heal;
mod join;
mod listen;
mod member;
mod memory_lock;
mod metered_disk;
mod notices;
mod own_requests;
mod pace;
mod peer_port;
mod peer_requests;
mod peers;
mod ports;
mod process;
mod publish;
mod queues;
mod reclaim_thread;
mod resolve;
mod restore;
mod start_report;
mod threads;
mod trace_export;
mod version_monitor;
mod watch_thread;

/// Changing the settings of a running member: directly with a [`Reconfigurer`](settings::Reconfigurer), and at the request
/// of clients with [`Member::launch_with_options`].
pub mod settings {
    pub use rpc::{
        Requester, SettingChange, SettingValue, SettingsAction, SettingsAnswer, SettingsCall,
        SettingsRefusal, SettingsReply, SettingsRequest, SettingsRights,
    };

    pub use crate::config::reconfigure::Reconfigurer;
}

pub use apply::{AutoCompaction, DefragRatio};
pub use cluster::Url;
pub use config::{
    AccessLogFile, Config, DEFAULT_QUOTA_BYTES, Discovery, DiscoveryLogin, DiscoveryService,
    FeatureGates, LaunchOptions, Tracing, parse_bool,
};
pub use error::StartError;
pub use heal::RestartToHeal;
pub use member::Member;
pub use notices::MemberNotice;
#[deprecated(note = "renamed to `MemberNotice`")]
pub use notices::MemberNotice as Notice;
pub use process::{bind, log, systemd};
pub use rpc::DebugPages;
/// The crate with the types of [`Config::client_tls`] and [`Config::peer_security`].
pub use tls;
pub use transport::{TlsFiles, TlsVersion};

/// The release of etcd with which this server is compatible.
pub const ETCD_VERSION: &str = api::ETCD_VERSION;

/// [`ETCD_VERSION`] as a number to compare.
pub const VERSION: cluster::Version = cluster::Version::new(3, 7, 4);

/// The default of [`Config::git_sha`], for programs that do not know the commit that they were built from.
pub const GIT_SHA: &str = "quorate";

/// The compiler of this build, like `rust1.90.0`. It stands where etcd's metrics and `--version` have the version of
/// Go, and has the same form, because tools parse it.
pub const GO_VERSION: &str = env!("COMPILER");

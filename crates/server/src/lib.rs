//! A complete member: configuration, data directory, listeners, threads and queues.
//!
//! [`Member::start`] takes a [`Config`] and starts all threads; [`Member::stop`] shuts them down.
//! [`log`] configures logging. No logic that needs unit tests belongs here: the crates below make
//! the decisions. The tests of `rpc`, `client` and `etcd` start whole members.
//!
//! ```text
//! clients <--> client_io --proposals--> consensus --committed entries--> apply --replies--> client_io
//!                                        |     ^                         |   |
//!                                    entries  synced                 events  batches
//!                                        v     |                         v   v
//! members <--> peers <--raft messages-->  disk                       watch   commit
//! ```
//!
//! Each of these threads has a file in `threads/` with a function `start`, and `member` calls them
//! all. A module imports only those below it in this table; `cargo xtask tidy` checks that.
//!
//! | module | what it is for |
//! |---|---|
//! | `member` | starts and stops everything |
//! | `threads` | the threads, and the order in which they stop |
//! | `standby` | `--standby`: replication lag and failover; failover detection on every member |
//! | `heal` | `--self-heal`: startup recovery and periodic hash checks |
//! | `start` | discovery, joining, opening the data directory, restoring the state |
//! | `monitors` | comparisons with the other members: hashes, versions, slots to defragment |
//! | `peers` | requests to and from peers |
//! | `ports` | listeners, acceptors, and the limits on connections |
//! | `storage` | disk layers (metrics, failpoints, full disks), mlock, defragmentation |
//! | `shared` | what every thread needs: queues, state, notices, failpoints |
//! | `config` | the settings, and the options of each part that follow from them |
//! | `process` | logging, listening sockets and systemd, from the crate `daemon` |
//! | `error` | startup errors |
//!
//! ```no_run
//! let config = server::Config { data_dir: "one.etcd".into(), ..server::Config::default() };
//! let member = server::Member::start(&config)?;
//! println!("serving on {:?}", member.client_addresses());
//! member.stop();
//! # Ok::<(), server::StartError>(())
//! ```

mod config;
mod error;
mod heal;
mod member;
mod monitors;
mod peers;
mod ports;
mod process;
mod shared;
mod standby;
mod start;
mod storage;
mod threads;

/// Changing the settings of a running member: directly with a
/// [`Reconfigurer`](settings::Reconfigurer), and at the request of clients with
/// [`Member::launch_with_options`].
pub mod settings {
    pub use ::settings::ExtraSettings;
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
pub use error::{LaunchError, StartError};
pub use heal::RestartToHeal;
pub use member::Member;
pub use process::{bind, log, systemd};
pub use rpc::DebugPages;
pub use shared::notices::MemberNotice;
#[deprecated(note = "renamed to `MemberNotice`")]
pub use shared::notices::MemberNotice as Notice;
pub use standby::RestartToTakeOver;
/// The crate with the types of [`Config::client_tls`] and [`Config::peer_security`].
pub use tls;
pub use transport::{TlsFiles, TlsVersion};

/// The release of etcd with which this server is compatible.
pub const ETCD_VERSION: &str = api::ETCD_VERSION;

/// [`ETCD_VERSION`] in parsed form, for comparisons.
pub const VERSION: cluster::Version = cluster::Version::new(3, 7, 5);

/// The default of [`Config::git_sha`], for binaries that do not know the commit that they were
/// built from.
pub const GIT_SHA: &str = "quorate";

/// The compiler of this build, like `rust1.90.0`. It replaces the Go version in the metrics and in
/// `--version`, and has the same form, because tools parse it.
pub const GO_VERSION: &str = env!("COMPILER");

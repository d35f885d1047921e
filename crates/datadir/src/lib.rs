//! A member's data directory: where its files are, whether they can be used, and how a member
//! starts from them. The server, the simulator and the tools all go through this crate, so they
//! agree about any directory.
//!
//! [`survey`] reads a directory and judges it, and [`boot`] opens it for a member. Files are
//! accessed through [`platform::Disk`], and nothing here knows of running consensus.

mod ballast;
pub mod boot;
pub mod findings;
pub mod flaw;
pub mod founding;
pub mod handshake;
pub mod index_cache;
mod install;
pub mod invariants;
mod layout;
mod log_writer;
pub mod origin;
mod pairing;
pub mod received;
pub mod restore;
mod standing;
pub mod survey;

pub use ballast::{Ballast, DiskFullAction};
pub use boot::Boot;
pub use install::{InstallError, Installed, install_database};
pub use layout::{CORRUPTED_QUARANTINE, DataDir, MEMBER, SET_ASIDE_PREFIX, StateFile};
pub use log_writer::{LogStep, LogWriter, Persist};
pub use standing::Standing;

/// The permissions of the directories that etcd makes.
pub const DIR_MODE: u32 = 0o700;
/// The permissions of the files that etcd makes.
pub const FILE_MODE: u32 = 0o600;

//! The error type of the older entry points, kept for API compatibility.
//!
//! Its variants cannot change, and most hold only a message. So its advice and its exit code follow
//! from that message. The member itself and the `etcd` binary use [`LaunchError`], which has the
//! cause as a value.

use shell::MemberWords;
use std::path::PathBuf;

use super::{EXIT_PANIC, LaunchError, advice, go_error_message};

/// Why [`crate::Member::start`] failed. [`LaunchError`] distinguishes more causes, and has the same
/// messages.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory can't be used.
    #[error("cannot access data directory: {0}")]
    DataDir(String),
    /// A disk operation failed.
    #[error("{0}")]
    Disk(String),
    /// The WAL or a snapshot file can't be used.
    #[error(transparent)]
    Wal(#[from] wal::Error),
    /// The WAL has contents that no member writes, or does not belong to this member.
    #[error("{0}")]
    Log(String),
    /// The database can't be used.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// The database's contents can't be used.
    #[error("{0}")]
    Database(String),
    /// The flags about the initial cluster contradict each other.
    #[error(transparent)]
    Initial(#[from] cluster::InitialError),
    /// The WAL and the database do not match.
    #[error("log {} and database {}: {source}", wal_dir.display(), db.display())]
    Boot {
        /// The WAL directory.
        wal_dir: PathBuf,
        /// The database.
        db: PathBuf,
        /// Why they don't belong together.
        source: replica::BootError,
    },
    /// The running cluster rejects this member, or is unreachable.
    #[error("{0}")]
    Join(String),
    /// The member's data differs from that of the other members.
    #[error("{0}")]
    Corrupt(String),
    /// The listeners, TLS, authentication or threads can't be set up.
    #[error("{0}")]
    Listen(String),
    /// The data or the cluster has a version that this release does not support.
    #[error("{0}")]
    Unsupported(String),
}

impl From<LaunchError> for StartError {
    fn from(error: LaunchError) -> Self {
        let text = error.to_string();
        match error {
            LaunchError::DataDir { operation, path, source } => {
                Self::DataDir(go_error_message(operation, &path, &source))
            }
            LaunchError::Disk { .. } => Self::Disk(text),
            LaunchError::Wal(error) => Self::Wal(error),
            LaunchError::Log(_) => Self::Log(text),
            LaunchError::Backend(error) => Self::Backend(error),
            LaunchError::Database(_) => Self::Database(text),
            LaunchError::Initial(error) => Self::Initial(error),
            LaunchError::Boot { wal_dir, db, source } => Self::Boot { wal_dir, db, source },
            LaunchError::ClusterUnreachable(_)
            | LaunchError::OtherMembers(_)
            | LaunchError::AlreadyBootstrapped(_)
            | LaunchError::TooManyLearners
            | LaunchError::Join(_) => Self::Join(text),
            LaunchError::Corrupt(_) => Self::Corrupt(text),
            LaunchError::Bind { .. }
            | LaunchError::Listen(_)
            | LaunchError::Tls(_)
            | LaunchError::Login(_)
            | LaunchError::AccessLog { .. }
            | LaunchError::Resources(_) => Self::Listen(text),
            LaunchError::InvalidDowngrade(_) | LaunchError::Unsupported(_) => {
                Self::Unsupported(text)
            }
        }
    }
}

/// Substrings of the messages of [`StartError::Listen`], and the advice for them.
const LISTEN_ADVICE: [(&str, &str); 3] = [
    ("bind: address already in use", advice::ADDRESS_IN_USE),
    ("bind: cannot assign requested address", advice::ADDRESS_NOT_AVAILABLE),
    ("bind: permission denied", advice::BIND_PERMISSION_DENIED),
];

/// The advice for a message of [`StartError::Join`].
fn join_advice(text: &str, words: &MemberWords) -> Option<String> {
    let table = [
        ("error validating peerURLs", advice::membership_mismatch(words)),
        ("cannot fetch cluster info from peer urls", advice::cluster_unreachable(words)),
        ("has already been bootstrapped", advice::already_bootstrapped(words)),
        ("too many learner members", advice::TOO_MANY_LEARNERS.to_owned()),
    ];
    table.into_iter().find(|(substring, _)| text.contains(substring)).map(|(_, advice)| advice)
}

/// The prefix of the error message of [`cluster::Cluster::verify_server_version`], by which that
/// error is recognised.
const INVALID_DOWNGRADE: &str = "invalid downgrade; ";

impl StartError {
    /// The exit code of a process that could not start a member. It is 2 where etcd panics, which
    /// is when the cluster's version is higher than the server's, and 1 otherwise.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Unsupported(text) if text.starts_with(INVALID_DOWNGRADE) => EXIT_PANIC,
            _ => 1,
        }
    }

    /// What the operator can do about a common mistake; `None` for other errors.
    /// [`LaunchError::advice`] covers all of them.
    #[must_use]
    pub fn advice(&self) -> Option<String> {
        let text = self.to_string();
        let words = &MemberWords::default();
        match self {
            Self::Listen(_) => {
                let entry = LISTEN_ADVICE.iter().find(|(substring, _)| text.contains(substring));
                entry.map(|(_, advice)| (*advice).to_owned())
            }
            Self::Join(_) => join_advice(&text, words),
            Self::Initial(error) => Some(advice::initial_cluster_advice(error, words)),
            Self::DataDir(_)
            | Self::Disk(_)
            | Self::Wal(_)
            | Self::Backend(_)
            | Self::Database(_) => {
                // Go's OS error messages are lowercase, and Rust's are not.
                let is_denied = text.to_ascii_lowercase().contains(": permission denied");
                if is_denied { Some(advice::ownership_advice(words)) } else { None }
            }
            Self::Log(_) | Self::Boot { .. } | Self::Corrupt(_) | Self::Unsupported(_) => None,
        }
    }
}

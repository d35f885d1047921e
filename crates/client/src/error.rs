//! The errors of this crate.

use std::io;
use std::sync::Arc;

use api::{Code, Status};

use crate::connect_error::{ConnectError, GENERAL_ADVICE, NotConnectedReason};

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The end of the reason in an [`Error::DeadlineExceeded`] if the call may have taken effect.
/// [`Error::may_have_taken_effect`] looks for it.
const INDETERMINATE_SUFFIX: &str = "; the call may have taken effect";

/// Why a call failed. The messages are those of etcd.
///
/// After a failed write, [`Error::may_have_taken_effect`] indicates whether it can simply be
/// retried.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The server responded with one of etcd's own errors.
    #[error("{}", clientv3_message(*.0))]
    Etcd(api::Error),
    /// The call ended with another status, from the transport or from a server that isn't etcd.
    #[error("{0}")]
    Status(Status),
    /// The request was not sent, or the server said that it had not begun to process it.
    #[error("{0}")]
    NotSent(Status),
    /// The call timed out. A write may have taken effect.
    #[error("context deadline exceeded{}", after_colon(.connection.as_deref()))]
    DeadlineExceeded {
        /// Why no endpoint is connected, or how the last attempt failed. `None` if the first
        /// request was sent and got no response.
        connection: Option<String>,
    },
    /// The client has reached no endpoint within
    /// [`Config::first_connection_timeout`](crate::Config::first_connection_timeout), or
    /// [`Client::http`](crate::Client::http) could not connect. Nothing was sent.
    #[error("no endpoint can be reached: {reason}")]
    Unreachable {
        /// Why the last connection attempt failed, and what to check.
        reason: String,
    },
    /// The configuration names no endpoint.
    #[error("etcdclient: no available endpoints")]
    NoEndpoints,
    /// An endpoint is invalid, and can never be used.
    #[error("endpoint {endpoint}: {reason}")]
    Endpoint {
        /// The endpoint, as it was configured.
        endpoint: String,
        /// What is wrong with it.
        reason: String,
    },
    /// TLS can't be used with the configured files and settings. The messages are those of etcd.
    #[error("{0}")]
    Tls(String),
    /// The configuration contradicts itself.
    #[error("{0}")]
    Config(String),
    /// The cluster is older than the client accepts.
    #[error("etcdclient: old cluster version")]
    OldCluster,
    /// The history that a watch needs was compacted.
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted {
        /// The oldest revision that can be watched.
        revision: i64,
    },
    /// The server cancelled the watch, for this reason.
    #[error("etcdserver: watch canceled: {0}")]
    WatchCanceled(String),
    /// The lease was not renewed in time, and may have expired.
    #[error("etcdclient: leases keep alive halted")]
    KeepAliveHalted,
    /// No member is as up to date as the data that was read before (see
    /// [`Client::with_ordering`](crate::Client::with_ordering)).
    #[error(
        "etcdclient: no cluster members have a revision higher than the previously received revision"
    )]
    NoGreaterRevision,
    /// A file could not be read or written.
    #[error("{action}: {error}")]
    Io {
        /// The operation that failed, such as opening a file, with its path.
        action: String,
        /// The error of the operating system.
        error: Arc<io::Error>,
    },
    /// The received snapshot is incomplete or corrupted.
    #[error("{0}")]
    Snapshot(String),
    /// A request of [`Client::http`](crate::Client::http) was sent, but the response is missing,
    /// invalid or too large.
    #[error("no valid HTTP response: {0}")]
    Http(String),
    /// Another session holds the lock.
    #[error("mutex: Locked by another session")]
    Locked,
    /// The session ended before it got a lock or the leadership, or while it waited at a barrier.
    /// clientv3 has this error only for a mutex, and begins its message with `mutex: `.
    #[error("session is expired")]
    SessionExpired,
    /// The lock is not held.
    #[error("mutex: lock has already been released")]
    LockReleased,
    /// This candidate is not the leader.
    #[error("election: not leader")]
    ElectionNotLeader,
    /// The election has no leader.
    #[error("election: no leader")]
    ElectionNoLeader,
    /// The key already exists.
    #[error("key already exists")]
    KeyExists,
    /// The double barrier is already full.
    #[error("too many clients")]
    TooManyClients,
    /// Something unexpected happened, such as a response that violates the protocol.
    #[error("unexpected answer: {0}")]
    Unexpected(&'static str),
}

impl Error {
    /// Returns the gRPC code: that of the server, or the most suitable one for an error of the
    /// client.
    #[must_use]
    pub fn code(&self) -> Code {
        match self {
            Self::Etcd(error) => error.declared_code(),
            Self::Status(status) | Self::NotSent(status) => status.code,
            Self::DeadlineExceeded { .. } => Code::DeadlineExceeded,
            Self::Compacted { .. } => Code::OutOfRange,
            Self::Endpoint { .. } | Self::Config(_) | Self::Tls(_) | Self::NoEndpoints => {
                Code::InvalidArgument
            }
            Self::WatchCanceled(_)
            | Self::OldCluster
            | Self::Locked
            | Self::LockReleased
            | Self::KeyExists
            | Self::ElectionNotLeader
            | Self::TooManyClients => Code::FailedPrecondition,
            Self::SessionExpired | Self::ElectionNoLeader => Code::NotFound,
            Self::NoGreaterRevision | Self::Unreachable { .. } => Code::Unavailable,
            Self::KeepAliveHalted | Self::Io { .. } | Self::Http(_) => Code::Unknown,
            Self::Snapshot(_) => Code::DataLoss,
            Self::Unexpected(_) => Code::Internal,
        }
    }

    /// Whether this is the given error of etcd.
    #[must_use]
    pub fn is(&self, error: api::Error) -> bool {
        match self {
            Self::Etcd(actual) => *actual == error,
            Self::Compacted { .. } => error == api::Error::Compacted,
            _ => false,
        }
    }

    /// Whether a request or a response was rejected for its size or for lack of memory, so that a
    /// smaller one may succeed.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        match self {
            Self::Etcd(error) => *error == api::Error::RequestTooLarge,
            _ => self.code() == Code::ResourceExhausted,
        }
    }

    /// Whether the call may have taken effect although it failed: the request was sent, and no
    /// response says what became of it. If this is false, a write can be retried without the risk
    /// that it takes effect twice.
    ///
    /// This is also true if the database is out of space, because etcd applies the write that
    /// exceeds its quota, and then fails it. It is false if a message exceeds the size limit,
    /// although that message may be the response to an applied write.
    ///
    /// For a call that only reads, the result has no meaning.
    ///
    /// ```
    /// # async fn example(client: client::Client) -> client::Result<()> {
    /// while let Err(error) = client.put("visits", "1").await {
    ///     if error.may_have_taken_effect() {
    ///         // Read the key to find out.
    ///         return Err(error);
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn may_have_taken_effect(&self) -> bool {
        use api::Error as E;
        match self {
            Self::Etcd(error) => matches!(
                error,
                E::Canceled
                    | E::ContextCanceled
                    | E::ContextDeadlineExceeded
                    | E::DeadlineExceeded
                    | E::LeaderChanged
                    | E::NoSpace
                    | E::Stopped
                    | E::Timeout
                    | E::TimeoutDueToConnectionLost
                    | E::TimeoutDueToLeaderFail
                    | E::TimeoutLeaderTransfer
                    | E::TimeoutWaitAppliedIndex
            ),
            // These are the codes of broken connections and cancelled calls. A server that rejects
            // a request uses others.
            Self::Status(status) => matches!(
                status.code,
                Code::Canceled
                    | Code::Unknown
                    | Code::DeadlineExceeded
                    | Code::Aborted
                    | Code::Internal
                    | Code::Unavailable
                    | Code::DataLoss
            ),
            Self::DeadlineExceeded { connection } => {
                connection.as_deref().is_none_or(|reason| reason.ends_with(INDETERMINATE_SUFFIX))
            }
            Self::Unexpected(_) | Self::KeepAliveHalted | Self::Http(_) => true,
            _ => false,
        }
    }

    /// The error of a call that timed out, for this reason. `is_indeterminate` says whether the
    /// call may have taken effect.
    pub(crate) fn timed_out(reason: Option<String>, is_indeterminate: bool) -> Self {
        let suffix = if is_indeterminate { INDETERMINATE_SUFFIX } else { "" };
        Self::DeadlineExceeded { connection: reason.map(|reason| reason + suffix) }
    }

    /// The error of a call while no endpoint was ever connected. The advice is part of the field,
    /// since a `main` that returns an error prints its fields.
    pub(crate) fn unreachable(reason: &NotConnectedReason) -> Self {
        let advice = reason.failure().map_or(GENERAL_ADVICE, ConnectError::advice);
        Self::Unreachable { reason: format!("{reason}. {advice}") }
    }

    /// Converts the error of a preliminary step, such as authentication, into that of the call that
    /// needed it. That call was not sent.
    pub(crate) fn into_not_sent(self) -> Self {
        if self.may_have_taken_effect() {
            return Self::NotSent(Status::new(self.code(), self.to_string()));
        }
        self
    }

    /// Whether a retry may soon succeed, since the error does not concern the request itself.
    pub(crate) fn is_transient(&self) -> bool {
        let is_reset = matches!(self, Self::Status(status) if status.code == Code::Canceled);
        is_reset || matches!(self.code(), Code::Unavailable | Code::Internal)
    }

    /// The error of a call whose task has ended with the runtime.
    pub(crate) fn stopped() -> Self {
        Status::fixed(Code::Canceled, "the client is stopped").into()
    }

    pub(crate) fn io(action: impl Into<String>, error: io::Error) -> Self {
        Self::Io { action: action.into(), error: Arc::new(error) }
    }
}

/// Converts an error to a status; that of a member stays as it was sent.
#[must_use]
pub fn status(error: Error) -> Status {
    match error {
        Error::Etcd(error) => error.into(),
        Error::Status(status) | Error::NotSent(status) => status,
        other => Status::new(other.code(), other.to_string()),
    }
}

fn after_colon(reason: Option<&str>) -> String {
    reason.map_or_else(String::new, |reason| format!(": {reason}"))
}

/// The message that clientv3 has for an error. It does not know some of the server's errors, and
/// shows them as gRPC statuses.
fn clientv3_message(error: api::Error) -> String {
    use api::Error as E;
    match error {
        E::InvalidClientApiVersion
        | E::NoPasswordUser
        | E::NotPrimary
        | E::PermissionNotGiven
        | E::RangeStreamFilter
        | E::RangeStreamSort
        | E::TimeoutLeaderTransfer
        | E::TimeoutWaitAppliedIndex
        | E::UnknownMethod
        | E::VerifyOnly => Status::fixed(error.code(), error.message()).to_string(),
        error => error.to_string(),
    }
}

impl From<api::Error> for Error {
    fn from(error: api::Error) -> Self {
        Self::Etcd(error)
    }
}

/// Recognizes etcd's errors by their message, whatever the code is.
impl From<Status> for Error {
    fn from(status: Status) -> Self {
        match api::Error::from_message(&status.message) {
            Some(api::Error::ContextDeadlineExceeded) => {
                Self::DeadlineExceeded { connection: None }
            }
            Some(error) => Self::Etcd(error),
            None => Self::Status(status),
        }
    }
}

#[cfg(test)]
mod tests;

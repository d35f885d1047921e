//! The errors that the web UI receives.

use client::{Code as GrpcCode, EtcdError};
use hyper::StatusCode;
use serde::Serialize;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The kind of an error, by which the web UI decides what to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Code {
    Invalid,
    Token,
    Origin,
    ReadOnly,
    Denied,
    NotFound,
    Method,
    Conflict,
    Compacted,
    TooLarge,
    Busy,
    Unavailable,
}

impl Code {
    pub(crate) fn with_message(self, message: impl Into<String>) -> Error {
        Error { code: self, message: message.into() }
    }

    pub(crate) fn status(self) -> StatusCode {
        match self {
            Self::Invalid => StatusCode::BAD_REQUEST,
            Self::Token => StatusCode::UNAUTHORIZED,
            Self::Origin | Self::ReadOnly | Self::Denied => StatusCode::FORBIDDEN,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::Conflict => StatusCode::CONFLICT,
            Self::Compacted => StatusCode::GONE,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::Busy => StatusCode::TOO_MANY_REQUESTS,
            Self::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// Why a request failed, with a message for the user.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Error {
    pub(crate) code: Code,
    pub(crate) message: String,
}

impl Error {
    /// The error of a write, which says whether the write may have taken effect.
    pub(crate) fn from_write_error(error: client::Error) -> Self {
        let is_uncertain = error.may_have_taken_effect();
        let mut error = Self::from(error);
        if is_uncertain {
            error.message += " The write may have taken effect: reload the key to find out.";
        }
        error
    }

    /// Like [`Error::from_write_error`], but queries the members for the cause if the write failed
    /// for lack of space.
    pub(crate) async fn from_put_error(client: &client::Client, error: client::Error) -> Self {
        let lacks_space = error.is(EtcdError::NoSpace);
        let mut error = Self::from_write_error(error);
        if lacks_space {
            for cause in doctor::no_space_causes(client).await {
                error.message = format!("{} Cause: {cause}.", error.message);
            }
        }
        error
    }

    /// The error of a request that changes something other than keys.
    pub(crate) fn from_admin_error(error: client::Error) -> Self {
        let mut error = Self::from(error);
        if error.code == Code::Unavailable {
            error.message += " The cluster may still carry out the request.";
        }
        error
    }

    pub(crate) fn lease_not_found() -> Self {
        Code::NotFound.with_message("The lease has expired or was revoked.")
    }

    /// The error for an RPC that timed out.
    pub(crate) fn timed_out() -> Self {
        client::Error::DeadlineExceeded { connection: None }.into()
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        // The server reports why it rejected a watch only as a string.
        let is_denied_watch = matches!(&error, client::Error::WatchCanceled(reason) if reason.contains("permission denied"));
        match error.code() {
            _ if error.is(EtcdError::Compacted) => {
                Code::Compacted.with_message("The cluster has compacted this revision.")
            }
            _ if error.is(EtcdError::NoSpace) => Code::Invalid.with_message(
                "There is no space for this write. The screen Doctor says what to do.",
            ),
            _ if error.is(EtcdError::LeaseNotFound) => Self::lease_not_found(),
            _ if error.is(EtcdError::UserEmpty) => Code::Denied.with_message(
                "The cluster requires a login, which needs a quorum. If etcdctl was given no user, run it again with --user.",
            ),
            _ if is_denied_watch => Code::Denied.with_message("This user may not watch these keys."),
            GrpcCode::PermissionDenied | GrpcCode::Unauthenticated => {
                Code::Denied.with_message(format!("The cluster denies this to the user ({error})."))
            }
            code if error.is(EtcdError::RequestTooLarge)
                || (code == GrpcCode::ResourceExhausted && error.to_string().contains("larger")) =>
            {
                Code::TooLarge.with_message(format!(
                    "The message is too large ({error}). The members and etcdctl each limit it with --max-request-bytes."
                ))
            }
            GrpcCode::Unavailable | GrpcCode::DeadlineExceeded | GrpcCode::Canceled => {
                Code::Unavailable.with_message(format!(
                    "The cluster does not answer ({error}). Check that the endpoints are reachable, and that a majority of the members is running."
                ))
            }
            _ => Code::Invalid.with_message(format!("The cluster refuses the request ({error}).")),
        }
    }
}

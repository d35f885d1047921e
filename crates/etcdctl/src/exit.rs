//! Exit codes and error messages of failed commands.

use std::fmt::Display;

use client::Error;
pub(crate) use stdio::exit_code::{
    BAD_ARGUMENTS, BAD_CONNECTION, BAD_FEATURE, ERROR, GIVEN_UP, INTERRUPTED, INVALID_INPUT,
};

/// A command's failure: the exit code, and a line for standard error unless everything was printed
/// already.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Exit {
    pub(crate) code: u8,
    pub(crate) message: Option<String>,
}

impl Exit {
    pub(crate) fn new(code: u8, message: impl Display) -> Self {
        Self { code, message: Some(message.to_string()) }
    }

    /// A failure without another message.
    pub(crate) fn silent(code: u8) -> Self {
        Self { code, message: None }
    }

    pub(crate) fn arguments(message: impl Display) -> Self {
        Self::new(BAD_ARGUMENTS, message)
    }

    /// Escapes the message, which may quote a server.
    pub(crate) fn printable(self) -> Self {
        Self { message: self.message.as_deref().map(crate::printable::escape), ..self }
    }
}

/// Ends a command that prints without end, once its output is lost. `main` prints the cause.
pub(crate) fn check_output() -> Result<(), Exit> {
    if stdio::output::has_failed() { Err(Exit::silent(ERROR)) } else { Ok(()) }
}

impl From<Error> for Exit {
    fn from(error: Error) -> Self {
        Self::new(ERROR, to_etcd_error(error))
    }
}

/// Returns the error with etcd's message. For a timeout, that omits the reason, which is in the
/// log.
pub(crate) fn to_etcd_error(error: Error) -> Error {
    match error {
        Error::DeadlineExceeded { .. } => Error::DeadlineExceeded { connection: None },
        error => error,
    }
}

//! Exit codes and error messages of failed commands.

use std::io;
use std::path::Path;

use stdio::{exit_code, output};

pub(crate) type Result<T = ()> = std::result::Result<T, Failure>;

/// A command's failure. The first line of the message is etcd's where etcd has one; further lines
/// say what to do.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { code: exit_code::ERROR, message: message.into() }
    }

    pub(crate) fn arguments(message: impl Into<String>) -> Self {
        Self { code: exit_code::BAD_ARGUMENTS, message: message.into() }
    }

    /// For `map_err` on file operations.
    pub(crate) fn disk(operation: &str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| {
            Self::new(format!("{operation} {}: {}", path.display(), gotext::os_error(&error)))
        }
    }

    /// For `map_err`: prefixes the error with the operation that failed.
    pub(crate) fn context<E: Into<Self>>(operation: &str) -> impl FnOnce(E) -> Self {
        move |error| {
            let failure = error.into();
            Self { message: format!("{operation}: {}", failure.message), ..failure }
        }
    }

    pub(crate) fn with_advice(self, advice: &str) -> Self {
        Self { message: format!("{}\n{advice}", self.message), ..self }
    }

    /// Prints the message, and returns the exit code.
    pub(crate) fn report(&self) -> u8 {
        output::stderr(&format!("Error: {}\n", self.message));
        self.code
    }
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::new(error.to_string())
    }
}

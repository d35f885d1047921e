//! Exit codes and error messages of failed commands.

use std::io;
use std::path::Path;

use stdio::{exit_code, output};

pub(crate) type Result<T = ()> = std::result::Result<T, Failure>;

/// A command's failure. The message is etcd's where etcd has one; the advice says what to do.
#[derive(Debug)]
pub(crate) struct Failure {
    code: u8,
    pub(crate) message: String,
    advice: Vec<Advice>,
}

#[derive(Debug)]
enum Advice {
    Text(String),
    /// Advice whose author does not know the command line. It is formatted when it is printed.
    Commands(fn(&Words) -> String),
}

/// The quoted words that repeat the command line in suggested commands.
#[derive(Debug)]
pub(crate) struct Words {
    /// The database.
    pub(crate) file: String,
    /// The backup store, and the flags that open it.
    pub(crate) store: String,
}

impl Default for Words {
    fn default() -> Self {
        Self { file: "FILE".to_owned(), store: "STORE".to_owned() }
    }
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self::with_code(exit_code::ERROR, message)
    }

    pub(crate) fn arguments(message: impl Into<String>) -> Self {
        Self::with_code(exit_code::BAD_ARGUMENTS, message)
    }

    pub(crate) fn with_code(code: u8, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), advice: Vec::new() }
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

    /// Changes the message, and keeps the advice.
    pub(crate) fn map_message(self, change: impl FnOnce(&str) -> String) -> Self {
        Self { message: change(&self.message), ..self }
    }

    pub(crate) fn with_advice(mut self, advice: &str) -> Self {
        self.advice.push(Advice::Text(advice.to_owned()));
        self
    }

    /// Adds advice with commands that name the database or the store.
    pub(crate) fn with_commands(mut self, advice: fn(&Words) -> String) -> Self {
        self.advice.push(Advice::Commands(advice));
        self
    }

    /// Adds the message and the advice of another failure.
    pub(crate) fn followed_by(mut self, other: Self) -> Self {
        self.advice.push(Advice::Text(other.message));
        self.advice.extend(other.advice);
        self
    }

    /// Prints the message and the advice, and returns the exit code.
    pub(crate) fn report(&self, words: &Words) -> u8 {
        let mut lines = vec![self.message.clone()];
        lines.extend(self.advice.iter().map(|advice| match advice {
            Advice::Text(text) => text.clone(),
            Advice::Commands(format) => format(words),
        }));
        output::stderr(&format!("Error: {}\n", lines.join("\n")));
        self.code
    }
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::new(error.to_string())
    }
}

//! One failpoint: its terms, and what happens when a thread reaches it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::EXIT_PANIC;
use crate::names::find;
use crate::terms::{Action, Terms, Value};

/// Held while an HTTP request is served. A `panic` takes it before it terminates the process, so
/// that the client that set the failpoint still gets its response.
pub(crate) static RESPONSE_LOCK: Mutex<()> = Mutex::new(());

/// A failpoint: a named place in the code where a test can make a thread sleep, fail or end the
/// process.
#[derive(Debug)]
pub struct Point {
    name: &'static str,
    /// Whether the failpoint has terms. A failpoint that is not set costs no more than this check.
    is_set: AtomicBool,
    terms: Mutex<Option<Arc<Terms>>>,
}

/// Why a failpoint could not be set, unset or queried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetError {
    /// No failpoint has this name.
    NoSuchPoint,
    /// The failpoint has no terms.
    Disabled,
    /// The terms are not in gofail's language.
    BadTerms,
}

impl fmt::Display for SetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoSuchPoint => "failpoint: failpoint does not exist",
            Self::Disabled => "failpoint: failpoint is disabled",
            Self::BadTerms => "failpoint: could not parse terms",
        })
    }
}

impl std::error::Error for SetError {}

impl Point {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self { name, is_set: AtomicBool::new(false), terms: Mutex::new(None) }
    }

    /// The name of the failpoint, which is etcd's.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Whether [`Point::reach`] may do anything.
    #[must_use]
    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    /// Executes the terms of the failpoint: sleeps, prints, starts a debugger or terminates the
    /// process, or returns the value with which the caller must fail. Returns `None` if the
    /// failpoint is not set. While one thread sleeps here, other threads that reach the failpoint
    /// wait for it, as in gofail.
    pub fn reach(&self) -> Option<Value> {
        if !self.is_set() {
            return None;
        }
        let terms = self.terms.lock().clone()?;
        terms.evaluate(|action, value| self.perform(action, value))
    }

    /// Like [`Point::reach`], for failpoints whose value is the text of an I/O error.
    pub fn error(&self) -> std::io::Result<()> {
        match self.reach() {
            Some(Value::Text(text)) => Err(std::io::Error::other(text)),
            _ => Ok(()),
        }
    }

    #[expect(
        clippy::print_stdout,
        clippy::print_stderr,
        reason = "prints to the test's output, as gofail does"
    )]
    fn perform(&self, action: Action, value: &Value) -> Option<Value> {
        match action {
            Action::Off => None,
            Action::Return => Some(value.clone()),
            Action::Print => {
                println!("failpoint print: {}", self.name);
                None
            }
            Action::Sleep => {
                match value.duration() {
                    Some(duration) => std::thread::sleep(duration),
                    None => println!("failpoint: ignoring sleep({value}) on {}", self.name),
                }
                None
            }
            Action::Panic => {
                // Held until the process exits, so that no request is served after this.
                let _guard = RESPONSE_LOCK.lock();
                match value {
                    Value::Unit => eprintln!("panic: failpoint panic: {}", self.name),
                    value => eprintln!("panic: failpoint panic: {value}"),
                }
                std::process::exit(EXIT_PANIC);
            }
            Action::Break => {
                break_into_debugger();
                None
            }
        }
    }
}

/// Starts gdb on this process and gives it three seconds to attach, as gofail does.
fn break_into_debugger() {
    let binary = std::env::current_exe().unwrap_or_default();
    let gdb =
        std::process::Command::new("gdb").arg(binary).arg(std::process::id().to_string()).spawn();
    if gdb.is_ok() {
        std::thread::sleep(std::time::Duration::from_secs(3));
    }
}

/// Parses a list of `name=terms` pairs separated by semicolons.
pub(crate) fn parse_list(list: &str) -> Result<Vec<(String, String)>, String> {
    list.split(';')
        .filter(|pair| !pair.is_empty())
        .map(|pair| match pair.split_once('=') {
            Some((name, terms)) if !terms.contains('=') => Ok((name.to_owned(), terms.to_owned())),
            _ => Err(format!("bad failpoint {pair:?}")),
        })
        .collect()
}

/// Sets the terms of a failpoint, in place of any that it has.
pub(crate) fn set(name: &str, terms: &str) -> Result<(), SetError> {
    let point = find(name).ok_or(SetError::NoSuchPoint)?;
    let terms = Terms::parse(terms).ok_or(SetError::BadTerms)?;
    *point.terms.lock() = Some(Arc::new(terms));
    point.is_set.store(true, Ordering::Release);
    Ok(())
}

/// Removes the terms of a failpoint. A thread that is sleeping at the failpoint sleeps on.
pub(crate) fn unset(name: &str) -> Result<(), SetError> {
    let point = find(name).ok_or(SetError::NoSuchPoint)?;
    point.is_set.store(false, Ordering::Release);
    point.terms.lock().take().map(drop).ok_or(SetError::Disabled)
}

/// The state of a failpoint that is set.
pub(crate) struct Status {
    pub(crate) terms: String,
    /// How many times any of the terms was executed.
    pub(crate) executions: u64,
}

pub(crate) fn status(name: &str) -> Result<Status, SetError> {
    let point = find(name).ok_or(SetError::NoSuchPoint)?;
    let terms = point.terms.lock().clone().ok_or(SetError::Disabled)?;
    Ok(Status { terms: terms.text().to_owned(), executions: terms.count() })
}

//! The runtime of gofail: named failpoints in the server, which tests set by environment variables
//! or over HTTP.
//!
//! A [`Point`] is one failpoint, [`start`] serves the HTTP interface, and [`names`] lists all
//! failpoints. As in gofail, failpoints are statics that any thread may reach or set. Normal builds
//! do not include this crate; the feature `failpoints` of the binary adds it. etcd's robustness
//! suite uses it to drive a server.

mod http;
mod names;
mod point;
mod terms;

pub use names::names;
pub use names::points;
pub use point::{Point, SetError};
pub use terms::Value;

use std::fmt;

/// The environment variable with the failpoints to set at startup, as `name=terms` separated by
/// semicolons.
const GOFAIL_FAILPOINTS: &str = "GOFAIL_FAILPOINTS";

/// The environment variable with the address at which gofail's HTTP interface listens.
const GOFAIL_HTTP: &str = "GOFAIL_HTTP";

/// The exit code of a Go program that panicked, which is how gofail's `panic` ends a process.
const EXIT_PANIC: i32 = 2;

/// Why [`start`] failed.
#[derive(Debug)]
pub enum StartError {
    /// `GOFAIL_FAILPOINTS` is not a list of `name=terms`.
    Parse(String),
    /// The server can't listen on the address in `GOFAIL_HTTP`.
    Listen(String, std::io::Error),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Parse(reason) => write!(f, "fail to parse failpoint: {reason}"),
            Self::Listen(address, err) => write!(f, "listen tcp {address}: {err}"),
        }
    }
}

impl std::error::Error for StartError {}

/// Sets the failpoints of `GOFAIL_FAILPOINTS`, then serves gofail's HTTP interface at the address
/// of `GOFAIL_HTTP` until the process exits. `get_env` looks up an environment variable. As in
/// gofail, a failpoint with an unknown name or with invalid terms is skipped; the returned list has
/// a message for each of them.
///
/// # Errors
/// If `GOFAIL_FAILPOINTS` can't be parsed, or the server can't listen on the address. gofail
/// terminates the process in these cases.
pub fn start(get_env: impl Fn(&str) -> Option<String>) -> Result<Vec<String>, StartError> {
    let non_empty = |name| get_env(name).filter(|value| !value.is_empty());
    let mut warnings = Vec::new();
    if let Some(list) = non_empty(GOFAIL_FAILPOINTS) {
        for (name, terms) in point::parse_list(&list).map_err(StartError::Parse)? {
            if let Err(err) = point::set(&name, &terms) {
                warnings.push(format!("failed to enable \"{name}={terms}\" ({err})"));
            }
        }
    }
    if let Some(address) = non_empty(GOFAIL_HTTP) {
        http::serve(&address).map_err(|err| StartError::Listen(address, err))?;
    }
    Ok(warnings)
}

//! The commands `migrate shadow` and `migrate plan`, for migration from etcd and rollback. Upstream
//! etcdctl does not have them.
//!
//! Both first query the state of the [`members`], and compare their KV [`hashes`].

pub(super) mod hashes;
pub(super) mod members;
mod plan;
mod shadow;

use std::time::Duration;

use cobra::{Command, Flag, Kind};

use super::doctor::ALLOW_UNSAFE_RELEASE;
use crate::exit::Exit;
use crate::printer::Format;
use crate::session::{Action, Session};

pub(crate) const COMMAND: Command<Action> = Command::parent(
    "migrate <subcommand>",
    "Tests quorate in an etcd cluster, and guides a rolling migration",
    &[shadow::COMMAND, plan::COMMAND],
)
.persistent(FLAGS)
.extra();

#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    Flag::new("max-hash-bytes", Kind::Uint, "268435456", "maximum database size for the KV hash check; etcd applies no writes while hashing (0 is no limit)"),
    Flag::new("metrics-urls", Kind::List, "[]", "NAME=URL for each member that does not serve /metrics at its client URL"),
    ALLOW_UNSAFE_RELEASE,
];

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reads the global flags. Returns whether the result is printed as JSON.
fn configure(session: &mut Session) -> Result<bool, Exit> {
    session.configure(&[])?;
    Ok(session.own_format()? == Format::Json)
}

/// The value of a flag with a duration.
fn duration(session: &Session, flag: &str) -> Result<Duration, Exit> {
    let nanos = u64::try_from(session.input.nanos(flag));
    nanos
        .map(Duration::from_nanos)
        .map_err(|_| Exit::arguments(format!("--{flag} must not be negative")))
}

//! Read-only diagnostics for an etcd 3.4 to 3.7 or quorate cluster, used by `etcdctl doctor` and
//! the web UI.
//!
//! [`examine`] has two steps. `gather` queries the members and returns the cluster's state, without
//! drawing conclusions. `checks` runs the checks on that state and returns a [`Report`], without a
//! network or a clock. `docs/operate/diagnose.md` lists the checks with their thresholds.

mod bundle;
mod check;
mod checks;
mod forecast;
mod gather;
mod no_space;
mod releases;
mod report;
mod state;
mod text;
mod thresholds;
mod v2;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use bundle::{Bundle, collect_bundle};
pub use check::Check;
pub use checks::command_at;
pub use forecast::{Forecast, Size, SizeHistory};
pub use gather::certificates::common_name_at;
pub use gather::command_line::command_line;
pub use no_space::{alarm_cause, no_space_causes};
pub use releases::{Releases, observed_conditions, query_auth_condition};
pub use report::{Finding, NotChecked, Report, Severity, Verdict};
pub use state::parse_alarm;
pub use text::{comment, member_line};
pub use v2::v2_keys;

/// The checks to run, and their timeouts.
#[derive(Clone, Debug)]
pub struct Options {
    /// The checks to leave out.
    pub skip: BTreeSet<Check>,
    /// Hashes are compared only if no database has more bytes in use. To compute one, a member
    /// reads all its keys, and etcd applies no writes meanwhile.
    pub hash_bytes_max: u64,
    /// The interval between the two samples of each member, from which growth and lag are computed.
    pub observation: Duration,
    /// The sizes of the members' databases, by their IDs, if the caller has observed them for
    /// longer.
    pub size_histories: BTreeMap<u64, SizeHistory>,
    /// The request timeout. `HashKV` gets at least a minute.
    pub timeout: Duration,
    /// Whether a release of etcd that is unsafe in a mixed cluster with quorate, or unknown, is
    /// reported only as information.
    pub allow_unsafe_release: bool,
    /// What each `etcdctl` command in a remedy needs for TLS and authentication, as quoted
    /// assignments such as `ETCDCTL_CACERT=ca.crt`.
    pub variables: Vec<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            skip: BTreeSet::new(),
            hash_bytes_max: 256 << 20,
            observation: Duration::from_secs(3),
            size_histories: BTreeMap::new(),
            timeout: Duration::from_secs(5),
            allow_unsafe_release: false,
            variables: Vec::new(),
        }
    }
}

/// Examines the cluster of `client`: the members at its endpoints, and all others at the URLs that
/// they advertise. What fails becomes part of the report. This function is cancel safe.
pub async fn examine(client: &client::Client, options: &Options) -> Report {
    // Boxed, so that the future of each caller stays small.
    let state = Box::pin(gather::gather(client, options)).await;
    checks::run_checks(&state, options, jiff::Timestamp::now().as_second())
}

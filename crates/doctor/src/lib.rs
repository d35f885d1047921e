//! Examines a cluster.

mod report;

use std::time::Duration;

pub use report::{Finding, NotChecked, Report, Severity};

/// What to examine.
#[derive(Clone, Debug)]
pub struct Options {
    /// Whether to compare hashes, for which each member reads its whole database.
    pub hashes: bool,
    /// How long to watch the cluster, for rates and the forecast.
    pub observation: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { hashes: true, observation: Duration::from_secs(3) }
    }
}

/// Examines the cluster of `client`. It only reads.
pub async fn examine(client: &client::Client, _: &Options) -> Report {
    let reason = client.member_list().await.err().map(|it| it.to_string()).unwrap_or_default();
    Report { not_checked: vec![NotChecked { check: "members", reason, skipped: false }], ..Report::default() }
}

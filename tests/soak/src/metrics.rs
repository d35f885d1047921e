//! Reads the metrics of a process.

use std::io;
use std::time::Duration;

use harness::server::http_page;

/// Longer than a pause of a member.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Metrics(String);

impl Metrics {
    pub(crate) fn read(port: u16) -> io::Result<Self> {
        http_page(port, "/metrics", TIMEOUT).map(Self)
    }

    /// The value of a series, whose name includes its labels.
    pub(crate) fn get(&self, name: &str) -> Option<f64> {
        let (_, rest) = self.0.split_once(&format!("\n{name} "))?;
        rest.lines().next()?.parse().ok()
    }
}

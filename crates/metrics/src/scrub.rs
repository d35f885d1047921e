//! The metrics of the scrub.
// DIFF(etcd): etcd has no such metrics.

use prometheus::{IntCounter, IntGauge};

use crate::Metrics;

const VALID_DESCRIPTOR: &str = "a fixed description";

/// The metrics `etcd_server_scrub_*`.
#[derive(Debug)]
pub struct ScrubMetrics {
    /// 1 if the database has checksums.
    pub is_sealed: IntGauge,
    /// The pages that are known to be corrupted.
    pub damaged_pages: IntGauge,
    /// 1 if the last pass, or the one in progress, may have read a cache instead of the disk.
    pub reads_cache: IntGauge,
    /// The bytes that the scrub has read.
    pub read_bytes: IntCounter,
    /// When the last complete pass finished, in seconds since the Unix epoch.
    pub last_pass: IntGauge,
}

impl ScrubMetrics {
    /// Adds these metrics to those of a member.
    ///
    /// # Panics
    /// If it is called twice.
    #[must_use]
    pub fn new(metrics: &Metrics) -> Self {
        let gauge = |name: &str, help: &str| {
            let gauge = IntGauge::new(name, help).expect(VALID_DESCRIPTOR);
            metrics.show(vec![Box::new(gauge.clone())]);
            gauge
        };
        let help = "The total number of bytes that the scrub has read.";
        let read_bytes =
            IntCounter::new("etcd_server_scrub_read_bytes_total", help).expect(VALID_DESCRIPTOR);
        metrics.show(vec![Box::new(read_bytes.clone())]);
        Self {
            is_sealed: gauge(
                "etcd_server_scrub_db_sealed",
                "1 if the pages of the database have checksums, 0 otherwise.",
            ),
            damaged_pages: gauge(
                "etcd_server_scrub_damaged_pages",
                "The number of pages of the database that are known to be damaged.",
            ),
            reads_cache: gauge(
                "etcd_server_scrub_reads_cache",
                "1 if the scrub's last or current pass may have read a cache instead of the disk, 0 otherwise.",
            ),
            read_bytes,
            last_pass: gauge(
                "etcd_server_scrub_last_pass_timestamp_seconds",
                "When the scrub last finished reading the database; 0 before that.",
            ),
        }
    }
}

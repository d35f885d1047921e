//! The metric of the free disk space. Unlike those of auto-free, every member has it.

use metrics::Metrics;
use platform::{Disk as _, OsDisk};
use prometheus::PullingGauge;

use crate::Config;

/// Adds a gauge that is measured at each scrape, unless the file systems do not report their space.
pub(crate) fn register_metric(config: &Config, metrics: &Metrics) {
    let dirs = [config.data_dir(), config.wal_dir()];
    let measure = move || dirs.iter().filter_map(|dir| OsDisk.free_bytes(dir)).min();
    if measure().is_none() {
        return;
    }
    let gauge = PullingGauge::new(
        "etcd_server_disk_available_bytes",
        "The free space on the disk of the database, or on that of the WAL if it has less.",
        Box::new(move || measure().map_or(f64::NAN, |bytes| bytes as f64)),
    );
    metrics.show(vec![Box::new(gauge.expect("a fixed description"))]);
}

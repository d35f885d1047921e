//! The metric of lost log lines.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

use crate::family::Descriptor;

const DROPPED: Descriptor = Descriptor::counter(
    "etcd_log_dropped_lines_total",
    "The total number of log lines that a stalled or failing output has lost, summed over all outputs.",
);

/// Collects `etcd_log_dropped_lines_total` from the counter of the process's log.
#[derive(Debug)]
pub struct LogCollector {
    desc: Desc,
    dropped: Arc<AtomicU64>,
}

impl LogCollector {
    /// Describes the metric, for a registry.
    #[must_use]
    pub fn new(dropped: Arc<AtomicU64>) -> Self {
        Self { desc: DROPPED.desc(&[]).expect("a fixed description"), dropped }
    }
}

impl Collector for LogCollector {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        vec![DROPPED.value(self.dropped.load(Ordering::Relaxed) as f64)]
    }
}

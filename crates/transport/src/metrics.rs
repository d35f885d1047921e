//! The transport's metrics, under etcd's names.

use std::collections::HashMap;
use std::sync::Arc;

use prometheus::core::{Collector, MetricVec, MetricVecBuilder};
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, exponential_buckets,
};

/// How many former members keep their series in the metrics. DIFF(etcd): in etcd, all do.
pub(crate) const RECENTLY_REMOVED_MAX: usize = 8;

/// The collectors; cheap to clone. A field has the metric's name without `etcd_`, and without
/// `network_`.
///
/// Labels are the IDs of members in hexadecimal. An ID that is not a known member's is counted as
/// `unknown`, so that requests cannot exhaust memory with new labels. DIFF(etcd): etcd takes any ID
/// or address as a label.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<Collectors>);

impl std::ops::Deref for Metrics {
    type Target = Collectors;

    fn deref(&self) -> &Collectors {
        &self.0
    }
}

macro_rules! collectors {
    ($($prefix:literal { $($field:ident: $kind:ident $args:tt = $help:literal;)+ })+) => {
        /// See [`Metrics`].
        #[derive(Debug)]
        #[expect(missing_docs, reason = "each metric is documented by its help text")]
        pub struct Collectors {
            $($(pub $field: $kind,)+)+
        }

        impl Metrics {
            /// Collectors that count from zero.
            ///
            /// # Errors
            /// Never with these names.
            pub fn new() -> Result<Self, prometheus::Error> {
                Ok(Self(Arc::new(Collectors {
                    $($($field: collectors!(@make $kind $args, concat!($prefix, stringify!($field)), $help),)+)+
                })))
            }

            /// All collectors, for registration.
            #[must_use]
            pub fn collectors(&self) -> Vec<Box<dyn Collector>> {
                vec![$($(Box::new(self.$field.clone()),)+)+]
            }

            /// Removes the series of the peers with the selected IDs.
            pub(crate) fn remove_peers(&self, should_remove: &dyn Fn(u64) -> bool) {
                $($(collectors!(@remove $kind, &self.$field, should_remove);)+)+
            }
        }
    };
    (@remove Histogram, $vector:expr, $selects:expr) => {};
    (@remove $kind:ident, $vector:expr, $selects:expr) => {
        remove_series($vector, $selects)
    };
    (@make Histogram ($start:literal, $factor:literal, $count:literal), $name:expr, $help:literal) => {
        Histogram::with_opts(
            HistogramOpts::new($name, $help).buckets(exponential_buckets($start, $factor, $count)?),
        )?
    };
    (@make HistogramVec ($start:literal, $factor:literal, $count:literal; $label:literal), $name:expr, $help:literal) => {
        HistogramVec::new(
            HistogramOpts::new($name, $help).buckets(exponential_buckets($start, $factor, $count)?),
            &[$label],
        )?
    };
    (@make $kind:ident ($($label:literal),+), $name:expr, $help:literal) => {
        $kind::new(Opts::new($name, $help), &[$($label),+])?
    };
}

collectors! {
    "etcd_network_" {
        active_peers: IntGaugeVec("Local", "Remote") = "The current number of active peer connections.";
        disconnected_peers_total: IntCounterVec("Local", "Remote") = "The total number of disconnected peers.";
        peer_sent_bytes_total: IntCounterVec("To") = "The total number of bytes sent to peers.";
        peer_received_bytes_total: IntCounterVec("From") = "The total number of bytes received from peers.";
        peer_sent_failures_total: IntCounterVec("To") = "The total number of send failures from peers.";
        peer_received_failures_total: IntCounterVec("From") = "The total number of receive failures from peers.";
        snapshot_send_success: IntCounterVec("To") = "Total number of successful snapshot sends";
        snapshot_send_inflights_total: IntGaugeVec("To") = "Total number of inflight snapshot sends";
        snapshot_send_failures: IntCounterVec("To") = "Total number of snapshot send failures";
        snapshot_send_total_duration_seconds: HistogramVec(0.1, 2.0, 10; "To") =
            "Total latency distributions of v3 snapshot sends";
        snapshot_receive_success: IntCounterVec("From") = "Total number of successful snapshot receives";
        snapshot_receive_inflights_total: IntGaugeVec("From") = "Total number of inflight snapshot receives";
        snapshot_receive_failures: IntCounterVec("From") = "Total number of snapshot receive failures";
        snapshot_receive_total_duration_seconds: HistogramVec(0.1, 2.0, 10; "From") =
            "Total latency distributions of v3 snapshot receives";
        peer_round_trip_time_seconds: HistogramVec(0.0001, 2.0, 16; "To") = "Round-Trip-Time histogram between peers";
    }
    "etcd_" {
        snap_db_fsync_duration_seconds: Histogram(0.001, 2.0, 14) =
            "The latency distributions of fsyncing .snap.db file";
        snap_db_save_total_duration_seconds: Histogram(0.1, 2.0, 10) =
            "The total latency distributions of v3 snapshot save";
    }
}

fn remove_series<T: MetricVecBuilder>(vector: &MetricVec<T>, should_remove: &dyn Fn(u64) -> bool) {
    for family in vector.collect() {
        for series in family.get_metric() {
            let labels: HashMap<&str, &str> =
                series.get_label().iter().map(|label| (label.name(), label.value())).collect();
            let peer = ["Remote", "To", "From"].iter().find_map(|name| labels.get(name));
            if peer.is_some_and(|id| u64::from_str_radix(id, 16).is_ok_and(should_remove)) {
                // This fails only if the series is gone already.
                let _ = vector.remove(&labels);
            }
        }
    }
}

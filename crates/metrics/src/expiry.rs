//! The certificate expiry metric.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};
use tls::InUse;

/// Collects `etcd_tls_certificate_expiration_timestamp_seconds`. It looks at the files at every
/// scrape, so the metric follows a rotation without waiting for a handshake. A process without
/// certificates does not have the metric.
// DIFF(etcd): etcd has no such metric.
#[derive(Debug)]
pub struct ExpiryCollector {
    certificates: InUse,
    /// Has no series. It holds the description.
    template: IntGaugeVec,
}

impl ExpiryCollector {
    /// A collector for these certificates.
    #[must_use]
    pub fn new(certificates: InUse) -> Self {
        Self { certificates, template: gauges() }
    }
}

impl Collector for ExpiryCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.template.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let gauges = gauges();
        for expiry in self.certificates.expiries() {
            let file = expiry.file.to_string_lossy();
            let position = expiry.position.to_string();
            let labels = [expiry.common_name.as_str(), &file, expiry.kind, &position];
            gauges.with_label_values(&labels).set(expiry.not_after);
        }
        gauges.collect()
    }
}

fn gauges() -> IntGaugeVec {
    let options = Opts::new(
        "etcd_tls_certificate_expiration_timestamp_seconds",
        "The unix time at which a certificate in use expires.",
    );
    let labels = ["common_name", "file", "kind", "position"];
    IntGaugeVec::new(options, &labels).expect("a fixed description")
}

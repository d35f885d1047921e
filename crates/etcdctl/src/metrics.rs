//! Reads a member's metrics from `/metrics`, in the text format of Prometheus.

use std::collections::BTreeMap;

use client::Client;
use metrics::text::{self, Line};

use crate::exit::as_in_etcd;

/// Values by metric name. Those that differ only in their labels are added up.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Metrics {
    values: BTreeMap<String, f64>,
    histograms: BTreeMap<String, Vec<Bucket>>,
}

/// A histogram bucket: the number of observations up to `bound`, which is usually in seconds.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Bucket {
    bound: f64,
    count: f64,
}

impl Metrics {
    /// Requests and parses a member's page.
    ///
    /// # Errors
    /// The text to print if there is no valid response.
    pub(crate) async fn fetch(client: &Client, endpoint: &str) -> Result<Self, String> {
        // DIFF(etcd): etcd's tool ignores the user's CAs here.
        let response = client.http(endpoint, "/metrics", None).await;
        let response = response.map_err(|error| as_in_etcd(error).to_string())?;
        match response.status {
            200 => Ok(Self::parse(&String::from_utf8_lossy(&response.body))),
            status => Err(format!("HTTP status {status}")),
        }
    }

    /// Parses a page; lines of another form are skipped.
    pub(crate) fn parse(page: &str) -> Self {
        let mut metrics = Self::default();
        for line in text::lines(page) {
            let Line::Sample { series, value } = line else { continue };
            let name = series.name();
            let bound = series.label("le").and_then(|bound| bound.parse().ok());
            match (name.strip_suffix("_bucket"), bound) {
                (Some(name), Some(bound)) => metrics.add_to_bucket(name, bound, value),
                _ => *metrics.values.entry(name.to_owned()).or_default() += value,
            }
        }
        for buckets in metrics.histograms.values_mut() {
            buckets.sort_unstable_by(|a, b| a.bound.total_cmp(&b.bound));
        }
        metrics
    }

    fn add_to_bucket(&mut self, name: &str, bound: f64, count: f64) {
        let buckets = self.histograms.entry(name.to_owned()).or_default();
        match buckets.iter_mut().find(|bucket| bucket.bound == bound) {
            Some(bucket) => bucket.count += count,
            None => buckets.push(Bucket { bound, count }),
        }
    }

    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.values.get(name).copied()
    }

    /// The quantile `part` of the values observed since `before`. As in Prometheus, values are assumed to be evenly
    /// distributed within a bucket. `None` if there were no observations.
    pub(crate) fn quantile(&self, name: &str, before: Option<&Self>, part: f64) -> Option<f64> {
        let now = self.histograms.get(name)?;
        let before = before.and_then(|before| before.histograms.get(name));
        let count = |bucket: &Bucket| {
            let same = |old: &&Bucket| old.bound == bucket.bound;
            let old = before.and_then(|before| before.iter().find(same));
            // After a restart, the member counts from zero.
            let since = bucket.count - old.map_or(0.0, |old| old.count);
            if since < 0.0 { bucket.count } else { since }
        };
        let total = now.last().map(count).filter(|total| *total > 0.0)?;
        let mut low = 0.0;
        let mut below = 0.0;
        for bucket in now {
            let upto = count(bucket);
            if upto >= part * total {
                if bucket.bound.is_infinite() {
                    return Some(low);
                }
                let within = (part * total - below) / (upto - below);
                return Some(low + (bucket.bound - low) * within);
            }
            low = bucket.bound;
            below = upto;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::Metrics;

    const PAGE: &str = "# HELP a A.\n# TYPE a counter\na 3\nb{x=\"1\"} 2\nb{x=\"2\"} 1.5e3\nodd\nno number x\n\
        h_bucket{t=\"p\",le=\"0.001\"} 0\nh_bucket{t=\"p\",le=\"0.002\"} 50\nh_bucket{t=\"p\",le=\"+Inf\"} 100\n\
        h_bucket{t=\"q\",le=\"0.001\"} 0\nh_bucket{t=\"q\",le=\"0.002\"} 50\nh_bucket{t=\"q\",le=\"+Inf\"} 50\n\
        h_sum{t=\"p\"} 1\nh_count{t=\"p\"} 100\n";

    #[test]
    fn labels_are_added_up() {
        let metrics = Metrics::parse(PAGE);
        assert_eq!(metrics.value("a"), Some(3.0));
        assert_eq!(metrics.value("b"), Some(1502.0));
        assert_eq!(metrics.value("h_count"), Some(100.0));
        assert_eq!(metrics.value("odd"), None);
    }

    #[test]
    fn quantiles_are_those_of_the_interval() {
        let metrics = Metrics::parse(PAGE);
        let half = metrics.quantile("h", None, 1.0 / 3.0).expect("observed");
        assert!((half - 0.0015).abs() < 1e-9, "{half}");
        assert_eq!(metrics.quantile("h", None, 0.99), Some(0.002), "no more is known");
        assert_eq!(metrics.quantile("h", Some(&metrics), 0.5), None, "nothing since");
        let before = Metrics::parse("h_bucket{le=\"0.002\"} 100\nh_bucket{le=\"+Inf\"} 100\n");
        assert_eq!(metrics.quantile("h", Some(&before), 0.5), Some(0.002));
        let restarted = Metrics::parse("h_bucket{le=\"0.002\"} 900\nh_bucket{le=\"+Inf\"} 900\n");
        assert!(metrics.quantile("h", Some(&restarted), 0.5).is_some());
        assert_eq!(metrics.quantile("nothing", None, 0.5), None);
    }
}

//! Parses a scrape of `/metrics` for the tools. The member may run etcd or quorate.

use std::time::Duration;

use crate::text::{self, Series};

/// Series that no tool reads begin with this. They are most of a scrape, so they are not kept.
const IGNORED_PREFIX: &str = "grpc_";

/// A member's metrics at one moment. A method returns `None` if the scrape lacks the metric that it
/// needs.
#[derive(Clone, Debug, Default)]
pub struct Readings(Vec<(String, f64)>);

/// How many observations a histogram has, and how many of them are above a bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    /// The observations above the bound.
    pub above: u64,
    /// All observations.
    pub all: u64,
}

/// A bucket of a histogram: the number of observations up to `bound`, which is usually in seconds.
#[derive(Clone, Copy)]
struct Bucket {
    bound: f64,
    count: f64,
}

impl Tail {
    /// The observations that were added since `earlier`. `None` if the member has restarted in
    /// between.
    #[must_use]
    pub fn since(self, earlier: Self) -> Option<Self> {
        let above = self.above.checked_sub(earlier.above)?;
        Some(Self { above, all: self.all.checked_sub(earlier.all)? })
    }
}

impl Readings {
    /// Reads a member's response to `GET /metrics`.
    ///
    /// # Errors
    /// The text to print if the status is not 200.
    pub fn from_response(status: u16, body: &[u8]) -> Result<Self, String> {
        match status {
            200 => Ok(Self::parse(&String::from_utf8_lossy(body))),
            status => Err(format!("HTTP status {status}")),
        }
    }

    /// Parses a scrape, and skips the lines that are not samples.
    #[must_use]
    pub fn parse(scrape: &str) -> Self {
        let samples =
            text::samples(scrape).filter(|(series, _)| !series.0.starts_with(IGNORED_PREFIX));
        Self(samples.map(|(series, value)| (series.0.to_owned(), value)).collect())
    }

    /// Each series with its value, in the order of the scrape.
    pub fn samples(&self) -> impl Iterator<Item = (Series<'_>, f64)> {
        self.0.iter().map(|(series, value)| (Series(series), *value))
    }

    /// The series with this name.
    pub fn series<'a>(&'a self, name: &str) -> impl Iterator<Item = (Series<'a>, f64)> {
        self.samples().filter(move |(series, _)| series.name() == name)
    }

    /// The value of a metric without labels.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<f64> {
        self.series(name).next().map(|(_, value)| value)
    }

    /// The value of a metric without labels, rounded towards zero.
    #[must_use]
    pub fn number(&self, name: &str) -> Option<i64> {
        self.value(name).map(|value| value as i64)
    }

    /// The value of a metric without labels that cannot be negative, rounded towards zero.
    #[must_use]
    pub fn count(&self, name: &str) -> Option<u64> {
        self.value(name).map(|value| value as u64)
    }

    /// The sum of a metric's series, which differ only in their labels.
    #[must_use]
    pub fn sum(&self, name: &str) -> Option<f64> {
        self.series(name).map(|(_, value)| value).reduce(|a, b| a + b)
    }

    /// The label values of an info metric, such as the cluster version. Old series remain exported
    /// with the value 0, and are skipped.
    pub fn texts<'a>(&'a self, name: &str, label: &str) -> impl Iterator<Item = &'a str> {
        let current = self.series(name).filter(|(_, value)| *value > 0.0);
        current.filter_map(move |(series, _)| series.label(label))
    }

    /// Whether the member runs quorate, which reports etcd's version, but its own compiler in place
    /// of the Go version.
    #[must_use]
    pub fn is_quorate(&self) -> Option<bool> {
        let compiler = self.texts("etcd_server_go_version", "server_go_version").next()?;
        Some(compiler.starts_with("rust"))
    }

    /// The per-second rate of a counter, summed over its series, since `before`, which was scraped
    /// `elapsed` earlier. `None` if a restart has reset the counter.
    #[must_use]
    pub fn rate(&self, name: &str, before: &Self, elapsed: Duration) -> Option<f64> {
        let increase = self.sum(name)? - before.sum(name).unwrap_or_default();
        if increase >= 0.0 && !elapsed.is_zero() {
            Some(increase / elapsed.as_secs_f64())
        } else {
            None
        }
    }

    /// The tail of a histogram above `bound`, which must be the bound of a bucket. Only the first
    /// series that match `filter` count.
    pub fn tail(
        &self,
        name: &str,
        bound: f64,
        filter: impl Fn(Series<'_>) -> bool,
    ) -> Option<Tail> {
        let buckets = self.buckets(name, filter);
        let up_to = |bound: f64| {
            // Bounds are products, which a server may round differently.
            let has_bound = |candidate: &&Bucket| {
                candidate.bound == bound || (candidate.bound / bound - 1.0).abs() < 1e-6
            };
            buckets.iter().find(has_bound).map(|bucket| bucket.count as u64)
        };
        let all = up_to(f64::INFINITY)?;
        Some(Tail { above: all.saturating_sub(up_to(bound)?), all })
    }

    /// The given `quantile` of the values that all series of a histogram have observed since
    /// `before`. As in Prometheus, values are assumed to be evenly distributed within a bucket.
    /// `None` if there were no observations.
    #[must_use]
    pub fn quantile(&self, name: &str, before: Option<&Self>, quantile: f64) -> Option<f64> {
        let current_buckets = self.summed_buckets(name);
        let before = before.map(|before| before.summed_buckets(name)).unwrap_or_default();
        let count = |bucket: &Bucket| {
            let old = before.iter().find(|old| old.bound == bucket.bound);
            // After a restart, the member counts from zero.
            let increase = bucket.count - old.map_or(0.0, |old| old.count);
            if increase < 0.0 { bucket.count } else { increase }
        };
        let total = current_buckets.last().map(count).filter(|total| *total > 0.0)?;
        let mut lower_bound = 0.0;
        let mut count_below = 0.0;
        for bucket in &current_buckets {
            let cumulative = count(bucket);
            if cumulative >= quantile * total {
                if bucket.bound.is_infinite() {
                    return Some(lower_bound);
                }
                let fraction = (quantile * total - count_below) / (cumulative - count_below);
                return Some(lower_bound + (bucket.bound - lower_bound) * fraction);
            }
            lower_bound = bucket.bound;
            count_below = cumulative;
        }
        None
    }

    /// The buckets of a histogram whose series match `filter`, in the order of the scrape.
    fn buckets(&self, name: &str, filter: impl Fn(Series<'_>) -> bool) -> Vec<Bucket> {
        let name = format!("{name}_bucket");
        let series = self.series(&name).filter(|(series, _)| filter(*series));
        let buckets = series.filter_map(|(series, count)| {
            Some(Bucket { bound: series.label("le")?.parse().ok()?, count })
        });
        buckets.collect()
    }

    /// One bucket for each bound of a histogram, with the observations of all its series. The
    /// lowest comes first.
    fn summed_buckets(&self, name: &str) -> Vec<Bucket> {
        let mut buckets = self.buckets(name, |_| true);
        buckets.sort_by(|a, b| a.bound.total_cmp(&b.bound));
        let sum = |same: &[Bucket]| Bucket {
            bound: same[0].bound,
            count: same.iter().map(|bucket| bucket.count).sum(),
        };
        buckets.chunk_by(|a, b| a.bound == b.bound).map(sum).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCRAPE: &str = "# HELP a A.\n# TYPE a counter\na 3\nb{x=\"1\"} 2\nb{x=\"2\"} 1.5e3\nodd\nno number x\n\
        h_bucket{t=\"p\",le=\"0.001\"} 0\nh_bucket{t=\"p\",le=\"0.002\"} 50\nh_bucket{t=\"p\",le=\"+Inf\"} 100\n\
        h_bucket{t=\"q\",le=\"0.001\"} 0\nh_bucket{t=\"q\",le=\"0.002\"} 50\nh_bucket{t=\"q\",le=\"+Inf\"} 50\n\
        h_sum{t=\"p\"} 1\nh_count{t=\"p\"} 100\n";

    #[test]
    fn only_a_successful_response_is_read() {
        let read = |status, body: &[u8]| Readings::from_response(status, body);
        assert_eq!(read(200, b"\xff\na 3\n").map(|bucket| bucket.number("a")), Ok(Some(3)));
        assert_eq!(read(200, b"<html>").map(|bucket| bucket.samples().count()), Ok(0));
        assert_eq!(read(404, b"a 3\n").map(drop), Err("HTTP status 404".to_owned()));
    }

    #[test]
    fn labels_are_added_up() {
        let readings = Readings::parse(SCRAPE);
        assert_eq!(readings.sum("a"), Some(3.0));
        assert_eq!(readings.sum("b"), Some(1502.0));
        assert_eq!(readings.sum("h_count"), Some(100.0));
        assert_eq!(readings.sum("odd"), None);
    }

    #[test]
    fn numbers_may_have_an_exponent_and_are_rounded_towards_zero() {
        let readings = Readings::parse("large 1.2345678e+07\nnegative -1.5\n");
        assert_eq!(readings.count("large"), Some(12_345_678));
        assert_eq!(readings.value("negative"), Some(-1.5));
        assert_eq!(readings.number("negative"), Some(-1));
        assert_eq!(readings.count("negative"), Some(0));
        assert_eq!(readings.number("larg"), None);
    }

    #[test]
    fn earlier_texts_are_left_out() {
        let readings = Readings::parse("v{version=\"3.7\"} 0\nv{version=\"3.6\"} 1\n");
        assert_eq!(Vec::from_iter(readings.texts("v", "version")), ["3.6"]);
        assert_eq!(readings.texts("v", "other").next(), None);
    }

    #[test]
    fn the_compiler_tells_quorate_from_etcd() {
        let is_quorate = |compiler: &str| {
            let scrape = format!("etcd_server_go_version{{server_go_version=\"{compiler}\"}} 1\n");
            Readings::parse(&scrape).is_quorate()
        };
        assert_eq!(is_quorate("go1.16.3"), Some(false));
        assert_eq!(is_quorate("rust1.90.0"), Some(true));
        assert_eq!(Readings::parse(SCRAPE).is_quorate(), None);
    }

    #[test]
    fn a_rate_needs_time_to_pass_and_no_restart() {
        let now = Readings::parse(SCRAPE);
        let before = Readings::parse("a 4\nb{x=\"1\"} 2\n");
        let rate = |name, seconds| now.rate(name, &before, Duration::from_secs(seconds));
        assert_eq!(rate("b", 2), Some(750.0));
        assert_eq!(rate("h_count", 2), Some(50.0), "a new counter begins at zero");
        assert_eq!(rate("a", 2), None, "it has fallen");
        assert_eq!(rate("b", 0), None);
        assert_eq!(rate("nothing", 2), None);
    }

    #[test]
    fn a_tail_is_that_of_the_matching_series() {
        let readings = Readings::parse(SCRAPE);
        let tail = |bound, t| readings.tail("h", bound, |bucket| bucket.label("t") == Some(t));
        let later = Tail { above: 50, all: 100 };
        let earlier = Tail { above: 0, all: 50 };
        assert_eq!(tail(0.002, "p"), Some(later));
        assert_eq!(tail(0.002 + 1e-12, "q"), Some(earlier));
        assert_eq!(tail(0.003, "p"), None, "no bucket has this bound");
        assert_eq!(tail(0.002, "r"), None);
        assert_eq!(later.since(earlier), Some(Tail { above: 50, all: 50 }));
        assert_eq!(earlier.since(later), None);
    }

    #[test]
    fn quantiles_are_those_of_the_interval() {
        let readings = Readings::parse(SCRAPE);
        let half = readings.quantile("h", None, 1.0 / 3.0).expect("observed");
        assert!((half - 0.0015).abs() < 1e-9, "{half}");
        assert_eq!(readings.quantile("h", None, 0.99), Some(0.002), "no more is known");
        assert_eq!(readings.quantile("h", Some(&readings), 0.5), None, "nothing since");
        let before = Readings::parse("h_bucket{le=\"0.002\"} 100\nh_bucket{le=\"+Inf\"} 100\n");
        assert_eq!(readings.quantile("h", Some(&before), 0.5), Some(0.002));
        let restarted = Readings::parse("h_bucket{le=\"0.002\"} 900\nh_bucket{le=\"+Inf\"} 900\n");
        assert!(readings.quantile("h", Some(&restarted), 0.5).is_some());
        assert_eq!(readings.quantile("nothing", None, 0.5), None);
    }
}

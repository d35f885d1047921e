//! Records latencies, and formats them in the same text form as etcd's tool.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use hdrhistogram::Histogram;
use serde_json::json;

const HISTOGRAM_BUCKETS: usize = 10;
const BAR_WIDTH: u64 = 40;
const PERCENTILES: [f64; 8] = [10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.9];
/// Significant digits of the recorded latencies.
const SIGNIFICANT_DIGITS: u8 = 3;

/// The measurements. Times are in nanoseconds.
#[derive(Clone, Debug)]
pub(crate) struct Recorder {
    latencies: Histogram<u64>,
    /// The exact sum of the latencies; those in the histogram are rounded.
    sum: u64,
    errors: BTreeMap<String, u64>,
    /// The latencies grouped by Unix time in seconds, if requested.
    stats_by_second: Option<BTreeMap<u64, SecondStats>>,
}

#[derive(Clone, Copy, Debug)]
struct SecondStats {
    min: u64,
    max: u64,
    sum: u64,
    count: u64,
}

impl SecondStats {
    fn add(&mut self, other: Self) {
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
        self.sum = self.sum.saturating_add(other.sum);
        self.count += other.count;
    }
}

impl Recorder {
    pub(crate) fn new(per_second_stats: bool) -> Self {
        Self {
            latencies: Histogram::new(SIGNIFICANT_DIGITS).expect("three digits are possible"),
            sum: 0,
            errors: BTreeMap::new(),
            stats_by_second: per_second_stats.then(BTreeMap::new),
        }
    }

    /// Records a request that took this long and has just ended.
    pub(crate) fn add(&mut self, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX).max(1);
        // The histogram grows as needed, so this cannot fail.
        let _ = self.latencies.record(nanos);
        self.sum = self.sum.saturating_add(nanos);
        let Some(stats_by_second) = &mut self.stats_by_second else { return };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let start_second = now.saturating_sub(latency).as_secs();
        let stats = SecondStats { min: nanos, max: nanos, sum: nanos, count: 1 };
        stats_by_second.entry(start_second).and_modify(|total| total.add(stats)).or_insert(stats);
    }

    pub(crate) fn add_error(&mut self, error: &impl ToString) {
        *self.errors.entry(error.to_string()).or_default() += 1;
    }

    /// Adds measurements that were made at the same time.
    pub(crate) fn merge(&mut self, other: Self) {
        let _ = self.latencies.add(&other.latencies);
        self.sum = self.sum.saturating_add(other.sum);
        for (error, count) in other.errors {
            *self.errors.entry(error).or_default() += count;
        }
        let Some(stats_by_second) = &mut self.stats_by_second else { return };
        for (unix_second, stats) in other.stats_by_second.unwrap_or_default() {
            stats_by_second
                .entry(unix_second)
                .and_modify(|total| total.add(stats))
                .or_insert(stats);
        }
    }

    /// Number of successful requests.
    pub(crate) fn count(&self) -> u64 {
        self.latencies.len()
    }
}

/// The CPU time that this process has used.
pub(crate) fn cpu_time() -> Duration {
    use rustix::time::{ClockId, DynamicClockId, clock_gettime_dynamic};
    let used = clock_gettime_dynamic(DynamicClockId::Known(ClockId::ProcessCPUTime));
    used.ok().and_then(|used| used.try_into().ok()).unwrap_or_default()
}

/// The start of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch {
    started_at: Instant,
    cpu_time: Duration,
}

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self { started_at: Instant::now(), cpu_time: cpu_time() }
    }

    /// Ends the measurement and makes a report.
    pub(crate) fn stop(self, recorder: Recorder) -> Report {
        let cpu = cpu_time().saturating_sub(self.cpu_time);
        Report { recorder, elapsed: self.started_at.elapsed(), cpu_time: cpu, ops_per_request: 1.0 }
    }
}

/// The measurements and their total duration.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    recorder: Recorder,
    elapsed: Duration,
    /// The CPU time of this process.
    cpu_time: Duration,
    /// Number of operations per request.
    ops_per_request: f64,
}

/// The precision of printed numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precision {
    /// Four decimal places.
    Short,
    /// All digits.
    Full,
}

impl Precision {
    fn format_number(self, number: f64) -> String {
        match self {
            Self::Short => format!("{number:.4}"),
            // Like Go's `%g`.
            Self::Full if number != 0.0 && number.abs() < 1e-4 => {
                let text = format!("{number:e}");
                let (digits, exponent) = text.split_once("e-").unwrap_or((&text, "0"));
                format!("{digits}e-{exponent:0>2}")
            }
            Self::Full => number.to_string(),
        }
    }
}

fn seconds(nanos: f64) -> f64 {
    nanos / 1e9
}

impl Report {
    /// Sets the number of operations per request.
    pub(crate) fn weighted(mut self, ops_per_request: f64) -> Self {
        self.ops_per_request = ops_per_request;
        self
    }

    /// Number of successful requests.
    pub(crate) fn success_count(&self) -> u64 {
        self.recorder.count()
    }

    fn rate(&self) -> f64 {
        self.recorder.count() as f64 * self.ops_per_request / self.elapsed.as_secs_f64().max(1e-9)
    }

    fn mean(&self) -> f64 {
        self.recorder.sum as f64 / self.recorder.count().max(1) as f64
    }

    fn cpu_per_request(&self) -> f64 {
        self.cpu_time.as_secs_f64() * 1e6 / self.recorder.count().max(1) as f64
    }

    /// The report in the same text form as etcd's tool, followed by the CPU time of this process.
    pub(crate) fn text(&self, precision: Precision) -> String {
        let mut text = String::new();
        let latencies = &self.recorder.latencies;
        if self.recorder.count() > 0 {
            let secs = |nanos: f64| format!("{} secs", precision.format_number(seconds(nanos)));
            let _ = writeln!(text, "\nSummary:");
            let _ = writeln!(text, "  Total:\t{}.", secs(self.elapsed.as_nanos() as f64));
            let _ = writeln!(text, "  Slowest:\t{}.", secs(latencies.max() as f64));
            let _ = writeln!(text, "  Fastest:\t{}.", secs(latencies.min() as f64));
            let _ = writeln!(text, "  Average:\t{}.", secs(self.mean()));
            let _ = writeln!(text, "  Stddev:\t{}.", secs(latencies.stdev()));
            let _ = writeln!(text, "  Requests/sec:\t{}", precision.format_number(self.rate()));
            self.write_histogram(precision, &mut text);
            let _ = writeln!(text, "\nLatency distribution:");
            for percentile in PERCENTILES {
                let time = latencies.value_at_percentile(percentile) as f64;
                let _ = writeln!(text, "  {percentile}% in {}.", secs(time));
            }
            let cpu_micros = self.cpu_per_request();
            let _ = writeln!(
                text,
                "\nThis tool's own CPU:\t{}, {cpu_micros:.1} us a request.",
                secs(self.cpu_time.as_nanos() as f64)
            );
            self.write_per_second_stats(&mut text);
        }
        if !self.recorder.errors.is_empty() {
            let _ = writeln!(text, "\nError distribution:");
            for (error, count) in &self.recorder.errors {
                let _ = writeln!(text, "  [{count}]\t{error}");
            }
        }
        text
    }

    fn write_histogram(&self, precision: Precision, text: &mut String) {
        let latencies = &self.recorder.latencies;
        let min = latencies.min();
        let max = latencies.max();
        let mut previous_cumulative = 0;
        let buckets: Vec<(u64, u64)> = (0..=HISTOGRAM_BUCKETS)
            .map(|n| {
                let bound = if n == HISTOGRAM_BUCKETS {
                    max
                } else {
                    min + (max - min) * n as u64 / HISTOGRAM_BUCKETS as u64
                };
                let cumulative = latencies.count_between(0, bound);
                let count = cumulative - previous_cumulative;
                previous_cumulative = cumulative;
                (bound, count)
            })
            .collect();
        let max_count = buckets.iter().map(|(_, count)| *count).max().unwrap_or(0).max(1);
        let _ = writeln!(text, "\nResponse time histogram:");
        for (bound, count) in buckets {
            let bar = "∎".repeat((count * BAR_WIDTH / max_count) as usize);
            let _ = writeln!(
                text,
                "  {} [{count}]\t|{bar}",
                precision.format_number(seconds(bound as f64))
            );
        }
    }

    /// Appends a line for each second, including those in which no request began.
    fn write_per_second_stats(&self, text: &mut String) {
        let Some(stats_by_second) = &self.recorder.stats_by_second else { return };
        let (Some(first), Some(last)) =
            (stats_by_second.keys().next(), stats_by_second.keys().last())
        else {
            return;
        };
        let _ = writeln!(text, "\nSample in one second (unix latency throughput):");
        let _ = writeln!(
            text,
            "UNIX-SECOND,MIN-LATENCY-MS,AVG-LATENCY-MS,MAX-LATENCY-MS,AVG-THROUGHPUT"
        );
        let format_number = |nanos: u64| gotext::std_duration(Duration::from_nanos(nanos));
        for unix_second in *first..=*last {
            let empty = SecondStats { min: 0, max: 0, sum: 0, count: 0 };
            let SecondStats { min, max, sum, count } =
                stats_by_second.get(&unix_second).copied().unwrap_or(empty);
            let mean = sum / count.max(1);
            let _ = writeln!(
                text,
                "{unix_second},{},{},{},{count}",
                format_number(min),
                format_number(mean),
                format_number(max)
            );
        }
    }

    /// The report as JSON, with times in seconds.
    pub(crate) fn json(&self, operation: &str) -> serde_json::Value {
        let latencies = &self.recorder.latencies;
        let percentiles: serde_json::Map<String, serde_json::Value> = PERCENTILES
            .iter()
            .map(|percentile| {
                let time = seconds(latencies.value_at_percentile(*percentile) as f64);
                (format!("p{percentile}"), json!(time))
            })
            .collect();
        json!({
            "operation": operation,
            "requests": self.recorder.count(),
            "errors": self.recorder.errors,
            "total": self.elapsed.as_secs_f64(),
            "requests_per_second": self.rate(),
            "latency": {
                "fastest": seconds(latencies.min() as f64),
                "slowest": seconds(latencies.max() as f64),
                "average": seconds(self.mean()),
                "stddev": seconds(latencies.stdev()),
                "percentiles": percentiles,
            },
            "own_cpu": self.cpu_time.as_secs_f64(),
            "own_cpu_per_request": self.cpu_per_request() / 1e6,
        })
    }

    /// The report in the format of Kubernetes' performance dashboard: three percentiles in
    /// milliseconds.
    pub(crate) fn perfdash(&self, operation: &str) -> serde_json::Value {
        let millis = |percentile| {
            let nanos = self.recorder.latencies.value_at_percentile(percentile) as f64;
            (nanos / 1e6 * 1e4).round() / 1e4
        };
        json!({
            "version": "v1",
            "dataItems": [{
                "data": { "Perc50": millis(50.0), "Perc90": millis(90.0), "Perc99": millis(99.0) },
                "labels": { "Operation": operation.to_uppercase() },
                "unit": "ms",
            }],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        let mut recorder = Recorder::new(false);
        let mut other = Recorder::new(false);
        (1..=50).for_each(|ms| recorder.add(Duration::from_millis(ms)));
        (51..=100).for_each(|ms| other.add(Duration::from_millis(ms)));
        other.add_error(&"etcdserver: too many requests");
        recorder.add_error(&"etcdserver: too many requests");
        recorder.merge(other);
        let total = Duration::from_secs(2);
        let cpu = Duration::from_millis(1);
        Report { recorder, elapsed: total, cpu_time: cpu, ops_per_request: 1.0 }
    }

    #[test]
    fn text_report_matches_etcd_benchmark() {
        let text = report().text(Precision::Short);
        let expected = "
Summary:
  Total:\t2.0000 secs.
  Slowest:\t0.1000 secs.
  Fastest:\t0.0010 secs.
  Average:\t0.0505 secs.
  Stddev:\t0.0289 secs.
  Requests/sec:\t50.0000

Response time histogram:
  0.0010 [1]\t|∎∎∎∎
  0.0109 [9]\t|∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎
  0.0208 [10]\t|∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎∎
";
        assert!(text.starts_with(expected), "{text}");
        assert!(text.contains("  50% in 0.0500 secs.\n"), "{text}");
        assert!(text.contains("  99.9% in 0.1000 secs.\n"), "{text}");
        assert!(text.contains("own CPU:\t0.0010 secs, 10.0 us a request.\n"), "{text}");
        assert!(text.ends_with("\n  [2]\tetcdserver: too many requests\n"), "{text}");
    }

    #[test]
    fn full_precision_matches_go_formatting() {
        for (number, text) in [(0.5, "0.5"), (0.0, "0"), (0.000_05, "5e-05"), (1234.5, "1234.5")] {
            assert_eq!(Precision::Full.format_number(number), text);
        }
    }

    #[test]
    fn machine_readable_reports() {
        let json = report().weighted(3.0).json("put");
        assert_eq!(json["requests"], 100);
        assert_eq!(json["requests_per_second"], 150.0);
        assert_eq!(json["latency"]["average"], 0.0505);
        assert_eq!(json["errors"]["etcdserver: too many requests"], 2);
        let dash = report().perfdash("put");
        assert_eq!(dash["dataItems"][0]["labels"]["Operation"], "PUT");
        let median = dash["dataItems"][0]["data"]["Perc50"].as_f64().expect("a number");
        assert!((median - 50.0).abs() < 0.1, "{median}");
    }

    #[test]
    fn a_line_for_each_second() {
        let mut recorder = Recorder::new(true);
        recorder.add(Duration::from_millis(10));
        recorder.add(Duration::from_millis(3010));
        let text = Stopwatch::start().stop(recorder).text(Precision::Short);
        let (_, csv) = text.split_once("AVG-THROUGHPUT\n").expect("samples");
        // The last second may or may not have ended in the meantime.
        assert!((4..=5).contains(&csv.lines().count()), "{csv}");
        assert!(csv.contains(",3.01s,3.01s,3.01s,1\n"), "{csv}");
        assert!(csv.contains(",0s,0s,0s,0\n"), "{csv}");
    }
}

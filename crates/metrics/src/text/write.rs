//! Encodes metrics as Go's library does. Dashboards and recording rules select buckets by the text
//! of their label, `le="1e+06"` or `le="0.1"`, so numbers must have Go's formatting.

use std::fmt::{self, Display, Write as _};

use prometheus::proto::{LabelPair, Metric, MetricFamily, MetricType};

/// Encodes the families in the given order, each with its help text and type.
#[must_use]
pub fn encode(families: &[MetricFamily]) -> String {
    let mut text = String::with_capacity(256 << 10);
    for family in families {
        let name = family.name();
        let kind = family.get_field_type();
        let _ = writeln!(text, "# HELP {name} {}", Escaped::help(family.help()));
        let _ = writeln!(text, "# TYPE {name} {}", type_name(kind));
        for metric in family.get_metric() {
            write_samples(&mut text, name, kind, metric);
        }
    }
    text
}

fn type_name(kind: MetricType) -> &'static str {
    match kind {
        MetricType::COUNTER => "counter",
        MetricType::GAUGE => "gauge",
        MetricType::HISTOGRAM => "histogram",
        MetricType::SUMMARY => "summary",
        MetricType::UNTYPED => "untyped",
    }
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus counts in floating point")]
fn write_samples(text: &mut String, name: &str, kind: MetricType, metric: &Metric) {
    let labels = metric.get_label();
    let mut sample = |suffix: &str, extra_label: Option<(&str, f64)>, value: f64| {
        let _ = write!(text, "{name}{suffix}");
        write_labels(text, labels, extra_label);
        let _ = writeln!(text, " {}", GoFloat(value));
    };
    match kind {
        MetricType::COUNTER => sample("", None, metric.get_counter().get_value()),
        MetricType::GAUGE | MetricType::UNTYPED => {
            sample("", None, metric.get_gauge().get_value());
        }
        MetricType::HISTOGRAM => {
            let histogram = metric.get_histogram();
            let count = histogram.get_sample_count() as f64;
            for bucket in histogram.get_bucket() {
                let bound = bucket.upper_bound();
                if bound.is_finite() {
                    sample("_bucket", Some(("le", bound)), bucket.cumulative_count() as f64);
                }
            }
            sample("_bucket", Some(("le", f64::INFINITY)), count);
            sample("_sum", None, histogram.get_sample_sum());
            sample("_count", None, count);
        }
        MetricType::SUMMARY => {
            let summary = metric.get_summary();
            for quantile in summary.get_quantile() {
                sample("", Some(("quantile", quantile.quantile())), quantile.value());
            }
            sample("_sum", None, summary.sample_sum());
            sample("_count", None, summary.sample_count() as f64);
        }
    }
}

fn write_labels(text: &mut String, labels: &[LabelPair], extra_label: Option<(&str, f64)>) {
    let mut separator = '{';
    for label in labels {
        let _ = write!(text, "{separator}{}=\"{}\"", label.name(), Escaped::label(label.value()));
        separator = ',';
    }
    if let Some((name, value)) = extra_label {
        let _ = write!(text, "{separator}{name}=\"{}\"", GoFloat(value));
        separator = ',';
    }
    if separator == ',' {
        text.push('}');
    }
}

/// A string whose special characters are backslash-escaped.
struct Escaped<'a> {
    text: &'a str,
    special: &'static [char],
}

impl<'a> Escaped<'a> {
    fn help(text: &'a str) -> Self {
        Self { text, special: &['\\', '\n'] }
    }

    fn label(text: &'a str) -> Self {
        Self { text, special: &['\\', '\n', '"'] }
    }
}

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.text;
        while let Some(at) = rest.find(self.special) {
            f.write_str(&rest[..at])?;
            f.write_str(match rest.as_bytes()[at] {
                b'\n' => "\\n",
                b'"' => "\\\"",
                _ => "\\\\",
            })?;
            rest = &rest[at + 1..];
        }
        f.write_str(rest)
    }
}

/// A number as Go's `strconv` formats it with `'g'` and the shortest precision: with an exponent of
/// two digits or more below 0.0001 and from a million on.
struct GoFloat(f64);

impl Display for GoFloat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(value) = *self;
        let size = value.abs();
        if value.is_nan() {
            f.write_str("NaN")
        } else if value.is_infinite() {
            f.write_str(if value > 0.0 { "+Inf" } else { "-Inf" })
        } else if size == 0.0 || (1e-4..1e6).contains(&size) {
            write!(f, "{value}")
        } else {
            let scientific = format!("{value:e}");
            let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
            let (sign, exponent) = match exponent.strip_prefix('-') {
                Some(exponent) => ('-', exponent),
                None => ('+', exponent),
            };
            write!(f, "{digits}e{sign}{exponent:0>2}")
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus::core::Collector as _;
    use prometheus::{Histogram, HistogramOpts, IntCounterVec, Opts};

    use super::*;

    #[test]
    fn numbers_are_written_as_go_writes_them() {
        for (value, expected) in [
            (0.0, "0"),
            (1.0, "1"),
            (-0.5, "-0.5"),
            (0.001, "0.001"),
            (0.0001, "0.0001"),
            (0.00001, "1e-05"),
            (0.000_123, "0.000123"),
            (819.2, "819.2"),
            (123_456.75, "123456.75"),
            (999_999.0, "999999"),
            (1_000_000.0, "1e+06"),
            (1_048_576.5, "1.0485765e+06"),
            (8_388_608.0, "8.388608e+06"),
            (2_147_483_648.0, "2.147483648e+09"),
            (1e100, "1e+100"),
            (5e-324, "5e-324"),
            (f64::MAX, "1.7976931348623157e+308"),
            (f64::INFINITY, "+Inf"),
            (f64::NEG_INFINITY, "-Inf"),
            (f64::NAN, "NaN"),
        ] {
            assert_eq!(GoFloat(value).to_string(), expected);
        }
    }

    #[test]
    fn families_are_written_as_go_writes_them() {
        let options = HistogramOpts::new("took", "How \"long\",\nor C:\\.").buckets(vec![0.5, 2e6]);
        let took = Histogram::with_opts(options).expect("a histogram");
        took.observe(1.5);
        let calls = IntCounterVec::new(Opts::new("calls", "Calls."), &["who"]).expect("counters");
        calls.with_label_values(&["a\"b\\c\nd"]).inc_by(3_000_000);
        let mut families = took.collect();
        families.extend(calls.collect());
        let expected = r#"# HELP took How "long",\nor C:\\.
# TYPE took histogram
took_bucket{le="0.5"} 0
took_bucket{le="2e+06"} 1
took_bucket{le="+Inf"} 1
took_sum 1.5
took_count 1
# HELP calls Calls.
# TYPE calls counter
calls{who="a\"b\\c\nd"} 3e+06
"#;
        assert_eq!(encode(&families), expected);
    }
}

//! The series of a member's page `/metrics`.

use metrics::text::{self, Series};

/// Series that no check reads begin with this. They are most of a page.
const UNUSED: &str = "grpc_";

/// Each series with its value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics(Vec<(String, f64)>);

/// How many observations a histogram has, and how many of them are above a bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tail {
    pub(crate) above: u64,
    pub(crate) all: u64,
}

impl Tail {
    /// The observations that were added since `earlier`. `None` if the member has restarted in between.
    pub(crate) fn since(self, earlier: Self) -> Option<Self> {
        let above = self.above.checked_sub(earlier.above)?;
        Some(Self { above, all: self.all.checked_sub(earlier.all)? })
    }
}

impl Metrics {
    pub(crate) fn parse(page: &str) -> Self {
        let samples = text::samples(page).filter(|(series, _)| !series.0.starts_with(UNUSED));
        Self(samples.map(|(series, value)| (series.0.to_owned(), value)).collect())
    }

    pub(crate) fn samples(&self) -> impl Iterator<Item = (Series<'_>, f64)> {
        self.0.iter().map(|(series, value)| (Series(series), *value))
    }

    /// The series with this name.
    pub(crate) fn series<'a>(&'a self, name: &str) -> impl Iterator<Item = (Series<'a>, f64)> {
        self.samples().filter(move |(series, _)| series.name() == name)
    }

    /// The value of a metric without labels, rounded towards zero.
    pub(crate) fn number(&self, name: &str) -> Option<i64> {
        self.series(name).next().map(|(_, value)| value as i64)
    }

    /// The label of the series that is set, for a metric that reports a text in this way.
    pub(crate) fn text(&self, name: &str, label: &str) -> Option<&str> {
        self.series(name).find(|(_, value)| *value > 0.0)?.0.label(label)
    }

    /// The tail of a histogram above `bound`, which must be the bound of a bucket. Only series that are `wanted` count.
    pub(crate) fn tail(
        &self,
        name: &str,
        bound: f64,
        wanted: impl Fn(Series<'_>) -> bool,
    ) -> Option<Tail> {
        let buckets = format!("{name}_bucket");
        let up_to = |bound: f64| {
            let has_bound = |series: Series<'_>| {
                let own = series.label("le").and_then(|text| text.parse::<f64>().ok());
                // Bounds are products, which a server may round differently.
                own.is_some_and(|own| own == bound || (own / bound - 1.0).abs() < 1e-6)
            };
            let mut series = self.series(&buckets);
            series.find(|(series, _)| has_bound(*series) && wanted(*series)).map(|it| it.1 as u64)
        };
        let all = up_to(f64::INFINITY)?;
        Some(Tail { above: all.saturating_sub(up_to(bound)?), all })
    }
}

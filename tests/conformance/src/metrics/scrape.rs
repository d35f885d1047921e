//! Parses Prometheus' text format, and finds what has changed between two scrapes.

use std::collections::{BTreeMap, BTreeSet};

/// The description of a metric, from its `HELP` and `TYPE` lines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Metadata {
    pub(super) help: String,
    pub(super) kind: String,
}

/// One scrape of a member's metrics endpoint.
#[derive(Clone, Debug, Default)]
pub(super) struct Scrape {
    pub(super) families: BTreeMap<String, Metadata>,
    /// The values, by name and labels as they are written.
    pub(super) samples: BTreeMap<String, f64>,
}

impl Scrape {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut scrape = Self::default();
        for line in text.lines() {
            let unreadable = || format!("unreadable line of metrics: {line}");
            if let Some(rest) = line.strip_prefix("# HELP ") {
                let (name, help) = rest.split_once(' ').ok_or_else(unreadable)?;
                scrape.families.entry(name.to_owned()).or_default().help = help.to_owned();
            } else if let Some(rest) = line.strip_prefix("# TYPE ") {
                let (name, kind) = rest.split_once(' ').ok_or_else(unreadable)?;
                scrape.families.entry(name.to_owned()).or_default().kind = kind.to_owned();
            } else {
                let (sample, value) = line.rsplit_once(' ').ok_or_else(unreadable)?;
                let value = value.parse().map_err(|_| unreadable())?;
                scrape.samples.insert(sample.to_owned(), value);
            }
        }
        Ok(scrape)
    }

    /// The samples whose values differ from those in `before`, and new ones with labels. A sample
    /// without labels that was not there counts as 0 before.
    pub(super) fn changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a str> {
        self.samples.iter().filter_map(|(sample, value)| {
            let last = before.samples.get(sample);
            let is_new = last.is_none() && sample.contains('{') && !is_bucket(sample);
            let has_changed = last.copied().unwrap_or_default().total_cmp(value).is_ne();
            (is_new || has_changed).then_some(sample.as_str())
        })
    }
}

fn is_bucket(sample: &str) -> bool {
    sample.contains("_bucket{")
}

/// The series to which samples belong. Parts of a histogram are one series, and IDs of members are
/// replaced by `member`, because the leader differs between runs.
pub(super) fn series<'a>(
    samples: impl IntoIterator<Item = &'a str>,
    ids: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for sample in samples.into_iter().filter(|sample| !is_bucket(sample)) {
        let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
        let name =
            name.strip_suffix("_sum").or_else(|| name.strip_suffix("_count")).unwrap_or(name);
        let mut labels = labels.trim_end_matches('}').to_owned();
        for id in ids {
            labels = labels.replace(&format!("\"{id}\""), "\"member\"");
        }
        all.insert(if labels.is_empty() { name.to_owned() } else { format!("{name}{{{labels}}}") });
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_told_by_series() {
        let parse = |text| Scrape::parse(text).expect("metrics");
        let before =
            parse("# HELP a How \"many\"\n# TYPE a counter\na 1\nb_sum 0\nc{to=\"1f\"} 2\n");
        assert_eq!(before.families["a"].help, "How \"many\"");
        assert_eq!(before.families["a"].kind, "counter");
        let after = parse(
            "a 1\nb_bucket{le=\"1\"} 1\nb_sum 0.5\nb_count 1\nc{to=\"1f\"} 2\nc{to=\"2f\"} 0\nd 0\n",
        );
        let ids = BTreeSet::from(["2f".to_owned()]);
        let changed = series(after.changed_since(&before), &ids);
        assert_eq!(changed, BTreeSet::from(["b".to_owned(), "c{to=\"member\"}".to_owned()]));
        assert!(Scrape::parse("a b c").is_err());
    }
}

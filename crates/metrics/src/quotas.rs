//! The metrics `etcd_server_prefix_quota_*`. A member writes them, and `etcdctl usage`, the doctor
//! and the web UI read them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use prometheus::core::Collector;
use prometheus::{CounterVec, GaugeVec, Opts};
use serde::Serialize;

use crate::text::Series;

const NAMESPACE: &str = "etcd_server_prefix_quota_";
/// The byte budget of per-prefix series in a scrape. Tenants choose the prefix names, and our tools
/// read responses of up to 16 MiB.
const SCRAPE_BYTES_MAX: usize = 8 << 20;
/// The maximum length of a line in bytes, excluding the key prefix.
const LINE_BYTES: usize = 90;
/// A prefix with a longer label gets only the budget that the others leave.
const SHORT_LABEL_BYTES_MAX: usize = 256;

/// The quotas of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Quotas {
    /// The same on members with the same rules.
    pub rules_checksum: u32,
    /// Whether the prefix scan is still in progress, so usage may be under-reported.
    pub counting: bool,
    /// [`Quotas::read`] puts the fullest first.
    pub prefixes: Vec<PrefixQuota>,
}

/// The usage and limits of one prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PrefixQuota {
    /// The prefix as it is written in a rule.
    pub prefix: String,
    /// The bytes of current keys and values.
    pub bytes: Amount,
    /// The number of current keys.
    pub keys: Amount,
    /// The bytes put in the current period.
    pub written: Amount,
    /// False for a report-only quota.
    pub enforced: bool,
    /// The requests that the member has rejected.
    pub refused: u64,
}

/// A usage value and its limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Amount {
    /// The current usage.
    pub used: u64,
    /// Its limit, if it has one.
    pub limit: Option<u64>,
}

impl PrefixQuota {
    /// The bytes with which its keys begin.
    #[must_use]
    pub fn prefix_bytes(&self) -> Vec<u8> {
        api::range::parse_prefix(self.prefix.trim_end_matches('*')).unwrap_or_default()
    }

    /// Each figure with its name in a rule.
    #[must_use]
    pub fn amounts(&self) -> [(&'static str, Amount); 3] {
        [("bytes", self.bytes), ("keys", self.keys), ("written", self.written)]
    }

    /// The highest share of a limit that is used, in percent and rounded down.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let percent =
            |(_, usage): (_, Amount)| usage.used.saturating_mul(100).checked_div(usage.limit?);
        self.amounts().into_iter().filter_map(percent).max().unwrap_or(0)
    }

    fn label_bytes(&self) -> usize {
        self.prefix.len() + self.prefix.matches('\\').count()
    }

    /// An upper bound on the size of its series in a scrape.
    fn scrape_bytes(&self) -> usize {
        let limits = self.amounts().iter().filter(|(_, usage)| usage.limit.is_some()).count();
        (5 + limits) * (LINE_BYTES + self.label_bytes())
    }

    /// The parent prefix.
    fn parent(&self) -> &str {
        let path = self.prefix.strip_suffix('/').unwrap_or(&self.prefix);
        path.rsplit_once('/').map_or("", |(parent, _)| parent)
    }

    fn set_sample(&mut self, name: &str, resource: Option<&str>, value: u64) {
        let usage = match resource {
            Some("bytes") => Some(&mut self.bytes),
            Some("keys") => Some(&mut self.keys),
            Some("written") => Some(&mut self.written),
            _ => None,
        };
        match (name, usage) {
            ("used", Some(usage)) => usage.used = value,
            ("limit", Some(usage)) => usage.limit = Some(value),
            ("enforced", _) => self.enforced = value > 0,
            ("refused_total", _) => self.refused = value,
            _ => {}
        }
    }
}

impl Quotas {
    /// The prefixes that fit in a scrape. They are chosen round robin across parents, fullest
    /// first, so that one rule's children do not displace another's.
    fn exported(&self) -> Vec<&PrefixQuota> {
        let mut quotas: Vec<_> = self.prefixes.iter().collect();
        quotas.sort_by_cached_key(|quota| Reverse(quota.percent()));
        let mut counts_by_parent: BTreeMap<&str, usize> = BTreeMap::new();
        let mut ranked = Vec::new();
        for quota in quotas {
            let rank_in_parent = counts_by_parent.entry(quota.parent()).or_default();
            *rank_in_parent += 1;
            ranked.push(((quota.label_bytes() > SHORT_LABEL_BYTES_MAX, *rank_in_parent), quota));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        let mut bytes = 0;
        let fits = |quota: &&PrefixQuota| {
            bytes += quota.scrape_bytes();
            bytes <= SCRAPE_BYTES_MAX
        };
        ranked.into_iter().map(|(_, quota)| quota).take_while(fits).collect()
    }

    /// The metrics with these values.
    #[must_use]
    pub fn collectors(&self) -> Vec<Box<dyn Collector>> {
        const VALID_DESCRIPTOR: &str = "a fixed description";
        let options = |name: &str, help: &str| Opts::new(format!("{NAMESPACE}{name}"), help);
        let gauge = |name, help, labels: &[&str]| {
            GaugeVec::new(options(name, help), labels).expect(VALID_DESCRIPTOR)
        };
        let labels = ["prefix", "resource"];
        let used = gauge("used", "The bytes, keys or written bytes of a prefix.", &labels);
        let limit = gauge("limit", "The limit of a prefix.", &labels);
        let enforced = gauge("enforced", "0 if the limits only report.", &["prefix"]);
        let help = "The total number of requests that this member has refused for a quota.";
        let rejected =
            CounterVec::new(options("refused_total", help), &["prefix"]).expect(VALID_DESCRIPTOR);
        let exported = self.exported();
        let omitted = gauge("omitted", "The prefixes for which this page has no room.", &[]);
        omitted.with_label_values::<&str>(&[]).set((self.prefixes.len() - exported.len()) as f64);
        for quota in exported {
            let prefix = quota.prefix.as_str();
            for (resource, usage) in quota.amounts() {
                used.with_label_values(&[prefix, resource]).set(usage.used as f64);
                if let Some(value) = usage.limit {
                    limit.with_label_values(&[prefix, resource]).set(value as f64);
                }
            }
            enforced.with_label_values(&[prefix]).set(quota.enforced.into());
            rejected.with_label_values(&[prefix]).inc_by(quota.refused as f64);
        }
        let checksum = gauge("rules_checksum", "The same on members with the same rules.", &[]);
        checksum.with_label_values::<&str>(&[]).set(self.rules_checksum.into());
        let counting = gauge("counting", "1 while stored keys are still being counted.", &[]);
        counting.with_label_values::<&str>(&[]).set(self.counting.into());
        let gauges = [used, limit, enforced, checksum, counting, omitted];
        let gauges = gauges.into_iter().map(|gauge| Box::new(gauge) as Box<dyn Collector>);
        gauges.chain([Box::new(rejected) as _]).collect()
    }

    /// Finds the quotas among the samples of a scrape; `None` if the member has none.
    pub fn read<'a>(samples: impl Iterator<Item = (Series<'a>, f64)>) -> Option<Self> {
        let mut checksum = None;
        let mut counting = false;
        let mut by_prefix: BTreeMap<&str, PrefixQuota> = BTreeMap::new();
        for (series, value) in samples {
            let Some(name) = series.name().strip_prefix(NAMESPACE) else { continue };
            match (name, series.label("prefix")) {
                ("rules_checksum", _) => checksum = Some(value as u32),
                ("counting", _) => counting = value > 0.0,
                (_, Some(prefix)) => {
                    let quota = by_prefix.entry(prefix).or_default();
                    quota.set_sample(name, series.label("resource"), value as u64);
                }
                _ => {}
            }
        }
        // The backslash is the only character of a prefix that a label escapes.
        let with_prefix =
            |(label, quota): (&str, _)| PrefixQuota { prefix: label.replace(r"\\", r"\"), ..quota };
        let mut prefixes: Vec<_> = by_prefix.into_iter().map(with_prefix).collect();
        prefixes.sort_by_key(|quota| Reverse(quota.percent()));
        Some(Self { rules_checksum: checksum?, counting, prefixes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text;

    #[test]
    fn a_scrape_round_trips_with_the_fullest_first() {
        let quota = |prefix: &str, used| PrefixQuota {
            prefix: prefix.to_owned(),
            bytes: Amount { used: used << 33, limit: Some(10 << 33) },
            keys: Amount { used, limit: None },
            written: Amount { used: 1, limit: Some(1000) },
            enforced: used > 5,
            refused: used,
        };
        let prefixes = vec![quota(r"/z\x20}resource=/", 12), quota("/a/*", 3)];
        let quotas = Quotas { rules_checksum: u32::MAX, counting: true, prefixes };
        let families: Vec<_> =
            quotas.collectors().iter().flat_map(|usage| usage.collect()).collect();
        assert_eq!(quotas.prefixes[0].percent(), 120);
        assert_eq!(Quotas::read(text::samples(&text::encode(&families))), Some(quotas));
        assert_eq!(Quotas::read(text::samples("etcd_server_is_leader 1\n")), None);
    }

    #[test]
    fn no_names_make_the_scrape_too_large_or_displace_other_tenants() {
        let quota = |prefix: String, used| {
            let usage = Amount { used, limit: Some(u64::MAX / 3) };
            PrefixQuota { prefix, bytes: usage, keys: usage, written: usage, ..Default::default() }
        };
        for (name, count) in [(r"\xff".repeat(250), 4096), ("n".repeat(200), 8192)] {
            let large_tenant =
                (0..count).map(|number| quota(format!("/j/{name}{number}/"), u64::MAX / 3));
            let mut prefixes: Vec<_> = large_tenant.collect();
            prefixes.push(quota("/t/a/".to_owned(), 0));
            prefixes.push(quota("/t/b/".to_owned(), 0));
            let quotas = Quotas { prefixes, ..Quotas::default() };
            let families: Vec<_> = quotas.collectors().iter().flat_map(|it| it.collect()).collect();
            let scrape = text::encode(&families);
            assert!(scrape.len() < SCRAPE_BYTES_MAX + 2000, "{}", scrape.len());
            let exported = Quotas::read(text::samples(&scrape)).expect("quotas").prefixes;
            assert_eq!(exported.iter().filter(|it| it.prefix.starts_with("/t/")).count(), 2);
            assert!(scrape.contains(&format!("quota_omitted {}\n", count + 2 - exported.len())));
        }
    }
}

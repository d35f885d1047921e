//! The optional features of a run. A seed draws each of them independently.

use std::fmt;

use crate::rng::Rng;

/// An optional feature, with the faults and the checks that belong to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// `--self-heal`: members lose data, and heal.
    SelfHeal,
    /// `--join`: new members add themselves. It needs [`Feature::SelfHeal`].
    Join,
    /// `--auto-free-retention`: databases and disks fill up.
    AutoFree,
    /// Tenants reach their prefix quotas.
    PrefixQuotas,
    /// `--standby`: an operator performs a planned switchover or a failover to the standby site.
    Standbys,
    /// Backups are saved and restored.
    Backups,
    /// `--max-cluster-version` is 3.5 or 3.6.
    PinnedVersion,
    /// One initial member has none of our features, like a member of etcd.
    EtcdMember,
}

impl Feature {
    /// All features.
    pub const ALL: [Self; 8] = [
        Self::SelfHeal,
        Self::Join,
        Self::AutoFree,
        Self::PrefixQuotas,
        Self::Standbys,
        Self::Backups,
        Self::PinnedVersion,
        Self::EtcdMember,
    ];

    /// Its name on the command line and in the summary.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::SelfHeal => "self-heal",
            Self::Join => "join",
            Self::AutoFree => "auto-free",
            Self::PrefixQuotas => "prefix-quotas",
            Self::Standbys => "standbys",
            Self::Backups => "backups",
            Self::PinnedVersion => "held-version",
            Self::EtcdMember => "etcd-member",
        }
    }

    /// How many of a million short runs draw it.
    fn chance(self) -> u64 {
        match self {
            Self::Join | Self::PinnedVersion | Self::EtcdMember => 200_000,
            Self::SelfHeal | Self::AutoFree | Self::PrefixQuotas | Self::Backups => 400_000,
            Self::Standbys => 500_000,
        }
    }
}

/// Long runs draw each feature this many times less often, because self-healing and standbys
/// replace the random membership changes and the high-latency phase.
const LONG_RUN_DIVISOR: u64 = 4;

/// A set of features.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Features(u8);

impl Features {
    /// Draws the features of a seed. The generator is not that of the plan, so a seed gives the
    /// same run whether its features are drawn or named.
    #[must_use]
    pub fn draw(seed: u64, is_long: bool) -> Self {
        let mut rng = Rng::new(!seed).fork();
        let divisor = if is_long { LONG_RUN_DIVISOR } else { 1 };
        Feature::ALL.into_iter().filter(|feature| rng.chance(feature.chance() / divisor)).collect()
    }

    /// Parses a set as `Display` writes it.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text == "none" {
            return Some(Self::default());
        }
        text.split(',')
            .map(|name| Feature::ALL.into_iter().find(|feature| feature.name() == name))
            .collect()
    }

    /// Whether the set has this feature.
    #[must_use]
    pub fn has(self, feature: Feature) -> bool {
        self.0 & (1 << feature as u8) != 0
    }

    /// The features in the set.
    pub fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.into_iter().filter(move |feature| self.has(*feature))
    }

    /// Those of the features that are among `allowed`.
    pub(crate) fn among(self, allowed: &[Feature]) -> Self {
        self.iter().filter(|feature| allowed.contains(feature)).collect()
    }

    /// The set with another feature, and with what that needs.
    #[must_use]
    pub fn with(self, feature: Feature) -> Self {
        let set = Self(self.0 | (1 << feature as u8));
        if feature == Feature::Join { set.with(Feature::SelfHeal) } else { set }
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Self {
        features.into_iter().fold(Self::default(), Self::with)
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.iter().map(Feature::name).collect();
        if names.is_empty() { f.write_str("none") } else { f.write_str(&names.join(",")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pair_occurs_as_often_as_independent_draws_give_it() {
        const SEEDS: usize = 20_000;
        let sets: Vec<_> = (1..=SEEDS).map(|seed| Features::draw(seed as u64, false)).collect();
        let count = |one, other| sets.iter().filter(|set| set.has(one) && set.has(other)).count();
        for one in Feature::ALL {
            for other in Feature::ALL.into_iter().filter(|other| *other > one) {
                let expected = match (one, other) {
                    (Feature::SelfHeal, Feature::Join) => count(other, other),
                    _ => count(one, one) * count(other, other) / SEEDS,
                };
                assert!(count(one, other).abs_diff(expected) < expected / 8, "{one:?} {other:?}");
            }
        }
    }

    #[test]
    fn feature_sets_round_trip() {
        for set in (0..200).map(|seed| Features::draw(seed, false)) {
            assert_eq!(Features::parse(&set.to_string()), Some(set));
        }
        assert_eq!(Features::parse("backups,other"), None);
    }
}

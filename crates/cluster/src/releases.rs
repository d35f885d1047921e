//! The rules by which releases of etcd apply a committed entry differently from this one, and what
//! is done about each.
//!
//! Members that apply one entry differently diverge silently. [`DIFFERENCES`] is the one list of
//! such rules. A rule that ends with a patch release cannot be followed, because the Raft log does
//! not say which patch releases the members run. Those rules determine [`oldest_safe`]. Most of
//! them take effect only under some [`Condition`], so the [`Compatibility`] on an older release
//! depends on what the cluster does. That assessment may decide what a member proposes, but never
//! how it applies an entry, because members learn of each other's releases at different times.

use std::collections::BTreeSet;
use std::fmt;

use known_bugs::known_bug;

use crate::Version;

/// The newest release of each minor version that can be in a cluster with this one. [`DIFFERENCES`]
/// says nothing about later ones.
// A script reads this line.
#[rustfmt::skip]
pub const NEWEST_KNOWN: [Version; 3] = [Version::new(3, 5, 37), Version::new(3, 6, 18), Version::new(3, 7, 5)];
/// In place of a patch number: all releases of that minor version have the old rule.
const NEVER: u64 = u64::MAX;

/// A rule that some releases of etcd have, and this one does not.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference {
    /// What a member with the old rule does.
    pub old_rule: &'static str,
    /// The first patch releases of 3.5, 3.6 and 3.7 without the old rule.
    fixed_in_patches: [u64; 3],
    /// What keeps the members consistent.
    pub remedy: Remedy,
    /// For [`Remedy::Upgrade`], the conditions that must all hold for members to diverge.
    conditions: &'static [Condition],
}

/// A property of a cluster or its workload that some old rules need in order to take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// Authentication is enabled. Stored users and roles alone do not count.
    Users,
    /// An alarm is raised. This always counts as met: any member raises NOSPACE by itself when its
    /// database or its disk is full, and suppressing that alarm would do more harm than any old
    /// rule.
    Alarm,
    /// The Raft log has a transaction whose puts are all in nested ones.
    NestedTransactions,
    /// A member's peer URLs were updated while it was a learner.
    UpdatedLearner,
}

impl Condition {
    /// All conditions.
    pub const ALL: [Self; 4] =
        [Self::Users, Self::Alarm, Self::NestedTransactions, Self::UpdatedLearner];

    /// The value of its label in metrics.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Users => "users",
            Self::Alarm => "alarm",
            Self::NestedTransactions => "nested-transactions",
            Self::UpdatedLearner => "updated-learner",
        }
    }

    /// A clause which says that all of `conditions` are met.
    #[must_use]
    pub fn facts(conditions: &[Self]) -> String {
        let fact = |condition: &Self| match condition {
            Self::Users => "authentication is on",
            Self::Alarm => "an alarm is raised",
            Self::NestedTransactions => "a client has sent a nested transaction",
            Self::UpdatedLearner => "a learner has got new peer URLs",
        };
        conditions.iter().map(fact).collect::<Vec<_>>().join(", and ")
    }

    /// A clause which says that none of `conditions` occurs.
    #[must_use]
    pub fn assumptions(conditions: &[Self]) -> String {
        let assumption = |condition: &Self| match condition {
            Self::Users => "authentication stays off",
            Self::Alarm => "no alarm is raised",
            Self::NestedTransactions => {
                "no client sends etcd a nested transaction (Kubernetes has none)"
            }
            Self::UpdatedLearner => "no learner gets new peer URLs",
        };
        conditions.iter().map(assumption).collect::<Vec<_>>().join(", and ")
    }
}

/// What keeps members consistent in spite of a [`Difference`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// This member does not propose such an entry, and neither does etcd.
    Avoid,
    /// This member does not propose such an entry. An etcd member does, and then the etcd members
    /// crash or diverge from each other.
    AvoidOwn,
    /// This member follows the old rule: while the cluster has the old version, or always if only
    /// old members cause such entries.
    Follow,
    /// The etcd members must be upgraded.
    Upgrade,
    /// No remedy exists. The outcome depends on each member's flags, build or crashes, among etcd
    /// members too, or no client sees it.
    None,
}

/// Declares [`DIFFERENCES`], and a constant for each entry.
macro_rules! differences {
    ($($name:ident: $ends:expr, $remedy:ident $(if $($condition:ident)&+)?, $old_rule:literal;)+) => {
        $(
            #[doc = concat!("The old rule: a member ", $old_rule, ".")]
            pub const $name: Difference = Difference {
                old_rule: $old_rule,
                fixed_in_patches: $ends,
                remedy: Remedy::$remedy,
                conditions: &[$($(Condition::$condition),+)?],
            };
        )+
        /// All known differences, from the first patch releases of 3.5, 3.6 and 3.7 to
        /// [`NEWEST_KNOWN`].
        pub const DIFFERENCES: &[Difference] = &[$($name),+];
    };
}

differences! {
    // The bytes of a request.
    EMPTY_RANGE_END: [37, 18, 5], Avoid, "reads an empty range_end that is present as all keys from here on";
    SPLIT_OPERATION: [NEVER, NEVER, 0], Avoid, "reads only the last part of an operation that comes in several";
    OTHER_WIRE_TYPE: [NEVER, NEVER, 0], AvoidOwn, "stops at a known field with another wire type, which 3.7 passes on";
    UNKNOWN_FIELDS: [NEVER; 3], Follow, "passes unknown fields on to the log, also malformed ones, and skips them there";
    INVALID_UTF8: [NEVER, NEVER, 0], Follow, "accepts names of users, roles and members that are not UTF-8";

    // Transactions.
    RANGES_DROPPED: [NEVER, NEVER, 0], AvoidOwn, "applies a transaction in spite of a range that fails, unless it answers the client";
    DELETE_THEN_PUT: [NEVER; 3], AvoidOwn, "stops, or loses a key, after a transaction deletes all keys from one on and puts one of them";
    UNKNOWN_SORT_TARGET: [NEVER; 3], AvoidOwn, "stops at a range with an unknown sort target in a transaction";
    PARTIAL_TXN: [17, 0, 0], Upgrade, "can keep half of a transaction when it stops";

    // Permissions.
    NESTED_UNCHECKED: [28, 9, 0], Upgrade if Users & NestedTransactions, "checks no permissions in a nested transaction";
    PUT_UNCHECKED: [30, 11, 0], Upgrade if Users, "checks no permissions for the prev_kv and the lease of a put in a transaction";
    REVERSED_RANGE: [NEVER, NEVER, 0], Follow, "permits other ranges that end before they begin";
    DELETED_ADMIN: [12, 0, 0], Upgrade if Users, "lets a deleted user with the role root act until its next commit";
    ROOT_REVOKES_LATE: [10, 0, 0], Upgrade if Users, "refuses to end a lease for root after users or roles have changed";
    INVALID_PERMISSION: [8, 0, 0], Upgrade, "stores permissions with invalid ranges";
    USER_WITHOUT_OPTIONS: [8, 0, 0], Upgrade, "stops at a new password for a user without options";
    STALE_PERMISSIONS: [6, 0, 0], Upgrade if Users, "keeps its old permissions after it has received a snapshot";
    ROLE_KEPT: [5, 0, 0], Upgrade, "leaves a deleted role with users whose names begin with the byte 0xff";
    OPTIONS_KEEP_UNKNOWN: [NEVER; 3], None, "stores the unknown fields of a user's options, which no client can read";
    LONG_NAME: [NEVER; 3], AvoidOwn, "stops at a user or role whose name has more than 32,768 bytes";
    PERMISSION_ORDER: [NEVER; 3], None, "orders a role's permissions for one key as the Go does that has built it";

    // Alarms.
    NESTED_PUT_IS_FREE: [33, 14, 1], Upgrade if Alarm & NestedTransactions, "applies the puts of a nested transaction under NOSPACE";
    ALARM_ENDS_CHECKS: [36, 0, 0], Upgrade if Users & Alarm, "checks no permissions while an alarm is raised";
    LAST_ALARM_DECIDES: [NEVER, 0, 0], Follow, "heeds only the last change when both NOSPACE and CORRUPT were raised";
    RESTART_HEEDS_ALARMS: [NEVER, 0, 0], AvoidOwn, "heeds all alarms again after a restart or a snapshot, unlike the other members";
    UNKNOWN_ALARM: [NEVER, 0, 0], AvoidOwn, "stops at an alarm of an unknown type";

    // Leases, compactions and restarts.
    ENTRY_LOST: [3, 0, 0], Upgrade, "can lose a write when it is killed";
    NEGATIVE_LEASE: [3, 0, 0], Upgrade, "loses leases with negative ids when it restarts";
    CHECKPOINT_LOST: [2, 0, 0], Upgrade, "does not store the checkpoints of leases";
    HASH_AFTER_CRASH: [10, 0, 0], Upgrade, "can have another hash after it was killed during a compaction";
    REVISION_FALLS: [14, 0, 0], Upgrade, "can go back to an earlier revision after it was killed during a compaction";
    TOMBSTONE_REMOVED: [18, 0, 0], Upgrade, "forgets a deletion at the revision of a compaction";
    COMPACTION_AT_ZERO: [NEVER; 3], None, "forgets a compaction at revision 0 when it is killed right after it";
    SHORTEST_TTL: [NEVER; 3], None, "raises a short TTL to a minimum that depends on its own --election-timeout";

    // Members.
    ONE_LEARNER: [NEVER, 0, 0], Follow, "refuses a second learner, and stops when that learner starts";
    OWN_LEARNER_LIMIT: [0, NEVER, NEVER], AvoidOwn, "refuses learners beyond its own --max-learners, and stops when one of them starts";
    UPDATE_ENDS_LEARNER: [31, 12, 0], Upgrade if UpdatedLearner, "takes a learner whose peer URLs were updated for a voter, and refuses its promotion";
    UPDATE_REPLAYED: [0, NEVER, 0], AvoidOwn, "forgets the promotion of a learner whose peer URLs were updated when it restarts";
    INVALID_PEER_URL: [NEVER; 3], AvoidOwn, "stops at an update of a member with invalid peer URLs";
    UNIX_PEER_URL: [13, 0, 0], Upgrade, "stops at a peer URL that is the path of a Unix socket";
    LAST_VOTER_REMOVED: [NEVER; 3], AvoidOwn, "stops at the removal of the last voter";
    NO_BARS: [NEVER; 3], None, "does not note the peer URLs of a voter that a move removes, which no client can read";
    DOWNGRADE_TO_34: [NEVER, 0, 0], AvoidOwn, "stops when the cluster's version is lowered to 3.4";
    OLD_ENTRIES_REPLAYED: [1, NEVER, 4], Avoid, "can stop or miscount when it replays old changes of members at its start";
}

impl Difference {
    /// Whether this release of etcd has the old rule. Releases before 3.5 count as 3.5.0, and those
    /// after 3.7 have none.
    #[must_use]
    pub fn is_in(&self, release: Version) -> bool {
        let release = release.max(Version::STORAGE_MIN);
        self.fixed_in_patch(release).is_some_and(|end| release.patch < end)
    }

    /// Whether a cluster of this version is old, and may have a member with the old rule. Until the
    /// version is decided, it may have any member.
    #[must_use]
    pub fn concerns(&self, cluster_version: Option<Version>) -> bool {
        let lowest = cluster_version.unwrap_or_default();
        let old = NEWEST_KNOWN.map(Version::cluster);
        old.into_iter().any(|version| {
            lowest <= version && version < Version::STORAGE_MAX && self.is_in(version)
        })
    }

    fn fixed_in_patch(&self, release: Version) -> Option<u64> {
        let index = NEWEST_KNOWN
            .iter()
            .position(|known_release| known_release.cluster() == release.cluster())?;
        Some(self.fixed_in_patches[index])
    }

    /// The first condition that keeps the old rule from taking effect.
    fn first_unmet_condition(&self, met_conditions: &[Condition]) -> Option<Condition> {
        self.conditions
            .iter()
            .copied()
            .find(|condition| *condition != Condition::Alarm && !met_conditions.contains(condition))
    }
}

/// The oldest release of the same minor version that is safe beside this one, whatever the cluster
/// does. For a release before 3.5, it is that of 3.5.
#[must_use]
pub fn oldest_safe(release: Version) -> Version {
    let release = release.max(Version::STORAGE_MIN);
    let patch = needing_upgrade().filter_map(|difference| difference.fixed_in_patch(release)).max();
    Version { patch: patch.unwrap_or(0), ..release }
}

fn needing_upgrade() -> impl Iterator<Item = &'static Difference> {
    DIFFERENCES.iter().filter(|difference| difference.remedy == Remedy::Upgrade)
}

/// Whether a release of etcd is safe in a certain cluster with this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Compatibility {
    /// It is, whatever the cluster does.
    Safe,
    /// It is, as long as none of these conditions occurs.
    SafeWithout(Vec<Condition>),
    /// It is not.
    Unsafe {
        /// The old rules that can take effect.
        rules: Vec<&'static Difference>,
        /// The conditions without which it would be safe. There are none if it is safe in no
        /// cluster.
        causes: Vec<Condition>,
    },
    /// That is unknown, because it is a later patch release than the given entry of
    /// [`NEWEST_KNOWN`]. Such releases seldom change a rule, and operators must be able to install
    /// their fixes, so this is no reason to reject it.
    NewerPatch(Version),
    /// That is unknown, because its minor version is later than all of [`NEWEST_KNOWN`]. Each minor
    /// version has changed rules.
    NewerMinor,
}

impl Compatibility {
    /// Checks a release for a cluster that is known to meet the conditions `met_conditions`.
    #[must_use]
    pub fn of(release: Version, met_conditions: &[Condition]) -> Self {
        if NEWEST_KNOWN.iter().all(|known_release| known_release.cluster() < release.cluster()) {
            return Self::NewerMinor;
        }
        let is_superseded = |known_release: &Version| {
            known_release.cluster() == release.cluster() && *known_release < release
        };
        if let Some(known_release) = NEWEST_KNOWN.into_iter().find(is_superseded) {
            return Self::NewerPatch(known_release);
        }
        let Some(old) = UnsafeRelease::of(release) else { return Self::Safe };
        let rules: Vec<_> = old
            .differences()
            .filter(|rule| rule.first_unmet_condition(met_conditions).is_none())
            .collect();
        if rules.is_empty() {
            return Self::SafeWithout(distinct(
                old.differences().map(|rule| rule.first_unmet_condition(met_conditions)),
            ));
        }
        let causes = match rules.iter().all(|rule| rule.first_unmet_condition(&[]).is_some()) {
            true => distinct(rules.iter().map(|rule| rule.first_unmet_condition(&[]))),
            false => Vec::new(),
        };
        Self::Unsafe { rules, causes }
    }

    /// Whether a release is safe in some clusters, but not once they meet this condition.
    #[must_use]
    pub fn depends_on(release: Version, condition: Condition) -> bool {
        matches!(Self::of(release, &[]), Self::SafeWithout(assumed) if assumed.contains(&condition))
    }
}

fn distinct(conditions: impl Iterator<Item = Option<Condition>>) -> Vec<Condition> {
    conditions.flatten().collect::<BTreeSet<_>>().into_iter().collect()
}

/// A release of etcd that can apply entries differently from this one, at least in a cluster that
/// meets all conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsafeRelease(Version);

impl UnsafeRelease {
    /// `None` if the release has no known rule that needs an upgrade.
    #[must_use]
    pub fn of(release: Version) -> Option<Self> {
        (release < oldest_safe(release)).then_some(Self(release))
    }

    /// The oldest release that is safe in its place.
    #[must_use]
    pub fn upgrade_to(self) -> Version {
        oldest_safe(self.0)
    }

    /// The rules that make it unsafe.
    pub fn differences(self) -> impl Iterator<Item = &'static Difference> {
        needing_upgrade().filter(move |difference| difference.is_in(self.0))
    }
}

impl fmt::Display for UnsafeRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let release = self.0;
        let safe = self.upgrade_to();
        write!(
            f,
            "etcd {release} applies some writes differently from quorate; upgrade it to {safe} or later"
        )
    }
}

/// How many learners a member with this `--max-learners` accepts in a cluster of this version.
#[must_use]
pub fn learner_limit(version: Option<Version>, max_learners: usize) -> usize {
    if known_bug!("second-learner-accepted") {
        return max_learners;
    }
    // A new cluster has no version, or 3.0. Its members must be able to add learners.
    let is_fixed = is_version_decided(version) && ONE_LEARNER.concerns(version);
    if is_fixed { 1 } else { max_learners }
}

/// Whether this is the version of a cluster whose leader has once heard from all members.
pub(crate) fn is_version_decided(version: Option<Version>) -> bool {
    version >= Some(Version::STORAGE_MIN)
}

#[cfg(test)]
mod tests {
    use super::Condition::{Alarm, NestedTransactions, UpdatedLearner, Users};
    use super::*;

    const fn v(minor: u64, patch: u64) -> Version {
        Version::new(3, minor, patch)
    }

    #[test]
    fn an_unsafe_release_names_its_successor_and_its_rules() {
        let cases = [
            (v(4, 40), Some((v(5, 36), needing_upgrade().count()))),
            (v(5, 21), Some((v(5, 36), 5))),
            (v(5, 35), Some((v(5, 36), 1))),
            (v(5, 36), None),
            (v(6, 0), Some((v(6, 14), 4))),
            (v(6, 13), Some((v(6, 14), 1))),
            (v(6, 14), None),
            (v(7, 0), Some((v(7, 1), 1))),
            (v(7, 1), None),
            (v(8, 0), None),
        ];
        for (release, expected) in cases {
            let found = UnsafeRelease::of(release);
            let found = found.map(|release| (release.upgrade_to(), release.differences().count()));
            assert_eq!(found, expected, "{release}");
        }
    }

    #[test]
    fn the_oldest_accepted_release_depends_on_what_the_cluster_does() {
        let cases: [(&[Condition], [u64; 3]); 6] = [
            (&[], [18, 0, 0]),
            (&[Alarm], [18, 0, 0]),
            (&[Users], [36, 11, 0]),
            (&[NestedTransactions], [33, 14, 1]),
            (&[UpdatedLearner], [31, 12, 0]),
            (&Condition::ALL, [36, 14, 1]),
        ];
        for (met_conditions, floors) in cases {
            for (newest, floor) in NEWEST_KNOWN.into_iter().zip(floors) {
                for patch in 0..=newest.patch {
                    let release = Version { patch, ..newest };
                    let assessment = Compatibility::of(release, met_conditions);
                    let is_accepted =
                        matches!(assessment, Compatibility::Safe | Compatibility::SafeWithout(_));
                    assert_eq!(is_accepted, patch >= floor, "{release} {met_conditions:?}");
                    assert_eq!(assessment == Compatibility::Safe, release >= oldest_safe(release));
                }
            }
        }
    }

    #[test]
    fn a_result_names_what_it_assumes_or_what_has_caused_it() {
        let assumed = |conditions: &[Condition]| Compatibility::SafeWithout(conditions.to_vec());
        assert_eq!(
            Compatibility::of(v(6, 8), &[]),
            assumed(&[Users, NestedTransactions, UpdatedLearner])
        );
        assert_eq!(Compatibility::of(v(5, 35), &[]), assumed(&[Users]));
        assert_eq!(Compatibility::of(v(7, 0), &[Users]), assumed(&[NestedTransactions]));
        let rejection = Compatibility::Unsafe { rules: vec![&PUT_UNCHECKED], causes: vec![Users] };
        assert_eq!(Compatibility::of(v(6, 8), &[Users]), rejection);
        for release in [v(4, 23), v(5, 16)] {
            let assessment = Compatibility::of(release, &[Users]);
            assert!(
                matches!(assessment, Compatibility::Unsafe { causes, .. } if causes.is_empty())
            );
        }
        let releases = [v(5, 17), v(5, 18), v(6, 10), v(6, 11), v(7, 0)];
        let depends = releases.map(|release| Compatibility::depends_on(release, Users));
        assert_eq!(depends, [false, true, true, false, false]);
    }

    #[test]
    fn a_release_after_the_newest_known_is_unknown() {
        for newest in NEWEST_KNOWN {
            let next = Version { patch: newest.patch + 1, ..newest };
            assert_eq!(Compatibility::of(next, &[]), Compatibility::NewerPatch(newest));
        }
        for release in [v(8, 0), Version::new(4, 0, 0)] {
            assert_eq!(Compatibility::of(release, &[]), Compatibility::NewerMinor);
        }
    }

    #[test]
    fn only_clusters_of_an_old_or_unknown_version_are_concerned() {
        let versions = [None, Some(v(0, 0)), Some(v(5, 0)), Some(v(6, 0)), Some(v(7, 0))];
        let concerned =
            |difference: Difference| versions.map(|version| difference.concerns(version));
        assert_eq!(concerned(LAST_ALARM_DECIDES), [true, true, true, false, false]);
        assert_eq!(concerned(UPDATE_REPLAYED), [true, true, true, true, false]);
        assert_eq!(concerned(NESTED_PUT_IS_FREE), [true, true, true, true, false]);
    }
}

//! The rules by which releases of etcd apply a committed entry differently from this one, and what is done about each.
//!
//! Members that apply one entry differently have different data from then on, and nothing tells them. [`DIFFERENCES`] is the
//! one list of such rules. A rule that ends with a patch release cannot be followed, because the log does not say which patch
//! releases the members run. Those rules determine [`oldest_safe`].

use std::fmt;

use crate::Version;

/// The minor versions of etcd 3 that can be in a cluster with this release.
const MINORS: [u64; 3] = [5, 6, 7];
/// In place of a patch number: all releases of that minor version have the old rule.
const NEVER: u64 = u64::MAX;

/// A rule that some releases of etcd have, and this one does not.
#[derive(Debug, PartialEq, Eq)]
pub struct Difference {
    /// What a member with the old rule does.
    pub old_rule: &'static str,
    /// The first patch releases of 3.5, 3.6 and 3.7 without the old rule.
    ends: [u64; 3],
    /// What keeps the members equal.
    pub remedy: Remedy,
}

/// What keeps members equal in spite of a [`Difference`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// This member does not propose such an entry, and neither does etcd.
    Avoid,
    /// This member does not propose such an entry. A member of etcd does, and then etcd's members stop or differ among themselves.
    AvoidOwn,
    /// This member follows the old rule: while the cluster has the old version, or always if only old members cause such entries.
    Follow,
    /// The members of etcd must be upgraded.
    Upgrade,
    /// No remedy exists. The outcome depends on each member's flags, build or crashes, among members of etcd too, or no client sees it.
    None,
}

/// Declares [`DIFFERENCES`], and a constant for each row.
macro_rules! differences {
    ($($name:ident: $ends:expr, $remedy:ident, $old_rule:literal;)+) => {
        $(
            #[doc = concat!("The old rule: a member ", $old_rule, ".")]
            pub const $name: Difference = Difference { old_rule: $old_rule, ends: $ends, remedy: Remedy::$remedy };
        )+
        /// All known differences, from the first patch releases of 3.5, 3.6 and 3.7 to 3.5.37, 3.6.18 and 3.7.5.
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
    NESTED_UNCHECKED: [28, 9, 0], Upgrade, "checks no permissions in a nested transaction";
    PUT_UNCHECKED: [30, 11, 0], Upgrade, "checks no permissions for the prev_kv and the lease of a put in a transaction";
    REVERSED_RANGE: [NEVER, NEVER, 0], Follow, "permits other ranges that end before they begin";
    DELETED_ADMIN: [12, 0, 0], Upgrade, "lets a deleted user with the role root act until its next commit";
    ROOT_REVOKES_LATE: [10, 0, 0], Upgrade, "refuses to end a lease for root after users or roles have changed";
    INVALID_PERMISSION: [8, 0, 0], Upgrade, "stores permissions with invalid ranges";
    USER_WITHOUT_OPTIONS: [8, 0, 0], Upgrade, "stops at a new password for a user without options";
    STALE_PERMISSIONS: [6, 0, 0], Upgrade, "keeps its old permissions after it has received a snapshot";
    ROLE_KEPT: [5, 0, 0], Upgrade, "leaves a deleted role with users whose names begin with the byte 0xff";
    OPTIONS_KEEP_UNKNOWN: [NEVER; 3], None, "stores the unknown fields of a user's options, which no client can read";
    LONG_NAME: [NEVER; 3], AvoidOwn, "stops at a user or role whose name has more than 32,768 bytes";
    PERMISSION_ORDER: [NEVER; 3], None, "orders a role's permissions for one key as the Go does that has built it";

    // Alarms.
    NESTED_PUT_IS_FREE: [33, 14, 1], Upgrade, "applies the puts of a nested transaction under NOSPACE";
    ALARM_ENDS_CHECKS: [36, 0, 0], Upgrade, "checks no permissions while an alarm is raised";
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
    UPDATE_ENDS_LEARNER: [31, 12, 0], Upgrade, "takes a learner whose peer URLs were updated for a voter, and refuses its promotion";
    UPDATE_REPLAYED: [0, NEVER, 0], AvoidOwn, "forgets the promotion of a learner whose peer URLs were updated when it restarts";
    INVALID_PEER_URL: [NEVER; 3], AvoidOwn, "stops at an update of a member with invalid peer URLs";
    UNIX_PEER_URL: [13, 0, 0], Upgrade, "stops at a peer URL that is the path of a Unix socket";
    LAST_VOTER_REMOVED: [NEVER; 3], AvoidOwn, "stops at the removal of the last voter";
    NO_BARS: [NEVER; 3], None, "does not note the peer URLs of a voter that a move removes, which no client can read";
    DOWNGRADE_TO_34: [NEVER, 0, 0], AvoidOwn, "stops when the cluster's version is lowered to 3.4";
    OLD_ENTRIES_REPLAYED: [1, NEVER, 4], Avoid, "can stop or miscount when it replays old changes of members at its start";
}

impl Difference {
    /// Whether this release of etcd has the old rule. Releases before 3.5 count as 3.5.0, and those after 3.7 have none.
    #[must_use]
    pub fn is_in(&self, release: Version) -> bool {
        let release = release.max(Version::STORAGE_MIN);
        self.end_in(release).is_some_and(|end| release.patch < end)
    }

    /// Whether a cluster of this version is old, and may have a member with the old rule. Until the version is decided,
    /// it may have any member.
    #[must_use]
    pub fn concerns(&self, cluster_version: Option<Version>) -> bool {
        let lowest = cluster_version.unwrap_or_default();
        let old = MINORS.map(|minor| Version::new(3, minor, 0));
        old.into_iter().any(|it| lowest <= it && it < Version::STORAGE_MAX && self.is_in(it))
    }

    fn end_in(&self, release: Version) -> Option<u64> {
        let at = MINORS.iter().position(|minor| (3, *minor) == (release.major, release.minor))?;
        Some(self.ends[at])
    }
}

/// The oldest release of the same minor version that is safe in a cluster with this one. For a release before 3.5, it is that of 3.5.
#[must_use]
pub fn oldest_safe(release: Version) -> Version {
    let release = release.max(Version::STORAGE_MIN);
    let patch = needing_upgrade().filter_map(|difference| difference.end_in(release)).max();
    Version { patch: patch.unwrap_or(0), ..release }
}

fn needing_upgrade() -> impl Iterator<Item = &'static Difference> {
    DIFFERENCES.iter().filter(|difference| difference.remedy == Remedy::Upgrade)
}

/// A release of etcd that can apply entries differently from this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsafeRelease(Version);

impl UnsafeRelease {
    /// `None` if the release is safe in a cluster with this one.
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

#[cfg(test)]
mod tests {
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
            let found = found.map(|it| (it.upgrade_to(), it.differences().count()));
            assert_eq!(found, expected, "{release}");
        }
    }

    #[test]
    fn only_clusters_of_an_old_or_unknown_version_are_concerned() {
        let versions = [None, Some(v(0, 0)), Some(v(5, 0)), Some(v(6, 0)), Some(v(7, 0))];
        let concerned = |difference: Difference| versions.map(|it| difference.concerns(it));
        assert_eq!(concerned(LAST_ALARM_DECIDES), [true, true, true, false, false]);
        assert_eq!(concerned(UPDATE_REPLAYED), [true, true, true, true, false]);
        assert_eq!(concerned(NESTED_PUT_IS_FREE), [true, true, true, true, false]);
    }
}

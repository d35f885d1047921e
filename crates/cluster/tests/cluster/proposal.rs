//! Membership changes that are not proposed, because etcd members would apply them differently.

use std::collections::BTreeMap;

use cluster::{Cluster, ConfChangeError, Member, PeerRelease, ProposalError, Version};
use raft::ConfChangeType;

use crate::{add, backend, change, cluster_of, member};

/// The minor versions that a cluster can have.
const VERSIONS: [Option<u64>; 5] = [None, Some(0), Some(5), Some(6), Some(7)];
const ETCD: PeerRelease = PeerRelease::Other(Version::new(3, 7, 5));

const fn quorate(max_learners: usize) -> PeerRelease {
    PeerRelease::Quorate { max_learners }
}

fn learner(id: u64) -> Member {
    Member { is_learner: true, ..member(id, "") }
}

/// The voters 1 and 2, and these learners, which have not started.
fn cluster(minor: Option<u64>, max_learners: usize, learners: &[u64]) -> Cluster {
    let mut backend = backend();
    let mut cluster = cluster_of(&[member(1, "a"), member(2, "b")], &mut backend);
    for id in learners {
        cluster.apply_conf_change(&add(&learner(*id)), &mut backend).expect("added");
    }
    cluster.set_max_learners(max_learners);
    if let Some(minor) = minor {
        cluster.set_version(Version::new(3, minor, 0), &mut backend);
    }
    cluster
}

#[test]
fn at_version_3_5_one_learner_is_applied_whatever_the_flag_says() {
    for (minor, flag) in
        VERSIONS.into_iter().flat_map(|version| [0, 1, 2].map(|flag| (version, flag)))
    {
        let accepted = [&[][..], &[3]].map(|learners| {
            match cluster(minor, flag, learners).validate_conf_change(&add(&learner(4))) {
                Ok(()) => true,
                Err(ConfChangeError::TooManyLearners) => false,
                Err(err) => panic!("{err}"),
            }
        });
        let limit = if minor == Some(5) { 1 } else { flag };
        assert_eq!(accepted, [limit > 0, limit > 1], "{minor:?} {flag}");
    }
}

#[test]
fn a_second_learner_is_proposed_only_if_all_members_have_space() {
    type Releases<'a> = &'a [(u64, PeerRelease)];
    let cases: [(Releases<'_>, Option<u64>); 7] = [
        (&[(2, quorate(2))], None),
        (&[(2, quorate(3)), (3, quorate(2))], None),
        (&[], Some(2)),
        (&[(2, quorate(1))], Some(2)),
        (&[(2, ETCD)], Some(2)),
        (&[(2, PeerRelease::Unnamed)], Some(2)),
        // The learner runs, but has not published its name.
        (&[(2, quorate(2)), (3, ETCD)], Some(3)),
    ];
    let change = add(&learner(4));
    for minor in VERSIONS {
        let without = cluster(minor, 2, &[]);
        let with_one = cluster(minor, 2, &[3]);
        for (releases, in_doubt) in cases {
            let releases = releases.iter().copied().collect();
            assert_eq!(without.check_proposal(&change, &releases), Ok(()));
            let expected = match minor {
                Some(5) => Some(ProposalError::NoRoom),
                _ => in_doubt.map(ProposalError::NoRoomAt),
            };
            let rejection = with_one.check_proposal(&change, &releases).err();
            assert_eq!(rejection, expected, "{minor:?} {releases:?}");
        }
        assert!(!without.needs_releases(&change));
        assert_eq!(with_one.needs_releases(&change), minor != Some(5));
        assert!(!cluster(minor, 1, &[]).must_check_proposal(&change));
    }
}

#[test]
fn a_learner_that_is_down_holds_up_healing_only_if_it_is_known_or_may_be_etcd_3_5() {
    for minor in VERSIONS {
        let mut backend = backend();
        let standby = Member { is_learner: true, ..member(3, "c") };
        let mut cluster = cluster_of(&[member(1, "a"), member(2, "b"), standby], &mut backend);
        cluster.set_max_learners(2);
        if let Some(minor) = minor {
            cluster.set_version(Version::new(3, minor, 0), &mut backend);
        }
        for (known, is_accepted) in
            [(None, minor > Some(5)), (Some(ETCD), false), (Some(quorate(1)), false)]
        {
            let mut releases = BTreeMap::from([(2, quorate(2))]);
            releases.extend(known.map(|release| (3, release)));
            let checked = cluster.check_room_for_learner(&releases);
            assert_eq!(checked.is_ok(), is_accepted, "{minor:?} {known:?}");
            cluster.check_proposal(&add(&learner(4)), &releases).expect_err("an operator waits");
        }
    }
}

#[test]
fn a_learner_without_space_stays_out_of_the_log_also_if_a_standby_is_queried() {
    for local in [1, 3] {
        let mut full = cluster(Some(7), 1, &[3]);
        full.set_ids(local, 7);
        let checked = full.check_proposal(&add(&learner(4)), &BTreeMap::new());
        assert_eq!(checked, Err(ProposalError::NoRoom));
        // A repeated addition keeps its own error.
        assert!(!full.must_check_proposal(&add(&learner(3))));
    }
}

#[test]
fn below_version_3_7_only_voters_are_updated() {
    let update = |id| change(ConfChangeType::UpdateNode, id, member(id, "").to_json());
    for minor in VERSIONS {
        let cluster = cluster(minor, 1, &[3]);
        assert!(!cluster.must_check_proposal(&update(2)));
        for release in [ETCD, quorate(1)] {
            let check = |id| cluster.check_proposal(&update(id), &BTreeMap::from([(2, release)]));
            let is_safe = minor == Some(7) || minor < Some(5) && release != ETCD;
            let expected = (!is_safe).then_some(ProposalError::LearnerUpdate);
            assert_eq!(check(3).err(), expected, "{minor:?} {release:?}");
            assert_eq!(check(9).err(), (minor != Some(7)).then_some(ProposalError::NotFound));
        }
    }
}

#[test]
fn only_peers_that_may_be_unsafe_get_a_warning() {
    let etcd = |minor, patch| PeerRelease::Other(Version::new(3, minor, patch)).warning();
    assert!(etcd(5, 21).is_some_and(|text| text.contains("3.5.21") && text.contains("3.5.36")));
    assert!(etcd(6, 0).is_some_and(|text| text.contains("3.6.14")));
    assert!(PeerRelease::Unnamed.warning().is_some());
    assert_eq!([etcd(5, 36), ETCD.warning(), quorate(1).warning()], [None, None, None]);
}

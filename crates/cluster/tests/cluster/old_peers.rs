//! When a member starts in a cluster that may have etcd 3.4.

use cluster::old_peers::{Answer, OldPeer, ReleaseCheck};
use cluster::{Cluster, Member, PeerRelease, Version};

use crate::member;

/// What member 1 does on etcd's data after these results of the members from 2 on. Each is
/// `pending`, `silent`, `starting`, a call from a peer that cannot be dialed, or a minor release
/// and the minor version of its cluster.
fn decide(results: &str) -> &'static str {
    let published = |id| Member { client_urls: vec!["http://a:1".to_owned()], ..member(id, "m") };
    let cluster =
        Cluster::from_members(9, (1..=results.split(' ').count() as u64 + 1).map(published));
    let mut check = ReleaseCheck::new(&cluster, 1);
    let version = |minor: &str| minor.parse().ok().map(|minor| Version::new(3, minor, 0));
    for (id, result) in (2..).zip(results.split(' ')) {
        match (result, result.split_once('/')) {
            ("pending", _) => continue,
            ("starting", _) => check.record(id, Some(Answer::Present)),
            ("calls", _) => check.record_call(id, Version::new(3, 7, 5)),
            ("calls-as-3.4", _) => check.record_call(id, Version::new(3, 4, 23)),
            (_, Some((release, cluster_version))) => {
                let quorate = PeerRelease::Quorate { max_learners: 1 };
                let release = version(release).map_or(quorate, PeerRelease::Other);
                check.record(id, Some(Answer::Running(release, version(cluster_version))));
            }
            _ => {}
        }
        check.record(id, None);
    }
    match check.verdict() {
        _ if !check.has_quorum() => "waits",
        _ if !check.is_complete() => "asks on",
        Ok(()) => "starts",
        Err(OldPeer::Runs { .. }) => "exits",
        Err(OldPeer::MayRun { .. }) => "exits for the silent one",
    }
}

#[test]
fn a_member_starts_only_where_no_old_release_can_get_its_entries() {
    for (results, expected) in [
        ("4/4 pending", "exits"),
        ("3/3 silent", "exits"),
        ("4/- silent", "exits"),
        ("starting 4/4", "exits"),
        ("5/4 4/4", "exits"),
        ("5/4 silent", "exits for the silent one"),
        ("silent silent", "waits"),
        ("starting silent silent silent", "waits"),
        ("starting pending", "asks on"),
        ("starting silent", "starts"),
        ("calls silent", "starts"),
        ("starting calls-as-3.4", "exits"),
        ("quorate/4 silent", "starts"),
        ("5/4 5/4", "starts"),
        ("5/0 silent", "starts"),
        ("7/- silent", "starts"),
        ("8/0 silent", "starts"),
        ("5/4 5/5 silent silent", "starts"),
        ("5/5 pending pending pending", "starts"),
    ] {
        assert_eq!(decide(results), expected, "{results}");
    }
}

#[test]
fn a_single_voter_waits_for_nobody() {
    let learner = Member { is_learner: true, ..member(2, "b") };
    let cluster = Cluster::from_members(9, [member(1, "a"), learner]);
    assert!(ReleaseCheck::new(&cluster, 1).has_quorum());
    assert!(!ReleaseCheck::new(&cluster, 2).has_quorum());
}

#[test]
fn a_call_does_not_take_the_place_of_an_answer() {
    let cluster = Cluster::from_members(9, [member(1, "a"), member(2, "b")]);
    let mut check = ReleaseCheck::new(&cluster, 1);
    check.record(2, None);
    check.record_call(2, Version::new(3, 5, 0));
    assert!(!check.has_quorum());
}

//! Healing with two sites. The members 1 to 3 are the primary site, and the others have
//! `--standby`.

use cluster::lineage::successor_id;

use crate::*;

const OLD: u64 = 7;

type Ids<'a> = &'a [u64];
/// The members that respond, and their list.
type Side<'a> = (Ids<'a>, &'a Cluster);

fn list(id: u64, voters: &[u64], learners: &[u64]) -> Cluster {
    let learners = learners.iter().map(|id| Member { is_learner: true, ..member(*id) });
    Cluster::from_members(id, voters.iter().copied().map(member).chain(learners))
}

fn old() -> Cluster {
    list(OLD, &[1, 2, 3], &[4, 5, 6])
}

fn new(voters: &[u64]) -> Cluster {
    list(successor_id(OLD, 0), voters, &[])
}

/// Bars these voters in a cluster.
fn moved_from(voters: &[u64], mut cluster: Cluster) -> Cluster {
    let opened = backend::Backend::open(MemDisk::new(), "db".as_ref(), Default::default());
    let (mut backend, _committer) = opened.expect("a backend");
    cluster.bar_voters_of(&list(OLD, voters, &[]), &mut backend);
    cluster
}

/// A member whose `--initial-cluster` names these others.
fn site_config(id: u64, named: &[u64]) -> StartupConfig {
    StartupConfig { is_standby: id > 3, max_learners: 4, ..startup_config(id, named) }
}

fn wiped(id: u64, named: &[u64]) -> StartupRecovery<MemDisk> {
    recovery_with(&empty_files(), site_config(id, named))
}

/// The cluster to which the member `local` makes its first proposal, or else what it waits for. All
/// members of `sides` dial it, and respond to its queries.
fn outcome(
    mut recovery: StartupRecovery<MemDisk>,
    local: u64,
    sides: &[Side<'_>],
    adjust: impl Fn(&mut Round),
) -> Result<u64, Blocker> {
    let mut last = Blocker::Unasked;
    for second in 0..6 {
        let elapsed = Duration::from_secs(second);
        let cluster_version = Some(cluster::Version::new(3, 7, 0));
        let mut round = Round { elapsed, cluster_version, ..Round::default() };
        if recovery.is_empty_founder() {
            round.answers.insert(url(local), Answer::Empty);
        }
        let queried_urls = recovery.urls();
        for &(ids, list) in sides {
            for &id in ids {
                recovery.on_call(id, local, vec![url(id)]);
                if !queried_urls.contains(&url(id)) {
                    continue;
                }
                let has_served = list.members().any(Member::is_published);
                let response = if has_served { Answer::Current } else { Answer::Stale };
                round.answers.insert(url(id), response(list.clone()));
                round.peer_responses.insert(url(id), peer_report(has_served, PeerHash::Compacted));
                round.quorate_urls.insert(url(id));
                round.standby_urls.extend((id > 3).then(|| url(id)));
            }
        }
        adjust(&mut round);
        match recovery.step(&round).expect("a step") {
            Step::Propose { cluster_id, .. } => return Ok(cluster_id),
            Step::Wait(blocker) => last = blocker,
            step => panic!("{step:?}"),
        }
    }
    Err(last)
}

/// The outcome for a member that has lost its disk.
fn heal(id: u64, named: &[u64], sides: &[Side<'_>]) -> Result<u64, Blocker> {
    outcome(wiped(id, named), id, sides, |_| {})
}

fn report_failover(round: &mut Round) {
    round.superseded_urls.insert(url(2));
}

#[test]
fn a_member_that_sees_two_clusters_joins_neither_until_its_flags_name_one() {
    let new_list = new(&[4, 5, 6]);
    let both: [Side<'_>; 2] = [(&[1, 2, 3], &old()), (&[5, 6], &new_list)];
    assert_eq!(heal(4, &[1, 2, 3], &both), Err(Blocker::TwoClusters));
    assert_eq!(heal(4, &[1, 2, 3, 5, 6], &both), Err(Blocker::TwoClusters));
    assert_eq!(heal(4, &[5, 6], &both), Ok(new_list.id()));
    assert_eq!(heal(4, &[1, 2, 3, 5, 6], &both[1..]), Ok(new_list.id()));

    let without_data: [Side<'_>; 2] = [(&[1, 2, 3, 6], &old()), (&[5], &new(&[]))];
    assert_eq!(heal(4, &[1, 2, 3], &without_data), Err(Blocker::TwoClusters));
    let primary_site: [Side<'_>; 2] = [(&[2, 3], &old()), (&[4, 5, 6], &new_list)];
    assert_eq!(heal(1, &[2, 3], &primary_site), Err(Blocker::TwoClusters));
}

#[test]
fn a_cluster_that_has_never_served_holds_up_no_replacement() {
    let restored = Cluster::from_members(9, [Member { client_urls: Vec::new(), ..member(5) }]);
    let voters = list(OLD, &[1, 2, 3, 4, 5], &[]);
    assert_eq!(heal(1, &[2, 3, 4, 5], &[(&[2, 3, 4], &voters), (&[5], &restored)]), Ok(OLD));
}

#[test]
fn a_wiped_standby_waits_for_all_with_which_it_may_have_failed_over() {
    let cases: [(Ids<'_>, Ids<'_>, Ids<'_>, bool); 6] = [
        (&[1, 2, 3], &[4, 5, 6], &[1, 2, 3, 5, 6], true),
        (&[1, 2, 3], &[4, 5, 6], &[1, 2, 3, 5], false),
        // A switchover has promoted it, the other standbys, or all of them.
        (&[1, 2, 3, 4], &[5, 6], &[1, 2, 3], false),
        (&[1, 2, 3, 5, 6], &[4], &[1, 2, 3], false),
        (&[1, 2, 3, 4, 5, 6], &[], &[1, 2, 3, 5], false),
        // The switchover is complete, and the new standbys are down.
        (&[4, 5, 6], &[1, 2, 3], &[5, 6], true),
    ];
    for (voters, learners, running, heals) in cases {
        let found = heal(4, running, &[(running, &list(OLD, voters, learners))]);
        let expected = if heals { Ok(OLD) } else { Err(Blocker::SilentPartner) };
        assert_eq!(found, expected, "{voters:?} {running:?}");
    }

    let all_emptied = |round: &mut Round| round.waiting_urls.extend([5, 6].map(url));
    assert_eq!(outcome(wiped(4, &[1]), 4, &[(&[1, 2, 3], &old())], all_emptied), Ok(OLD));
    let bootstrapped = list(cluster::cluster_id([1, 2, 3]), &[1, 2, 3], &[4]);
    assert_eq!(heal(4, &[1, 2, 3], &[(&[1, 2], &bootstrapped)]), Ok(bootstrapped.id()));
}

#[test]
fn a_member_of_the_standby_site_does_not_return_to_a_fenced_cluster() {
    let all: [Side<'_>; 1] = [(&[1, 2, 3, 5, 6], &old())];
    assert_eq!(outcome(wiped(4, &[1]), 4, &all, report_failover), Err(Blocker::TakenOver));

    // It has failed over alone, and only incoming connections from later members show that.
    let grown = new(&[4, 8, 9]);
    for learners in [vec![4], vec![]] {
        let sides: [Side<'_>; 2] =
            [(&[1, 2, 3], &list(OLD, &[1, 2, 3], &learners)), (&[8, 9], &grown)];
        let join = Join { incarnation: String::new(), is_wanted: true, seed: 1, token: None };
        let recovery = wiped(4, &[1, 2, 3]).with_join(join);
        assert_eq!(outcome(recovery, 4, &sides, |_| {}), Err(Blocker::TakenOver));
    }
}

#[test]
fn a_voter_heals_while_the_standby_site_is_down() {
    let sides: [Side<'_>; 1] = [(&[2, 3], &old())];
    assert_eq!(heal(1, &[2, 3], &sides), Ok(OLD));
    assert_eq!(outcome(wiped(1, &[2, 3]), 1, &sides, report_failover), Ok(OLD));

    // A standby that responds must still run quorate.
    let beside_etcd: [Side<'_>; 1] = [(&[2, 3, 4], &old())];
    let as_etcd = |round: &mut Round| round.quorate_urls.retain(|peer_url| *peer_url != url(4));
    assert_eq!(
        outcome(wiped(1, &[2, 3]), 1, &beside_etcd, as_etcd),
        Err(Blocker::NoRoom(LearnerLimit::InDoubt(4)))
    );
}

#[test]
fn a_member_without_a_journal_keeps_to_the_cluster_of_its_log() {
    let files = stopped_files(Some(Loss::Entries));
    let recovery = recovery_with(&files, site_config(1, &[2, 3]));
    let other = list(9, &[1, 2, 3], &[]);
    assert_eq!(outcome(recovery, 1, &[(&[2, 3], &other)], |_| {}), Err(Blocker::NoQuorum));
}

#[test]
fn a_voter_that_was_left_behind_does_not_add_itself_but_a_new_member_does() {
    let moved = moved_from(&[4], cluster());
    let step = |at| join(&empty_files(), at, false, None, &moved);
    assert!(matches!(step(4), Step::Refuse(HealRejection::Barred)));
    assert_eq!(proposed(&step(5)).change_type, ConfChangeType::AddLearnerNode);
}

#[test]
fn a_member_heals_when_all_that_its_flags_name_have_left() {
    let moved = list(OLD, &[4, 5, 6], &[]);
    let restored = list(9, &[4, 5, 6], &[]);
    let still_standby = moved_from(&[1, 2, 3], list(OLD, &[5, 6], &[4]));
    for now in [moved, new(&[4, 5, 6]), restored, still_standby] {
        assert_eq!(heal(4, &[1, 2, 3], &[(&[5, 6], &now)]), Ok(now.id()));
    }
    let last_founder = StartupConfig { is_founder: true, ..site_config(1, &[2, 3]) };
    let recovery = recovery_with(&empty_files(), last_founder);
    assert_eq!(outcome(recovery, 1, &[(&[8, 9], &list(OLD, &[1, 8, 9], &[]))], |_| {}), Ok(OLD));
}

#[test]
fn unlisted_peers_do_not_lead_a_member_away_from_flags_that_may_be_right() {
    // The flags name the cluster of a failover, which is down. The old voters go on dialing.
    let namesake = Member { name: "other".to_owned(), ..member(4) };
    let lists = [
        old(),
        list(OLD, &[1, 2, 3, 4], &[5, 6]),
        list(OLD, &[1, 2, 3], &[4]),
        cluster(),
        Cluster::from_members(OLD, [member(1), member(2), member(3), namesake]),
    ];
    for remote in lists {
        assert_eq!(heal(4, &[5, 6], &[(&[1, 2, 3], &remote)]), Err(Blocker::OnlyStrangers));
    }
    let two: [Side<'_>; 2] = [(&[5, 6], &list(OLD, &[4, 5, 6], &[])), (&[8, 9], &new(&[4, 8, 9]))];
    assert_eq!(heal(4, &[1], &two), Err(Blocker::TwoClusters));
}

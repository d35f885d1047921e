//! The decisions of `etcdctl standby takeover`. The standbys are 2, 3 and 4, of which 4 is the
//! source.

use cluster::lineage::{succeeds, successor_id};
use standby::takeover::{Loss, Step};

use crate::*;

fn standbys() -> ClusterStatus {
    status([2, 3, 4].map(|id| report_among(id, 4)))
}

/// The plan of a failover, and the status when the members in `moved` have carried it out, and
/// those in `down` have stopped.
fn interrupted(moved: &[u64], down: &[u64]) -> (Plan, ClusterStatus) {
    let plan = plan_for(standbys().reports);
    let mut status = standbys();
    for report in status.reports.iter_mut().filter(|report| moved.contains(&report.id)) {
        report.cluster_id = plan.cluster_id;
        report.members.clone_from(&plan.members);
        report.applied = if moved.len() > 1 { 9 } else { 3 };
        report.has_quorum = moved.iter().filter(|id| !down.contains(id)).count() > 1;
        report.takeover = Some(plan.clone());
    }
    status.reports.retain(|report| !down.contains(&report.id));
    for id in 2..=4 {
        let cluster_id = if moved.contains(&id) { plan.cluster_id } else { CLUSTER };
        let contact =
            if down.contains(&id) { Contact::Silent } else { Contact::Standby(cluster_id) };
        change_member(&mut status, id, |entry| entry.contact = contact);
    }
    (plan, status)
}

/// The first step of a command after its confirmation.
fn first_step(status: &ClusterStatus, without: &[u64]) -> Result<Step, FailoverRejection> {
    let mut takeover = begin(status, without)?;
    match takeover.next_step(status)? {
        Step::Confirm(_) => takeover.next_step(status),
        Step::Offer(_) => panic!("an offer without a confirmation"),
        step => Ok(step),
    }
}

fn losses(takeover: &mut Failover, status: &ClusterStatus) -> Vec<Loss> {
    match takeover.next_step(status) {
        Ok(Step::Confirm(losses)) => losses,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_failover_confirms_once_and_goes_on_one_member_at_a_time() {
    let mut takeover = begin(&standbys(), &[]).expect("a takeover");
    assert!(succeeds(takeover.plan().cluster_id, CLUSTER));
    assert_eq!(losses(&mut takeover, &standbys()), [Loss::After(4)]);
    assert_eq!(takeover.next_step(&standbys()), Ok(Step::Offer(4)));
    let restarting = ClusterStatus { gaps: 1, ..interrupted(&[], &[4]).1 };
    assert_eq!(takeover.next_step(&restarting), Ok(Step::Wait));

    // If one follower rejects the plan, it is offered to the other.
    let (_, bootstrapped) = interrupted(&[4], &[]);
    assert_eq!(takeover.next_step(&bootstrapped), Ok(Step::Offer(2)));
    assert_eq!(takeover.next_step(&bootstrapped), Ok(Step::Offer(3)));
    assert_eq!(takeover.next_step(&interrupted(&[3, 4], &[]).1), Ok(Step::Offer(2)));
    assert!(matches!(takeover.next_step(&interrupted(&[2, 3, 4], &[]).1), Ok(Step::Done(_))));
    assert!(matches!(takeover.next_step(&standbys()), Err(FailoverRejection::Outdated(_))));
}

#[test]
fn a_primary_site_that_responds_to_the_command_or_any_standby_stops_each_step_before_a_majority() {
    let ways: [fn(&mut ClusterStatus); 4] = [
        |status| status.probes.push(probes(1, 1, CLUSTER)),
        |status| status.probes.push(probes(1, 11, CLUSTER)),
        |status| {
            status.probes.push(ProbeResponse {
                member_id: None,
                cluster_id: None,
                ..probes(1, 1, 0)
            })
        },
        |status| status.reports[1].members[0].contact = Contact::Ordinary,
    ];
    for response in ways {
        let mut running = begin(&standbys(), &[]).expect("a takeover");
        losses(&mut running, &standbys());
        let mut before = standbys();
        response(&mut before);
        assert_eq!(running.next_step(&before), Err(FailoverRejection::Answers("m1".into())));

        let (_, mut bootstrapped) = interrupted(&[4], &[]);
        response(&mut bootstrapped);
        let rejection = Err(FailoverRejection::Returned("m1".into(), "m4".into()));
        assert_eq!(running.next_step(&bootstrapped), rejection);
        assert_eq!(first_step(&bootstrapped, &[]), rejection);
    }
}

#[test]
fn a_response_of_a_given_standby_or_of_an_unrelated_cluster_does_not_count() {
    for probes in [probes(1, 2, CLUSTER), probes(1, 11, 99)] {
        assert_eq!(
            first_step(&ClusterStatus { probes: vec![probes], ..standbys() }, &[]),
            Ok(Step::Offer(4))
        );
    }
}

#[test]
fn a_cluster_that_has_served_names_each_new_loss_before_its_next_step() {
    let (_, mut status) = interrupted(&[3, 4], &[]);
    let mut takeover = begin(&status, &[]).expect("a takeover");
    assert_eq!(losses(&mut takeover, &status), [Loss::After(4)]);
    status.probes.push(probes(1, 1, CLUSTER));
    assert!(losses(&mut takeover, &status).contains(&Loss::Answers("m1".into())));
    status.reports[0].revision = 6;
    let newer = Loss::Newer { name: "m2".into(), first: 5, last: 6 };
    assert!(losses(&mut takeover, &status).contains(&newer));
    status.reports[0].revision = 7;
    assert_eq!(takeover.next_step(&status), Ok(Step::Offer(2)));
}

#[test]
fn a_resumed_failover_accounts_for_each_of_its_members() {
    let (_, mut status) = interrupted(&[4], &[2]);
    assert_eq!(first_step(&status, &[]), Err(FailoverRejection::Forgotten("m2".into())));
    assert_eq!(first_step(&status, &[2, 3]), Err(FailoverRejection::Unknown("m3".into())));
    assert_eq!(first_step(&status, &[2, 9]), Err(FailoverRejection::Unknown("m9".into())));
    assert_eq!(first_step(&ClusterStatus { gaps: 1, ..status.clone() }, &[]), Ok(Step::Wait));
    assert_eq!(first_step(&status, &[2]), Ok(Step::Offer(3)));
    status.probes.push(probes(1, 1, CLUSTER));
    assert!(matches!(first_step(&status, &[2]), Err(FailoverRejection::InDoubt(_))));
    status.probes.push(probes(2, 2, CLUSTER));
    assert_eq!(first_step(&status, &[2]), Err(FailoverRejection::NotGone("m2".into())));
}

#[test]
fn a_lone_initial_member_fails_over_again_only_without_its_peers_and_the_primary_site() {
    let (plan, mut status) = interrupted(&[4], &[2, 3]);
    assert_eq!(first_step(&status, &[2]), Err(FailoverRejection::Forgotten("m3".into())));
    let mut takeover = begin(&status, &[2, 3]).expect("a takeover");
    assert!(succeeds(takeover.plan().cluster_id, plan.cluster_id));
    let earlier = Loss::Earlier { cluster_id: CLUSTER, revision: 4 };
    assert!(losses(&mut takeover, &status).contains(&earlier));
    assert!(status.urls_to_ask().contains(&entry(1).client_urls[0]));
    status.probes.push(probes(1, 1, CLUSTER));
    assert_eq!(first_step(&status, &[2, 3]), Err(FailoverRejection::Answers("m1".into())));
}

#[test]
fn a_member_that_may_have_returned_with_an_earlier_directory_is_never_needed_for_a_majority() {
    // The standby 2 may have acknowledged writes that only 3 has besides.
    let (_, status) = interrupted(&[3, 4], &[3]);
    assert_eq!(first_step(&status, &[3]), Err(FailoverRejection::NoMajority("m2".into())));
    let (_, mut status) = interrupted(&[3, 4], &[]);
    status.reports[1].has_quorum = false;
    assert_eq!(first_step(&status, &[]), Ok(Step::Wait));
    let (_, status) = interrupted(&[2, 3], &[]);
    assert_eq!(first_step(&status, &[]), Err(FailoverRejection::Outdated("m4".into())));
}

#[test]
fn a_known_successor_is_given_up_only_if_it_cannot_have_had_a_majority() {
    let id = successor_id(CLUSTER, u64::MAX);
    // The voters of the successor, as far as they are known, then the standbys that are down, and
    // whether the others may take over.
    let cases: [(&[u64], &[u64], bool); 6] = [
        (&[2, 3, 4], &[4], true),
        (&[2, 3, 4], &[3, 4], false),
        (&[2, 4], &[3, 4], true),
        (&[4], &[4], false),
        (&[], &[4], true),
        (&[], &[3, 4], false),
    ];
    for (voters, down, is_allowed) in cases {
        let (_, mut status) = interrupted(&[], down);
        status.reports[0].successor = successor(id, voters);
        match begin(&status, down) {
            Ok(mut takeover) if is_allowed => {
                assert!(losses(&mut takeover, &status).contains(&Loss::Abandoned(id)));
            }
            Err(FailoverRejection::Superseded(..)) if !is_allowed => {}
            other => panic!("{voters:?} {down:?}: {other:?}"),
        }
    }
}

#[test]
fn a_member_rejects_a_plan_of_any_command_if_another_cluster_may_have_served() {
    let (_, mut status) = interrupted(&[], &[3, 4]);
    let plan = begin(&status, &[3, 4]).expect("a takeover").plan().clone();
    assert_eq!(plan.accept(&status.reports[0]), Ok(()));
    status.reports[0].successor = successor(successor_id(CLUSTER, u64::MAX), &[3, 4]);
    assert!(matches!(plan.accept(&status.reports[0]), Err(FailoverRejection::Overtaken(_))));
}

#[test]
fn a_failover_checks_all_member_lists_together() {
    // The most recent standby has skipped the others.
    let mut skipped = standbys();
    skipped.reports[2].members.retain(|entry| [1, 4].contains(&entry.id));
    assert_eq!(plan_for(skipped.reports.clone()).members.len(), 3);
    skipped.reports.remove(0);
    assert_eq!(first_step(&skipped, &[]), Err(FailoverRejection::Forgotten("m2".into())));
    assert_eq!(first_step(&skipped, &[2]), Err(FailoverRejection::Answers("m2".into())));

    // The oldest has missed that 3 has replaced another member.
    let mut outdated = standbys();
    outdated.reports[0].members[2].id = 13;
    assert_eq!(first_step(&outdated, &[]), Ok(Step::Offer(4)));

    // The standby 3 has itself been replaced.
    let mut replaced = standbys();
    replaced.reports[2].members[2].id = 13;
    assert_eq!(first_step(&replaced, &[]), Err(FailoverRejection::NotListed("m3".into())));

    let mut diverged = standbys();
    diverged.reports[0].revision = 9;
    assert_eq!(
        first_step(&diverged, &[]),
        Err(FailoverRejection::Diverged("m2".into(), "m4".into()))
    );
}

#[test]
fn a_fault_of_any_disk_is_found_before_the_source_gets_the_plan() {
    let plan = plan_for(standbys().reports);
    for index in 0..3 {
        let mut status = standbys();
        let report = &mut status.reports[index];
        report.disk_fault = Some("no room".to_owned());
        let rejection = FailoverRejection::Disk(report.name(), "no room".to_owned());
        assert_eq!(plan.accept(report), Err(rejection.clone()));
        assert_eq!(first_step(&status, &[]), Err(rejection));
    }
}

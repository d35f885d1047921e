//! Which plans a standby accepts. The simulator has whole takeovers.

use cluster::standby::takeover::{Beginning, Plan, begin};
use cluster::standby::{Contact, Refusal, Report, Seat, Survey};

const CLUSTER: u64 = 7;

/// The report of the standby 2 or 3, whose voter 1 is gone. The standby 3 is the more recent one.
fn report(id: u64) -> Report {
    let seat = |id| Seat {
        id,
        peer_urls: vec![format!("http://m{id}:2380")],
        is_learner: id > 1,
        contact: if id > 1 { Contact::Standby(CLUSTER) } else { Contact::Silent },
        ..Seat::default()
    };
    let members = [1, 2, 3].map(seat).into();
    Report {
        id,
        cluster_id: CLUSTER,
        applied: id,
        revision: id as i64,
        members,
        ..Report::default()
    }
}

fn plan_for(reports: [Report; 2]) -> Plan {
    match begin(&Survey { reports: reports.into(), has_gaps: false }, &[], 1) {
        Ok(Beginning::New(plan)) => plan,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_damaged_standby_is_not_the_source() {
    assert_eq!(plan_for([report(2), report(3)]).source, 3);
    let plan = plan_for([report(2), Report { is_damaged: true, ..report(3) }]);
    assert_eq!((plan.source, plan.kept_revision), (2, 2));
}

#[test]
fn a_plan_from_which_no_cluster_could_start_is_refused() {
    let flaws: [fn(&mut Plan); 9] = [
        |plan| plan.members.clear(),
        |plan| plan.members[0].id = 0,
        |plan| plan.members[0].id = 3,
        |plan| plan.members[0].peer_urls.clear(),
        |plan| plan.members[1].is_learner = true,
        |plan| plan.source = 1,
        |plan| plan.cluster_id = CLUSTER,
        |plan| plan.new_revision = plan.kept_revision,
        |plan| plan.new_revision = i64::MAX,
    ];
    for flaw in flaws {
        let mut plan = plan_for([2, 3].map(report));
        assert_eq!(plan.accept(&report(3)), Ok(()));
        flaw(&mut plan);
        assert_eq!(plan.accept(&report(3)), Err(Refusal::Invalid), "{plan:?}");
    }
}

#[test]
fn a_source_gives_way_to_another_and_a_follower_waits_for_its_source() {
    let plan = plan_for([2, 3].map(report));
    let mut source = report(3);
    source.members[1].contact = Contact::Busy;
    assert!(matches!(plan.accept(&source), Err(Refusal::Overtaken(_))));
    let mut follower = report(2);
    assert!(matches!(plan.accept(&follower), Err(Refusal::NotFounded(_))));
    follower.members[2].contact = Contact::Standby(plan.cluster_id);
    assert_eq!(plan.accept(&follower), Ok(()));
    follower.members[0].contact = Contact::Ordinary;
    assert!(matches!(plan.accept(&follower), Err(Refusal::SiteIsBack(_))));
}

#[test]
fn newer_data_is_given_up_only_for_a_cluster_that_has_a_majority() {
    let mut plan = plan_for([2, 3].map(report));
    let third = Seat { id: 4, ..plan.members[0].clone() };
    plan.members.push(third.clone());
    let verdict = |contact| {
        let mut follower = Report { revision: plan.kept_revision + 1, ..report(2) };
        follower.members[2].contact = Contact::Standby(plan.cluster_id);
        follower.members.push(Seat { contact, ..third.clone() });
        plan.accept(&follower)
    };
    assert!(matches!(verdict(Contact::Standby(CLUSTER)), Err(Refusal::Newer(..))));
    assert!(matches!(verdict(Contact::Silent), Err(Refusal::InDoubt(_))));
    assert_eq!(verdict(Contact::Standby(plan.cluster_id)), Ok(()));
}

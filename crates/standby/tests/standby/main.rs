//! Which plans a standby accepts, and what the commands decide. The simulator has whole failovers.

mod detector;
mod files;
mod lag_bounds;
mod lost;
mod moving;
mod takeover;

use cluster::Contact;
use standby::takeover::{Failover, Plan};
use standby::{
    ClusterStatus, FailoverRejection, KnownSuccessor, Listing, MemberEntry, ProbeResponse, Report,
};

const CLUSTER: u64 = 7;

/// The voter 1, which is gone, or a standby.
fn entry(id: u64) -> MemberEntry {
    MemberEntry {
        id,
        name: format!("m{id}"),
        peer_urls: vec![format!("http://m{id}:2380")],
        client_urls: vec![format!("http://m{id}:2379")],
        is_learner: id > 1,
        contact: if id > 1 { Contact::Standby(CLUSTER) } else { Contact::Silent },
    }
}

/// The report of a standby that lists the members 1 to `last`. One with a higher ID is more recent.
fn report_among(id: u64, last: u64) -> Report {
    Report {
        id,
        cluster_id: CLUSTER,
        applied: id,
        revision: id as i64,
        members: (1..=last).map(entry).collect(),
        ..Report::default()
    }
}

fn report(id: u64) -> Report {
    report_among(id, 3)
}

fn status(reports: impl IntoIterator<Item = Report>) -> ClusterStatus {
    ClusterStatus { reports: reports.into_iter().collect(), ..ClusterStatus::default() }
}

/// Changes the entry of a member in all lists.
fn change_member(status: &mut ClusterStatus, id: u64, change: impl Fn(&mut MemberEntry)) {
    let members = status.reports.iter_mut().flat_map(|report| &mut report.members);
    members.filter(|entry| entry.id == id).for_each(change);
}

/// A response at the client URL of the member `id`.
fn probes(id: u64, member_id: u64, cluster_id: u64) -> ProbeResponse {
    let url = entry(id).client_urls.remove(0);
    ProbeResponse { url, member_id: Some(member_id), cluster_id: Some(cluster_id) }
}

fn successor(cluster_id: u64, voters: &[u64]) -> Option<KnownSuccessor> {
    let peer_urls = voters.iter().flat_map(|id| entry(*id).peer_urls).collect();
    Some(KnownSuccessor { cluster_id, peer_urls })
}

fn names(ids: &[u64]) -> Vec<String> {
    ids.iter().map(|id| entry(*id).name).collect()
}

fn begin(status: &ClusterStatus, without: &[u64]) -> Result<Failover, FailoverRejection> {
    Failover::begin(status, &names(without), false, 1)
}

fn plan_for(reports: impl IntoIterator<Item = Report>) -> Plan {
    begin(&status(reports), &[]).expect("a takeover").plan().clone()
}

#[test]
fn a_stored_plan_needs_no_list_of_those_left_behind() {
    let mut json = serde_json::to_value(plan_for([2, 3].map(report))).expect("JSON");
    json.as_object_mut().expect("a plan").remove("left_behind");
    assert!(serde_json::from_value::<Plan>(json).expect("a plan").is_valid());
}

#[test]
fn a_corrupted_standby_is_not_the_source() {
    assert_eq!(plan_for([report(2), report(3)]).source, 3);
    let plan = plan_for([report(2), Report { is_damaged: true, ..report(3) }]);
    assert_eq!((plan.source, plan.kept_revision), (2, 2));
}

#[test]
fn a_plan_from_which_no_cluster_could_start_is_rejected() {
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
        assert_eq!(plan.accept(&report(3)), Err(FailoverRejection::Invalid), "{plan:?}");
    }
}

#[test]
fn a_source_gives_way_to_another_and_a_follower_waits_for_its_source() {
    let plan = plan_for([2, 3].map(report));
    let mut source = report(3);
    source.members[1].contact = Contact::Busy;
    assert!(matches!(plan.accept(&source), Err(FailoverRejection::Overtaken(_))));
    let mut follower = report(2);
    assert!(matches!(plan.accept(&follower), Err(FailoverRejection::NotFounded(_))));
    follower.members[2].contact = Contact::Standby(plan.cluster_id);
    assert_eq!(plan.accept(&follower), Ok(()));
    follower.members[0].contact = Contact::Ordinary;
    assert!(matches!(plan.accept(&follower), Err(FailoverRejection::SiteIsBack(_))));
}

#[test]
fn newer_data_is_given_up_only_for_a_cluster_that_has_a_majority() {
    let mut plan = plan_for([2, 3].map(report));
    let third = MemberEntry { id: 4, ..plan.members[0].clone() };
    plan.members.push(third.clone());
    let outcome = |contact| {
        let mut follower = Report { revision: plan.kept_revision + 1, ..report(2) };
        follower.members[2].contact = Contact::Standby(plan.cluster_id);
        follower.members.push(MemberEntry { contact, ..third.clone() });
        plan.accept(&follower)
    };
    assert!(matches!(outcome(Contact::Standby(CLUSTER)), Err(FailoverRejection::Newer(..))));
    assert!(matches!(outcome(Contact::Silent), Err(FailoverRejection::InDoubt(_))));
    assert_eq!(outcome(Contact::Standby(plan.cluster_id)), Ok(()));
}

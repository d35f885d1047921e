//! The decisions of `etcdctl standby move` and `etcdctl standby status`. The voter is 1, and the
//! standbys are 2 and 3.

use standby::switchover::{Step, Switchover, View};
use standby::{Announcement, Concern, Shortage};

use crate::*;

fn announcement() -> Announcement {
    Announcement { cluster_id: CLUSTER, staying: vec![entry(2), entry(3)], leaving: vec![entry(1)] }
}

/// A working cluster with these members, as the standbys and the command see it after the
/// announcement.
fn working(members: &[MemberEntry], leader: u64) -> (ClusterStatus, View) {
    let listing = |entry: &MemberEntry| Listing {
        id: entry.id,
        cluster_id: CLUSTER,
        members: members.to_vec(),
    };
    let current: Vec<Listing> = members.iter().map(listing).collect();
    let reports = [2, 3].map(|id| Report {
        has_quorum: true,
        announcement: announcement(),
        members: members.to_vec(),
        listings: current.clone(),
        ..report(id)
    });
    (status(reports), View { current, leader })
}

fn members(contact: Contact) -> Vec<MemberEntry> {
    vec![MemberEntry { contact, ..entry(1) }, entry(2), entry(3)]
}

#[test]
fn the_status_fails_from_the_first_step_of_a_switchover_to_its_last_whatever_the_flags() {
    for contact in [Contact::Ordinary, Contact::Standby(CLUSTER), Contact::Silent] {
        let mut members = members(contact);
        let mut leader = 1;
        let mut has_no_problems = Vec::new();
        let mut steps = 0..100;
        loop {
            steps.next().expect("the end of the move");
            let (status, view) = working(&members, leader);
            has_no_problems.push(status.concerns().is_empty());
            let mut plan = Switchover::new(&status, &[], true).expect("a move");
            match plan.next_step(&status, &view).expect("a step") {
                Some(Step::Announce(..)) => panic!("the members have the announcement"),
                Some(Step::Promote(entry)) => members[entry.id as usize - 1].is_learner = false,
                Some(Step::Lead(entry)) => leader = entry.id,
                Some(Step::Remove(entry)) => members.retain(|member| member.id != entry.id),
                None => break,
            }
        }
        assert_eq!(has_no_problems, [true, false, false, false, true]);
    }
}

#[test]
fn a_lasting_member_list_mismatch_stops_a_switchover_and_fails_the_status() {
    let differences: [fn(&mut Vec<MemberEntry>); 3] = [
        |members| members.push(entry(4)),
        |members| members[2].is_learner = false,
        |members| members[2].peer_urls = vec!["http://other:2380".into()],
    ];
    for differ in differences {
        let (mut status, same) = working(&members(Contact::Ordinary), 1);
        for index in 0..3 {
            let mut view = same.clone();
            differ(&mut view.current[index].members);
            let mut plan = Switchover::new(&status, &[], true).expect("a move");
            assert!(plan.next_step(&status, &view).is_err_and(|item| item.holds_move_up()));
            assert!(plan.next_step(&status, &same).is_ok());
            assert!(plan.next_step(&status, &view).is_err_and(|item| item.holds_move_up()));
            assert!(matches!(
                plan.next_step(&status, &view),
                Err(FailoverRejection::ListsDiffer(..))
            ));
        }
        status.reports.truncate(1);
        differ(&mut status.reports[0].listings[0].members);
        let rejection = FailoverRejection::ListsDiffer("m1".into(), "m2".into());
        assert_eq!(status.concerns(), [Concern::Blocked(rejection)]);
    }
}

#[test]
fn any_sign_of_another_cluster_stops_a_switchover_at_each_step_and_fails_the_status() {
    let signs: [fn(&mut Report); 3] = [
        |report| report.members[0].contact = Contact::Standby(8),
        |report| report.listings[0].cluster_id = 8,
        |report| report.successor = successor(8, &[]),
    ];
    for sign in signs {
        let (mut status, view) = working(&members(Contact::Ordinary), 1);
        let mut plan = Switchover::new(&status, &[], true).expect("a move");
        sign(&mut status.reports[0]);
        let rejection = Switchover::new(&status, &names(&[1]), true).expect_err("a refusal");
        assert!(matches!(
            rejection,
            FailoverRejection::Elsewhere(_, 8) | FailoverRejection::Superseded(_, 8)
        ));
        assert_eq!(plan.next_step(&status, &view), Err(rejection));
        assert!(!status.concerns().is_empty());
    }
}

#[test]
fn a_switchover_promotes_no_standby_until_all_have_its_announcement() {
    let (mut status, view) = working(&members(Contact::Ordinary), 1);
    status.reports.iter_mut().for_each(|report| report.announcement = Announcement::default());
    let mut plan = Switchover::new(&status, &[], true).expect("a move");
    for (index, expected) in [vec![2, 3], vec![3]].into_iter().enumerate() {
        let Ok(Some(Step::Announce(announcement, ids))) = plan.next_step(&status, &view) else {
            panic!("the move is not announced");
        };
        assert_eq!(ids, expected);
        status.reports[index].announcement = announcement;
    }
    assert!(matches!(plan.next_step(&status, &view), Ok(Some(Step::Promote(_)))));
}

/// The report of the member 2, after a switchover has promoted it and the member 3, which is down.
fn promoted(has_quorum: bool) -> ClusterStatus {
    let mut status = status([Report { announcement: announcement(), has_quorum, ..report(2) }]);
    change_member(&mut status, 2, |entry| entry.is_learner = false);
    change_member(&mut status, 3, |entry| {
        (entry.is_learner, entry.contact) = (false, Contact::Silent)
    });
    status
}

#[test]
fn a_failover_forgets_no_standby_that_an_unfinished_switchover_has_promoted() {
    let mut status = promoted(false);
    assert_eq!(begin(&status, &[]).err(), Some(FailoverRejection::Forgotten("m3".into())));
    assert!(begin(&status, &[3]).is_ok());
    status.reports[0].members.remove(0);
    assert!(begin(&status, &[]).is_ok());
}

#[test]
fn the_status_does_not_take_a_given_member_that_is_down_for_one_of_the_other_site() {
    let mut status = ClusterStatus { gaps: 1, ..promoted(true) };
    status.reports[0].members.reverse();
    assert_eq!(status.concerns(), [Concern::UnfinishedMove("m1".into())]);
    status.reports[0].members.pop();
    assert_eq!(status.concerns(), []);
}

#[test]
fn a_standby_without_space_fails_the_status_and_stops_a_switchover() {
    for shortage in Shortage::ALL {
        let (mut status, _) = working(&members(Contact::Ordinary), 1);
        status.reports[0].shortage = Some(shortage);
        status.reports[0].has_quorum = shortage == Shortage::Quota;
        let concern = Concern::NoSpace(status.reports[0].name(), shortage);
        assert_eq!(status.check_space(), Err(concern.clone()));
        assert_eq!(status.concerns(), [concern]);
    }
}

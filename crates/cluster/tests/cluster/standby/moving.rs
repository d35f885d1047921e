//! The decisions of `etcdctl standby move` and `etcdctl standby status`. The voter is 1, and the
//! standbys are 2 and 3.

use cluster::standby::relocation::{Move, Step, View};
use cluster::standby::{Announcement, Concern, ReportPage, Shortage};

use super::*;

/// A working cluster with these members, as the standbys and the command see it.
fn working(members: &[Seat], leader: u64) -> (Survey, View) {
    let listing =
        |seat: &Seat| Listing { id: seat.id, cluster_id: CLUSTER, members: members.to_vec() };
    let current: Vec<Listing> = members.iter().map(listing).collect();
    let reports = [2, 3].map(|id| Report {
        has_quorum: true,
        members: members.to_vec(),
        listings: current.clone(),
        ..report(id)
    });
    (survey(reports), View { current, leader })
}

fn members(contact: Contact) -> Vec<Seat> {
    vec![Seat { contact, ..seat(1) }, seat(2), seat(3)]
}

#[test]
fn the_status_fails_from_the_first_step_of_a_move_to_its_last_whatever_the_flags() {
    for contact in [Contact::Ordinary, Contact::Standby(CLUSTER), Contact::Silent] {
        let mut members = members(contact);
        let mut leader = 1;
        let mut is_content = Vec::new();
        loop {
            let (survey, view) = working(&members, leader);
            is_content.push(survey.concerns().is_empty());
            let mut plan = Move::new(&survey, &[], true).expect("a move");
            match plan.next_step(&survey, &view).expect("a step") {
                Some(Step::Announce(..)) => panic!("these members take no announcements"),
                Some(Step::Promote(seat)) => members[seat.id as usize - 1].is_learner = false,
                Some(Step::Lead(seat)) => leader = seat.id,
                Some(Step::Remove(seat)) => members.retain(|member| member.id != seat.id),
                None => break,
            }
        }
        assert_eq!(is_content, [true, false, false, false, true]);
    }
}

#[test]
fn a_list_that_differs_stops_a_move_once_that_lasts_and_fails_the_status() {
    let differences: [fn(&mut Vec<Seat>); 3] = [
        |members| members.push(seat(4)),
        |members| members[2].is_learner = false,
        |members| members[2].peer_urls = vec!["http://other:2380".into()],
    ];
    for differ in differences {
        let (mut survey, same) = working(&members(Contact::Ordinary), 1);
        for index in 0..3 {
            let mut view = same.clone();
            differ(&mut view.current[index].members);
            let mut plan = Move::new(&survey, &[], true).expect("a move");
            assert!(plan.next_step(&survey, &view).is_err_and(|it| it.holds_move_up()));
            assert!(plan.next_step(&survey, &same).is_ok());
            assert!(plan.next_step(&survey, &view).is_err_and(|it| it.holds_move_up()));
            assert!(matches!(plan.next_step(&survey, &view), Err(Refusal::ListsDiffer(..))));
        }
        survey.reports.truncate(1);
        differ(&mut survey.reports[0].listings[0].members);
        let rejection = Refusal::ListsDiffer("m1".into(), "m2".into());
        assert_eq!(survey.concerns(), [Concern::Obstacle(rejection)]);
    }
}

#[test]
fn any_sign_of_another_cluster_stops_a_move_at_each_step_and_fails_the_status() {
    let signs: [fn(&mut Report); 3] = [
        |report| report.members[0].contact = Contact::Standby(8),
        |report| report.listings[0].cluster_id = 8,
        |report| report.successor = successor(8, &[]),
    ];
    for sign in signs {
        let (mut survey, view) = working(&members(Contact::Ordinary), 1);
        let mut plan = Move::new(&survey, &[], true).expect("a move");
        sign(&mut survey.reports[0]);
        let rejection = Move::new(&survey, &names(&[1]), true).expect_err("a refusal");
        assert!(matches!(rejection, Refusal::Elsewhere(_, 8) | Refusal::Superseded(_, 8)));
        assert_eq!(plan.next_step(&survey, &view), Err(rejection));
        assert!(!survey.concerns().is_empty());
    }
}

#[test]
fn a_move_promotes_no_standby_until_all_have_its_announcement() {
    let (mut survey, view) = working(&members(Contact::Ordinary), 1);
    survey
        .reports
        .iter_mut()
        .for_each(|report| report.announcement = Some(Announcement::default()));
    let mut plan = Move::new(&survey, &[], true).expect("a move");
    for (index, expected) in [vec![2, 3], vec![3]].into_iter().enumerate() {
        let Ok(Some(Step::Announce(announcement, ids))) = plan.next_step(&survey, &view) else {
            panic!("the move is not announced");
        };
        assert_eq!(ids, expected);
        survey.reports[index].announcement = Some(announcement);
    }
    assert!(matches!(plan.next_step(&survey, &view), Ok(Some(Step::Promote(_)))));
}

/// The report of the member 2, after a switchover has promoted it and the member 3, which is down.
fn promoted(has_quorum: bool) -> Survey {
    let staying = vec![seat(2), seat(3)];
    let announcement = Some(Announcement { cluster_id: CLUSTER, staying, leaving: vec![seat(1)] });
    let mut survey = survey([Report { announcement, has_quorum, ..report(2) }]);
    change_seat(&mut survey, 2, |seat| seat.is_learner = false);
    change_seat(&mut survey, 3, |seat| (seat.is_learner, seat.contact) = (false, Contact::Silent));
    survey
}

#[test]
fn a_takeover_forgets_no_standby_that_an_unfinished_move_has_promoted() {
    let mut survey = promoted(false);
    assert_eq!(begin(&survey, &[]).err(), Some(Refusal::Forgotten("m3".into())));
    assert!(begin(&survey, &[3]).is_ok());
    survey.reports[0].members.remove(0);
    assert!(begin(&survey, &[]).is_ok());
}

#[test]
fn the_status_does_not_take_a_given_member_that_is_down_for_one_of_the_other_site() {
    let mut survey = Survey { gaps: 1, ..promoted(true) };
    survey.reports[0].members.reverse();
    assert_eq!(survey.concerns(), [Concern::UnfinishedMove("m1".into())]);
    survey.reports[0].members.pop();
    assert_eq!(survey.concerns(), []);
}

#[test]
fn a_standby_without_space_fails_the_status_and_stops_a_move() {
    for shortage in Shortage::ALL {
        let (mut survey, _) = working(&members(Contact::Ordinary), 1);
        survey.shortages.insert(survey.reports[0].id, shortage);
        survey.reports[0].has_quorum = shortage == Shortage::Quota;
        let concern = Concern::NoSpace(survey.reports[0].name(), shortage);
        assert_eq!(survey.check_space(), Err(concern.clone()));
        assert_eq!(survey.concerns(), [concern]);
    }
}

#[test]
fn the_page_is_compatible_with_the_plain_report_of_earlier_releases() {
    let report = working(&members(Contact::Standby(CLUSTER)), 1).0.reports.remove(0);
    let old = serde_json::to_string(&report).expect("JSON");
    let page: ReportPage = serde_json::from_str(&old).expect("a page");
    assert_eq!(page, ReportPage { report: report.clone(), shortage: None });
    let new = serde_json::to_string(&ReportPage { shortage: Some(Shortage::Disk), ..page })
        .expect("JSON");
    assert_eq!(serde_json::from_str::<Report>(&new).expect("a report"), report);
}

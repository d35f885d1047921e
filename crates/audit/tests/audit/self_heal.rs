//! The verdicts of a member with self-healing, and the snapshots that wait for them.

use audit::{Effect, Event, Options, SelfHeal, Standing, Verdict};
use datadir::flaw::Flaw;
use testkit::auditor::Driver;

use crate::{Database, WithPeers as _, hash, sound};

fn start() -> Driver {
    Database::new().start(Options { self_heal: Some(SelfHeal::default()), ..Options::default() })
}

fn want_snapshot(member: &mut Driver, to: u64) -> Vec<Effect> {
    member.handle(Event::SnapshotWanted(raft::Message { to, ..raft::Message::default() }))
}

fn has_snapshot(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::SendSnapshot(_)))
}

#[test]
fn a_tie_is_decided_against_the_member_that_has_found_a_flaw() {
    for (flaw, other_standing, verdict) in [
        (Some(Flaw::ChangedHash(2)), Standing::Sound, Verdict::Corrupted),
        (None, Standing::Outvoted, Verdict::Unknown),
        (None, Standing::Sound, Verdict::Disputed),
    ] {
        let mut member = start();
        member.flaw = flaw;
        member.set_peers(&[(2, Some(8), other_standing)]);
        let is_expected =
            |effect: &Effect| matches!(effect, Effect::Audited(it) if it.verdict == verdict);
        assert!(member.next_audit().iter().any(is_expected), "{verdict:?}");
    }
}

#[test]
fn a_member_keeps_serving_against_a_majority_whose_confirmed_hash_has_changed() {
    for (confirmed, standing) in [(7, Standing::Sound), (8, Standing::Outvoted)] {
        let mut member = start();
        member.member.healing.has_known_origin = true;
        member.local.hash = hash(confirmed);
        member.repeat(1, &[sound(2, confirmed)]);
        member.local.hash = hash(7);
        assert_eq!(member.repeat(2, &[sound(2, 8), sound(3, 8)]), standing);
    }
}

#[test]
fn a_leader_whose_data_is_in_doubt_sends_no_snapshot_although_the_quorum_needs_it() {
    for (damage, remote, may_lead) in [(None, 8, true), (Some("a page".to_owned()), 7, false)] {
        let mut member = start();
        member.is_current = false;
        member.damage = damage;
        member.repeat(1, &[sound(2, remote)]);
        let mut effects =
            Vec::from_iter([2, 3].into_iter().flat_map(|to| want_snapshot(&mut member, to)));
        effects.extend(member.next_audit());
        assert!(!has_snapshot(&effects), "{effects:?}");
        assert_eq!(member.auditor.summary().permits.lead, may_lead);
    }
}

#[test]
fn a_snapshot_waits_for_some_more_audits_if_a_voter_is_there_to_compare() {
    for (is_third_current, expected) in [(true, 5), (false, 0)] {
        let mut member = start();
        member.set_peers(&[(2, None, Standing::Sound)]);
        member.responses.values_mut().for_each(|peer| peer.is_current = is_third_current);
        let sent = (0..9).position(|_| {
            assert!(!has_snapshot(&want_snapshot(&mut member, 3)));
            has_snapshot(&member.next_audit())
        });
        assert_eq!(sent, Some(expected));
    }
}

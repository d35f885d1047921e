//! What `etcdctl standby lost` may claim. The failover has kept the revision 10 of the standby 4.

use standby::lost::{Doubt, LostWrites, OldMember};

fn old_member(revision: i64, members: Option<&[u64]>) -> OldMember {
    OldMember { name: "m".into(), revision, members: members.map(<[u64]>::to_vec) }
}

#[test]
fn only_a_current_member_that_still_lists_the_source_proves_that_there_is_no_further_write() {
    let evaluate = |old_member, source| {
        let outcome = LostWrites::new(&[old_member], 10, source).expect("a verdict");
        assert_eq!(outcome.is_proved, outcome.doubts.is_empty());
        outcome.doubts
    };
    let name = || "m".to_owned();
    assert!(evaluate(old_member(10, Some(&[1, 4])), Some(4)).is_empty());
    assert_eq!(evaluate(old_member(12, None), Some(4)), [Doubt::NoQuorum(name())]);
    assert_eq!(evaluate(old_member(10, Some(&[1, 5])), Some(4)), [Doubt::Forced(name())]);
    assert_eq!(evaluate(old_member(10, Some(&[1])), None), [Doubt::Forced(name())]);
    assert_eq!(evaluate(old_member(10, Some(&[1, 5])), None), [Doubt::Unchecked]);
    assert_eq!(evaluate(old_member(9, Some(&[1, 4])), Some(4)), [Doubt::Earlier(name(), 9)]);
    assert_eq!(LostWrites::new(&[], 10, Some(4)), None);
}

#[test]
fn a_proof_holds_beside_a_member_that_is_behind_but_not_beside_another_history() {
    let evaluate = |other| {
        let outcome = LostWrites::new(&[old_member(12, Some(&[1, 4])), other], 10, Some(4));
        outcome.map(|result| (result.old_member, result.is_proved))
    };
    assert_eq!(evaluate(old_member(12, None)), Some((0, true)));
    assert_eq!(evaluate(old_member(9, None)), Some((0, true)));
    assert_eq!(evaluate(old_member(13, None)), Some((1, false)));
    assert_eq!(evaluate(old_member(11, Some(&[2]))), Some((0, false)));
}

//! What this member proposes in a cluster of an old version has the same effect under the rules of
//! older releases of etcd.

use api::Error;
use api::authpb::Permission;
use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::membershippb::ClusterVersionSetRequest;
use apply::compatibility::{Draft, is_due_for_txn, is_due_under_alarm};
use apply::{Answer, Command, Input, Outcome};
use auth::Identity;
use cluster::{Alarms, Version};
use pb::AlarmType;
use pb::request_op::Request;
use prost::Message;

use crate::member::Member;
use crate::txn_text;

const OLD: Option<Version> = Some(Version::new(3, 5, 0));

/// The operations of the transactions, each of which differs from the others for some release.
const OPS: [&str; 14] = [
    "put own/a 1",
    "put inbox 1 prev",
    "put own/b 1 lease=7",
    "put own/c 1 lease=404",
    "del own/old",
    "get own/a",
    "get own/a - 1",
    "get own/a - 4",
    "get own/a - 999",
    "get other",
    "[then put own/n 1]",
    "[then del own/old else put other 1]",
    "[then get own/a - 999]",
    "[then [then del own/old]]",
];

impl Member {
    /// A member of a 3.5 cluster at revision 4, compacted at 3. The user `app` may use the keys
    /// below `own/` and write `inbox`. The lease 7 has the key `other`.
    fn of_old_cluster(has_auth: bool, alarm: Option<AlarmType>) -> Self {
        let mut member = Self::new();
        member.set_up(1300, &ClusterVersionSetRequest { ver: "3.5.0".to_owned() });
        member.set_up(8, &pb::LeaseGrantRequest { id: 7, ttl: 10 });
        for text in ["then put other 1 lease=7", "then put own/old 1", "then put own/old 2"] {
            member.set_up(6, &txn_text::txn(text));
        }
        member.set_up(7, &pb::CompactionRequest { revision: 3, physical: false });
        member.set_up(1200, &pb::AuthRoleAddRequest { name: "app".to_owned() });
        for name in ["root", "app"].map(str::to_owned) {
            let add = pb::AuthUserAddRequest { name: name.clone(), ..Default::default() };
            member.set_up(1100, &add);
            member.set_up(1104, &pb::AuthUserGrantRoleRequest { user: name.clone(), role: name });
        }
        for (perm_type, key, end) in [(2, "own/", "own0"), (1, "inbox", "")] {
            let perm = Some(Permission { perm_type, key: key.into(), range_end: end.into() });
            let grant = pb::AuthRoleGrantPermissionRequest { name: "app".to_owned(), perm };
            member.set_up(1203, &grant);
        }
        if has_auth {
            member.set_up(1000, &pb::AuthEnableRequest {});
        }
        if let Some(alarm) = alarm {
            member.set_up(10, &pb::AlarmRequest { action: 1, member_id: 1, alarm: alarm.into() });
        }
        member
    }

    fn set_up(&mut self, number: u32, message: &impl Message) {
        let message = message.encode_to_vec();
        self.apply_as_app(OpRef::new(number, &message).expect("a request")).expect("set up");
    }

    fn user(&self) -> Identity {
        Identity::new("app", self.applier.auth().revision())
    }

    fn apply_as_app(&mut self, op: OpRef<'_>) -> Result<Outcome, Error> {
        let user = self.user();
        self.apply_as((user.name.as_bytes(), user.revision), op)
            .replies
            .pop()
            .expect("a reply")
            .result
    }

    fn prepare(&mut self, op: OpRef<'_>) -> Result<Vec<u8>, Error> {
        let mut draft = Box::new(Draft::new(op));
        draft.user = self.user();
        let mut out = self.handle(Input::Command { token: 1, command: Command::Prepare(draft) });
        let Some((_, Answer::Prepared(draft))) = out.answers.pop() else { panic!("no answer") };
        draft.map(|draft| draft.op().message().to_vec())
    }

    fn revision(&self) -> i64 {
        self.applier.reader().current_revision()
    }
}

/// The store's revision after etcd 3.5.21 has applied a transaction that another member has
/// proposed.
fn revision_on_old_member(message: &[u8], has_auth: bool, is_full: bool) -> i64 {
    let mut txn = pb::TxnRequest::decode(message).expect("a transaction");
    for ops in [&mut txn.success, &mut txn.failure] {
        ops.retain(|op| !matches!(op.request, Some(Request::RequestRange(_))));
    }
    let is_rejected = txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(Request::RequestPut(put)) => is_full || (has_auth && put.key == "other"),
        _ => false,
    });
    let mut member = Member::of_old_cluster(false, None);
    if !is_rejected {
        let _ = member.apply_as_app(OpRef::Txn(&txn.encode_to_vec()));
    }
    member.revision()
}

#[test]
fn a_transaction_has_the_same_response_and_the_same_effect_on_old_members() {
    let texts = OPS.iter().flat_map(|first| OPS.map(|second| (first, second)));
    let texts = texts.flat_map(|(first, second)| {
        [format!("then {first} ; {second}"), format!("then {first} else {second}")]
    });
    let mut differed = 0;
    for text in texts {
        let txn = txn_text::txn(&text);
        let message = txn.encode_to_vec();
        for (has_auth, is_full) in [(false, false), (true, false), (false, true)] {
            let new = || Member::of_old_cluster(has_auth, is_full.then_some(AlarmType::Nospace));
            let mut unprepared = new();
            let mut member = new();
            let expected = unprepared.apply_as_app(OpRef::Txn(&message));
            // The RPC layer may not have heard of the alarm yet.
            let proposed = match is_due_for_txn(&txn, has_auth, || OLD, || false) {
                true => member.prepare(OpRef::Txn(&message)),
                false => Ok(message.clone()),
            };
            let response = proposed.clone().and_then(|txn| member.apply_as_app(OpRef::Txn(&txn)));
            let case = format!("{text}, authentication {has_auth}, full {is_full}");
            assert_eq!(response, expected, "{case}");
            assert_eq!(member.revision(), unprepared.revision(), "{case}");
            let on_old = |message: &[u8]| revision_on_old_member(message, has_auth, is_full);
            if let Ok(proposed) = proposed {
                assert_eq!(on_old(&proposed), member.revision(), "{case}");
            }
            differed += usize::from(on_old(&message) != unprepared.revision());
        }
    }
    assert!(differed > 100, "only {differed} cases need a precaution");
}

#[test]
fn what_is_committed_after_the_preparation_stops_a_transaction_on_all_members() {
    let mut member = Member::of_old_cluster(false, None);
    let mut prepared = |text| member.prepare(OpRef::Txn(&txn_text::txn(text).encode_to_vec()));
    let with_range = prepared("then put own/a 1 ; get own/a - 3").expect("valid");
    let nested = prepared("then del own/old ; [then put own/a 1]").expect("valid");

    let mut full = Member::of_old_cluster(false, Some(AlarmType::Nospace));
    assert_eq!(full.apply_as_app(OpRef::Txn(&nested)), Err(Error::NoSpace));
    assert_eq!(revision_on_old_member(&nested, false, true), full.revision());

    member.set_up(7, &pb::CompactionRequest { revision: 4, physical: false });
    assert_eq!(member.apply_as_app(OpRef::Txn(&with_range)), Err(Error::Compacted));
    let outer = pb::TxnRequest::decode(&with_range[..]).expect("a transaction");
    assert!(matches!(outer.success[..], [pb::RequestOp { request: Some(Request::RequestTxn(_)) }]));
}

#[test]
fn only_puts_that_older_releases_overlook_are_counted() {
    for (text, expected) in [
        ("then put own/a 1", 0),
        ("then [then del own/old]", 0),
        ("then [then put own/n 1] else put own/a 1", 0),
        ("then [then put own/n 1]", 1),
        ("then del own/old ; [then [then put own/n 1]]", 1),
    ] {
        let message = txn_text::txn(text).encode_to_vec();
        let mut member = Member::of_old_cluster(false, None);
        let prepared = member.prepare(OpRef::Txn(&message)).expect("valid");
        member.apply_as_app(OpRef::Txn(&prepared)).expect("applied");
        assert_eq!(member.applier.stats().hidden_puts, 0, "{text}");
        member.apply_as_app(OpRef::Txn(&message)).expect("applied");
        assert_eq!(member.applier.stats().hidden_puts, expected, "{text}");
    }
}

#[test]
fn under_an_alarm_nothing_is_proposed_that_this_member_would_reject() {
    let delete = |key| txn_text::delete(&[key]).encode_to_vec();
    let permitted_delete = delete("own/old");
    let other = delete("other");
    let revoke = pb::LeaseRevokeRequest { id: 7 }.encode_to_vec();
    let cases = [
        (AlarmType::Nospace, OpRef::DeleteRange(&permitted_delete), Ok(permitted_delete.clone())),
        (AlarmType::Nospace, OpRef::DeleteRange(&other), Err(Error::PermissionDenied)),
        (AlarmType::Nospace, OpRef::LeaseRevoke(&revoke), Err(Error::PermissionDenied)),
        (AlarmType::Corrupt, OpRef::AuthDisable(b""), Err(Error::PermissionDenied)),
        (AlarmType::Corrupt, OpRef::DeleteRange(&permitted_delete), Err(Error::Corrupt)),
    ];
    for (alarm, op, expected) in cases {
        assert!(is_due_under_alarm(op, OLD));
        assert!(!is_due_under_alarm(op, Some(Version::new(3, 6, 0))));
        assert_eq!(Member::of_old_cluster(true, Some(alarm)).prepare(op), expected, "{op:?}");
    }
    assert!(!is_due_under_alarm(OpRef::Alarm(b""), OLD));
}

/// All sequences of four changes of three alarms, against the rule of 3.5.
#[test]
fn entries_are_rejected_for_the_alarm_that_3_5_heeds_also_after_a_restart() {
    const ALARMS: [(u64, AlarmType); 3] =
        [(1, AlarmType::Nospace), (2, AlarmType::Nospace), (1, AlarmType::Corrupt)];
    let put = txn_text::put(&["a", "1"]).encode_to_vec();
    for sequence in 0..3_usize.pow(4) {
        let mut member = Member::of_old_cluster(false, None);
        let mut raised = [false; 3];
        let mut enforced_alarm = None;
        for step in 0..4 {
            let at = sequence / 3_usize.pow(step) % 3;
            let (member_id, alarm) = ALARMS[at];
            let has = |raised: [bool; 3], kind| (0..3).any(|at| raised[at] && ALARMS[at].1 == kind);
            let had = has(raised, alarm);
            raised[at] = !raised[at];
            if had != has(raised, alarm) {
                enforced_alarm = (!had).then_some(alarm);
            }
            let action = if raised[at] { 1 } else { 2 };
            member.set_up(10, &pb::AlarmRequest { action, member_id, alarm: alarm.into() });
            let expected = enforced_alarm.map(|alarm| match alarm {
                AlarmType::Corrupt => Error::Corrupt,
                _ => Error::NoSpace,
            });
            assert_eq!(member.apply_as_app(OpRef::Put(&put)).err(), expected, "{sequence}, {step}");
            assert_eq!(member.prepare(OpRef::Put(&put)).is_err(), raised.contains(&true));
            let restored = Alarms::restore(member.applier.backend()).expect("alarms");
            let lapsed = |alarms: &Alarms| [1, 2].map(|alarm| alarms.is_lapsed(alarm));
            assert_eq!(lapsed(&restored), lapsed(member.applier.alarms()), "{sequence}, {step}");
        }
        member.set_up(1300, &ClusterVersionSetRequest { ver: "3.6.0".to_owned() });
        assert_eq!(member.apply_as_app(OpRef::Put(&put)).is_err(), raised.contains(&true));
    }
}

#[test]
fn fields_that_etcd_has_passed_on_without_knowing_them_are_skipped() {
    let mut member = Member::of_old_cluster(false, None);
    let with_other_type = b"\x08\x09\x10\x08\x15\x01\x00\x00\x00";
    let granted = member.apply_as_app(OpRef::LeaseGrant(with_other_type));
    assert_eq!(granted, Ok(Outcome::LeaseGrant { revision: 4, id: 8, ttl: 9 }));
    let with_unmatched_group = b"\x0a\x01a\x7b\x74";
    assert!(member.apply_as_app(OpRef::Put(with_unmatched_group)).is_ok());
    assert_eq!(member.revision(), 5);
}

#[test]
fn a_leader_ends_no_lease_under_corrupt() {
    for (alarm, expected) in [(AlarmType::Nospace, 1), (AlarmType::Corrupt, 0)] {
        let mut member = Member::of_old_cluster(false, Some(alarm));
        let due = apply::LeasesDue { expired: vec![7], ..Default::default() };
        let out = member.handle(Input::LeasesDue(due));
        assert_eq!(out.lease_requests[0].revocations.len(), expected, "{alarm:?}");
    }
}

#[test]
fn usual_transactions_and_clusters_of_this_version_need_no_preparation() {
    let update = txn_text::txn("if mod(a)=3 then put a 1 lease=7 else get a");
    assert!(!is_due_for_txn(
        &update,
        false,
        || unreachable!("no version"),
        || unreachable!("no release")
    ));
    for op in OPS {
        let txn = txn_text::txn(&format!("then put a 1 ; {op}"));
        let is_due = |may_have_3_7_0| {
            is_due_for_txn(&txn, true, || Some(Version::new(3, 7, 0)), || may_have_3_7_0)
        };
        assert!(!is_due(false), "{op}");
        // Only nested transactions concern that release.
        let is_nested = matches!(txn.success[1].request, Some(Request::RequestTxn(_)));
        assert_eq!(is_due(true), is_nested, "{op}");
    }
}

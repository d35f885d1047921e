//! Which writes and leases may be proposed while others are in flight.

use api::Error;
use api::authpb::{Permission, UserAddOptions, permission};
use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::range::prefix_end;
use api::request::PutRequestRef;
use mvcc::quota::{InDoubtReservations, QueuePosition, QuotaDecision, QuotaReservation, Sharing};
use prost::Message as _;

use super::{put, with_rules};
use crate::harness::Member;

const SINGLE_MEMBER: Sharing = Sharing { members: 1, request_bytes_max: 1000 };

fn empty_put(key: &str) -> PutRequestRef<'_> {
    PutRequestRef { key: key.as_bytes(), ..PutRequestRef::default() }
}

fn ignore_value_put(key: &str) -> PutRequestRef<'_> {
    PutRequestRef { ignore_value: true, ..empty_put(key) }
}

fn check_admission(member: &Member, puts: &[PutRequestRef<'_>]) -> Result<QuotaDecision, Error> {
    member.store.reader().admit(puts, None, SINGLE_MEMBER, |_| Ok(()))
}

#[track_caller]
fn expect_admitted(outcome: Result<QuotaDecision, Error>) -> QuotaReservation {
    let Ok(QuotaDecision::Go(Some(reservation))) = outcome else { panic!("{outcome:?}") };
    reservation
}

#[track_caller]
fn expect_queued(outcome: Result<QuotaDecision, Error>) -> QueuePosition {
    let Ok(QuotaDecision::Wait(position)) = outcome else { panic!("{outcome:?}") };
    position
}

#[test]
fn writes_wait_in_order_for_those_that_may_fill_their_prefix() {
    let mut member = with_rules("t/* keys=1");
    let reader = member.store.reader();
    let first = expect_admitted(check_admission(&member, &[empty_put("t/a/1")]));
    let second = expect_queued(check_admission(&member, &[empty_put("t/a/2")]));
    let third = expect_queued(check_admission(&member, &[empty_put("t/a/3")]));
    expect_admitted(check_admission(&member, &[empty_put("t/b/1")]));
    assert!(!second.is_due());

    // The first write has had no effect.
    drop(first);
    assert!(second.is_due() && !third.is_due());
    expect_queued(check_admission(&member, &[empty_put("t/a/4")]));
    let second =
        expect_admitted(
            reader.admit(&[empty_put("t/a/2")], Some(second), SINGLE_MEMBER, |_| Ok(())),
        );
    put(&mut member, "t/a/2", 5);
    drop(second);
    assert!(third.is_due());
    let outcome = reader.admit(&[empty_put("t/a/3")], Some(third), SINGLE_MEMBER, |_| Ok(()));
    assert_eq!(outcome.err(), Some(Error::NoSpace));
    let _updates: Vec<_> = (0..100)
        .map(|_| expect_admitted(check_admission(&member, &[empty_put("t/a/2")])))
        .collect();
}

#[test]
fn only_a_write_without_space_blocks_those_of_other_threads() {
    let member = with_rules("a/ keys=9");
    let reservations: Vec<_> =
        (0..9).map(|_| expect_admitted(check_admission(&member, &[empty_put("a/1")]))).collect();
    let mut positions: Vec<_> =
        (0..9).map(|_| expect_queued(check_admission(&member, &[empty_put("a/1")]))).collect();
    drop(reservations);
    let recheck = |position| {
        member.store.reader().admit(&[empty_put("a/1")], Some(position), SINGLE_MEMBER, |_| Ok(()))
    };
    assert!(!positions[1..].iter().any(QueuePosition::is_due));
    expect_admitted(recheck(positions.remove(0)));
    for moves in 1..9 {
        let last = positions.pop().expect("a place");
        assert_eq!((last.is_due(), last.recheck_count()), (true, moves));
        expect_admitted(recheck(last));
    }
}

#[test]
fn an_update_that_does_not_grow_is_admitted_while_another_is_applied() {
    let mut member = with_rules("a/ bytes=100");
    put(&mut member, "a/1", 100);
    put(&mut member, "a/1", 200);
    let reader = member.store.reader();
    assert!(!reader.admits(b"a/1", &[0; 198]));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (0..20_000).for_each(|_| put(&mut member, "a/1", 200)));
        while !writer.is_finished() {
            assert!(reader.admits(b"a/1", &[0; 197]));
        }
    });
}

#[test]
fn each_member_reserves_only_its_share() {
    let reader = with_rules("a/ keys=30").store.reader();
    let three = Sharing { members: 3, ..SINGLE_MEMBER };
    let create = || reader.admit(&[empty_put("a/1")], None, three, |_| Ok(()));
    let _reservations: Vec<_> = (0..10).map(|_| expect_admitted(create())).collect();
    expect_queued(create());
}

#[test]
fn a_value_that_is_stored_again_reserves_what_it_may_have_become() {
    let mut member = with_rules("a/ written=2000/1h");
    put(&mut member, "a/1", 10);
    let reservations: Vec<_> = (0..3)
        .map(|_| expect_admitted(check_admission(&member, &[ignore_value_put("a/1")])))
        .collect();
    expect_queued(check_admission(&member, &[ignore_value_put("a/1")]));
    drop(reservations);
    for key in ["a/2", "a/3"] {
        put(&mut member, key, 900);
    }
    expect_admitted(check_admission(&member, &[ignore_value_put("a/1"), ignore_value_put("a/2")]));
    assert_eq!(
        check_admission(&member, &[ignore_value_put("a/2"), ignore_value_put("a/3")]).err(),
        Some(Error::NoSpace)
    );
}

#[test]
fn a_thousand_small_values_are_stored_again_in_one_round_trip_if_they_are_pinned() {
    let mut member = with_rules("a/ written=50MiB/1m");
    put(&mut member, "a/small", 10);
    put(&mut member, "a/medium", 60_000);
    put(&mut member, "a/large", 1 << 20);
    let reader = member.store.reader();
    let sharing = Sharing { members: 3, request_bytes_max: 3 << 19 };
    // A member's share is a third of 54 MiB, and a put that is not pinned reserves 1.5 MiB of it.
    for (key, expected) in [("a/small", 1000), ("a/medium", 290), ("a/large", 12)] {
        assert!(reader.pin_value(key.as_bytes()).is_none(), "a single put needs no pin");
        let send = |_| {
            let value = reader.pin_value(key.as_bytes());
            let put = value
                .as_ref()
                .map_or(ignore_value_put(key), |value| value.resolve(ignore_value_put(key)));
            reader.admit(&[put], None, sharing, |_| Ok(()))
        };
        let results: Vec<_> = (0..1000).map(send).collect();
        let sent = results.iter().filter(|outcome| matches!(outcome, Ok(QuotaDecision::Go(_))));
        assert_eq!(sent.count(), expected, "{key}");
    }
}

#[test]
fn an_in_doubt_reservation_lasts_until_a_later_probe_is_applied() {
    let member = with_rules("a/ keys=1");
    let mut in_doubt = InDoubtReservations::default();
    in_doubt.on_probe(1);
    in_doubt.add(expect_admitted(check_admission(&member, &[empty_put("a/1")])));
    in_doubt.on_probe(2);
    in_doubt.on_probe(3);
    in_doubt.on_applied(1);
    let position = expect_queued(check_admission(&member, &[empty_put("a/2")]));
    in_doubt.on_applied(3);
    assert!(position.is_due() && in_doubt.is_empty());
}

#[test]
fn a_user_without_permission_reserves_nothing() {
    let mut member = with_rules("a/ keys=1");
    let reader = member.store.reader();
    let admit_unauthorized =
        || reader.admit(&[empty_put("a/2")], None, SINGLE_MEMBER, |_| Err(Error::PermissionDenied));
    assert!(matches!(admit_unauthorized(), Ok(QuotaDecision::Go(None))));
    put(&mut member, "a/1", 3);
    assert_eq!(admit_unauthorized().err(), Some(Error::PermissionDenied));
}

#[test]
fn only_a_user_whose_prefixes_are_all_full_gets_no_lease() {
    let mut member = with_rules("t/* keys=1\nu0 keys=1\nu1 keys=1\nr/ keys=1 report-only");
    for key in ["t/a/1", "t/b/1", "t/in-no-child", "u0", "u1", "r/1"] {
        put(&mut member, key, 20);
    }
    let prefix = |key: &'static str| (key, prefix_end(key.as_bytes()));
    let cases = [
        ("root", vec![prefix("t/a/")], true),
        ("one", vec![prefix("t/a/")], false),
        ("two", vec![prefix("t/a/"), prefix("t/b/deep/")], false),
        ("key", vec![("t/x", "".into())], false),
        ("adjacent", vec![("u0", "u2".into())], false),
        ("beyond", vec![("u0", "u3".into())], true),
        ("endless", vec![("u1", "\0".into())], true),
        ("other", vec![prefix("t/a/"), prefix("t/c/")], true),
        ("children", vec![prefix("t/")], true),
        ("reported", vec![prefix("r/")], true),
        ("reader", vec![], true),
    ];
    let mut users = auth::Store::restore(&mut member.backend).expect("no users");
    let mut change = |op: OpRef<'_>| {
        let response =
            users.apply(op, (1, 1), &mut member.backend, &mut Vec::new(), &mut Vec::new());
        response.expect("a request").expect("a change");
    };
    for (name, ranges, _) in &cases {
        let name = || (*name).to_owned();
        let options = Some(UserAddOptions { no_password: true });
        let user = pb::AuthUserAddRequest { name: name(), options, ..Default::default() };
        change(OpRef::AuthUserAdd(&user.encode_to_vec()));
        change(OpRef::AuthRoleAdd(&pb::AuthRoleAddRequest { name: name() }.encode_to_vec()));
        let grant = pb::AuthUserGrantRoleRequest { user: name(), role: name() };
        change(OpRef::AuthUserGrantRole(&grant.encode_to_vec()));
        let writable = ranges.iter().cloned().map(|range| (permission::Type::Write, range));
        for (kind, (key, range_end)) in writable.chain([(permission::Type::Read, prefix("z"))]) {
            let perm = Some(Permission { perm_type: kind.into(), key: key.into(), range_end });
            let grant = pb::AuthRoleGrantPermissionRequest { name: name(), perm };
            change(OpRef::AuthRoleGrantPermission(&grant.encode_to_vec()));
        }
    }
    change(OpRef::AuthEnable(&[]));
    for (name, _, is_granted) in cases {
        let user = auth::Identity::new(name, users.reader().revision());
        let response = member.store.reader().admit_lease(users.reader(), &user);
        assert_eq!(response.is_ok(), is_granted, "{name}");
    }
}

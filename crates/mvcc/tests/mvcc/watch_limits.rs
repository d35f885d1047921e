//! What clients notice of the hub's limits: the size of responses, pauses, and changes of
//! permissions.

use std::time::Duration;

use api::authpb::{Permission, permission};
use api::etcdserverpb as pb;
use api::internal::OpRef;
use api::key_value::KeyValueRef;
use mvcc::watch::{Command, Create, Hub, Kind, Options, Response};
use platform::MemDisk;
use prost::Message as _;

use crate::harness::Member;

const MIB: usize = 1 << 20;

struct Fixture {
    member: Member,
    users: auth::Store,
    hub: Hub,
    out: Vec<Response>,
}

impl Fixture {
    fn new(reserve_bytes: usize) -> Self {
        Self::with_options(Options { reserve_bytes, ..Options::default() })
    }

    fn with_options(options: Options) -> Self {
        let mut member = Member::open(MemDisk::new());
        let users = auth::Store::restore(&mut member.backend).expect("no users");
        let mut hub = Hub::new(options, member.store.reader());
        hub.set_users(users.reader());
        Self { member, users, hub, out: Vec::new() }
    }

    /// Writes one revision with values of these sizes.
    fn put(&mut self, prefix: &str, sizes: &[usize]) {
        let mut txn = self.member.store.begin(&mut self.member.backend, true);
        for (number, size) in sizes.iter().enumerate() {
            let key = format!("{prefix}{number}");
            txn.put(key.as_bytes(), &vec![0; *size], 0, false).expect("a put");
        }
        let batch = txn.finish().expect("events");
        self.hub.notify(&batch, &mut self.out);
    }

    fn watch(&mut self, create: Create) {
        self.hub.command(Command::Create(create), &mut self.out);
    }

    fn compact(&mut self) {
        let revision = self.member.store.revision();
        self.member.store.compact(&mut self.member.backend, revision).expect("a compaction");
    }

    /// Lets all clients read until nothing more comes.
    fn read_all(&mut self) -> Vec<Response> {
        let mut read = Vec::new();
        let mut steps = 0..1_000_000;
        while !self.out.is_empty() || self.hub.has_work() {
            steps.next().expect("an idle hub");
            for response in std::mem::take(&mut self.out) {
                let stream = response.stream;
                self.hub.command(Command::Ack { stream, responses: 1 }, &mut self.out);
                read.push(response);
            }
            self.hub.sync(Duration::ZERO, &mut self.out).expect("a sound store");
        }
        assert_eq!(self.hub.borrowed_bytes(), 0);
        read
    }

    fn change_users(&mut self, op: OpRef<'_>) {
        let backend = &mut self.member.backend;
        let response = self.users.apply(op, (1, 1), backend, &mut Vec::new(), &mut Vec::new());
        response.expect("a request").expect("a change");
    }

    fn update_hub_users(&mut self) {
        self.hub.set_users(self.users.reader());
    }

    /// Adds a user with a role of the same name, which may read the keys from `a` up to `c`.
    fn add_user(&mut self, name: &str) {
        let options = Some(api::authpb::UserAddOptions { no_password: true });
        let user = pb::AuthUserAddRequest { name: name.into(), options, ..Default::default() };
        self.change_users(OpRef::AuthUserAdd(&user.encode_to_vec()));
        let role = pb::AuthRoleAddRequest { name: name.into() };
        self.change_users(OpRef::AuthRoleAdd(&role.encode_to_vec()));
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        self.change_users(OpRef::AuthUserGrantRole(&grant.encode_to_vec()));
        self.grant(name, "c");
    }

    /// Lets a role read the keys from `a` up to `range_end`.
    fn grant(&mut self, role: &str, range_end: &'static str) {
        let perm_type = permission::Type::Read.into();
        let perm = Some(Permission { perm_type, key: "a".into(), range_end: range_end.into() });
        let grant = pb::AuthRoleGrantPermissionRequest { name: role.into(), perm };
        self.change_users(OpRef::AuthRoleGrantPermission(&grant.encode_to_vec()));
    }

    fn with_users() -> Self {
        let mut fixture = Self::new(0);
        for name in ["root", "ann", "bob"] {
            fixture.add_user(name);
        }
        fixture.change_users(OpRef::AuthEnable(&[]));
        fixture.update_hub_users();
        fixture
    }
}

fn prefix_watch(stream: u64, prefix: &str) -> Create {
    let key = prefix.to_owned().into();
    Create { stream, key, range_end: format!("{prefix}~").into(), ..Create::default() }
}

/// A watcher of a client whose certificate names `user`.
fn user_watch(stream: u64, user: &str) -> Create {
    Create { user: Some(auth::Identity::new(user, 0)), ..prefix_watch(stream, "a") }
}

fn revisions(response: &Response) -> Vec<i64> {
    let Kind::Events { events, .. } = &response.kind else { return Vec::new() };
    events.iter().map(|event| KeyValueRef::decode(&event.kv).expect("a row").mod_revision).collect()
}

fn revisions_of(responses: &[Response], stream: u64) -> Vec<i64> {
    responses.iter().filter(|response| response.stream == stream).flat_map(revisions).collect()
}

fn is_denied(responses: &[Response], stream: u64) -> bool {
    let last = responses.iter().rfind(|response| response.stream == stream);
    last.is_some_and(|last| matches!(last.kind, Kind::Denied(api::Error::PermissionDenied)))
}

#[test]
fn responses_are_split_between_revisions_and_report_their_last_revision() {
    let small: &[usize] = &[100_000];
    let history = [small, &[10], &[300_000; 3], small, small, &[450_000], small, &[10, 10]];
    for (prev_kv, is_live) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut fixture = Fixture::new(0);
        let create = Create { prev_kv, start_revision: 2, ..prefix_watch(1, "k") };
        if is_live {
            fixture.watch(create.clone());
        }
        let mut expected = Vec::new();
        for sizes in history.repeat(3) {
            fixture.put("k", sizes);
            expected.extend(sizes.iter().map(|_| fixture.member.store.revision()));
        }
        if !is_live {
            fixture.watch(create);
        }
        let responses = fixture.read_all();
        assert_eq!(revisions_of(&responses, 1), expected);
        let mut last_revision = 1;
        for response in &responses[1..] {
            let revisions = revisions(response);
            assert!(revisions[0] > last_revision, "a revision is in one response");
            last_revision = response.revision;
            assert_eq!(revisions.last(), Some(&last_revision));
            let is_small = response.bytes() <= Options::default().response_bytes_max;
            assert!(is_small || revisions[0] == last_revision, "{revisions:?}");
        }
    }
}

#[test]
fn a_response_split_after_many_small_revisions_reports_its_last_revision() {
    let mut fixture = Fixture::new(0);
    (0..2500).for_each(|_| fixture.put("k", &[1]));
    fixture.watch(Create { start_revision: 1, ..prefix_watch(1, "k") });
    let responses = fixture.read_all();
    assert_eq!(revisions_of(&responses, 1), Vec::from_iter(2..=2501));
    assert!(responses.len() > 2, "the history is cut");
    for response in &responses[1..] {
        assert_eq!(revisions(response).last(), Some(&response.revision));
    }
}

/// etcd keeps 130 responses, after 4 MiB in the kernel.
#[test]
fn a_paused_watcher_survives_the_compaction_that_it_survives_in_etcd() {
    for is_live in [true, false] {
        let mut fixture = Fixture::new(512 * MIB);
        let create = Create { start_revision: 2, ..prefix_watch(1, "k") };
        if is_live {
            fixture.watch(create.clone());
        }
        (0..4000).for_each(|_| fixture.put("k", &[1000]));
        (0..130).for_each(|_| fixture.put("k", &[100_000]));
        if !is_live {
            fixture.watch(create);
        }
        while fixture.hub.has_work() {
            fixture.hub.sync(Duration::ZERO, &mut fixture.out).expect("a sound store");
        }
        fixture.compact();
        assert_eq!(revisions_of(&fixture.read_all(), 1), (2..=4131).collect::<Vec<_>>());
    }
}

#[test]
fn paused_streams_share_their_events_and_fall_behind_when_the_memory_pool_is_used_up() {
    const STREAMS: u64 = 1000;
    let mut fixture = Fixture::new(8 * MIB);
    (0..STREAMS).for_each(|stream| fixture.watch(prefix_watch(stream, "k")));
    (0..10).for_each(|_| fixture.put("k", &[300_000]));
    assert_eq!(fixture.hub.stats().slow_watchers, 0);
    (0..30).for_each(|_| fixture.put("k", &[300_000]));
    assert_eq!(fixture.hub.stats().slow_watchers as u64, STREAMS);
    assert!(fixture.hub.borrowed_bytes() < 8 * MIB + 400_000);
    for stream in 1..STREAMS {
        fixture.hub.command(Command::Close { stream }, &mut fixture.out);
    }
    assert_eq!(revisions_of(&fixture.read_all(), 0), (2..=41).collect::<Vec<_>>());
}

#[test]
fn paused_streams_with_events_of_their_own_hold_little_each_and_miss_nothing() {
    const STREAMS: u64 = 200;
    const REVISIONS: i64 = 400;
    for fragment in [false, true] {
        let options = Options { crowded_bytes: MIB, reserve_bytes: MIB, ..Options::default() };
        let mut fixture = Fixture::with_options(options);
        (0..REVISIONS).for_each(|_| fixture.put("k", &[4000]));
        // Each catches up alone, so it gets its own copy of the events.
        for stream in 0..STREAMS {
            fixture.watch(Create { start_revision: 2, fragment, ..prefix_watch(stream, "k") });
            while fixture.hub.has_work() {
                fixture.hub.sync(Duration::ZERO, &mut fixture.out).expect("a sound store");
            }
        }
        let buffered_bytes: usize = fixture.out.iter().map(Response::bytes).sum();
        assert!(buffered_bytes < 4 * MIB + STREAMS as usize * (48 << 10), "{buffered_bytes}");
        let responses = fixture.read_all();
        for stream in 0..STREAMS {
            assert!(revisions_of(&responses, stream).into_iter().eq(2..=REVISIONS + 1));
        }
    }
}

#[test]
fn a_stream_that_never_reads_leaves_some_of_the_memory_pool_to_others() {
    let mut fixture = Fixture::new(8 * MIB);
    fixture.watch(prefix_watch(1, "a"));
    fixture.watch(prefix_watch(2, "b"));
    (0..100).for_each(|_| fixture.put("a", &[100_000]));
    (0..20).for_each(|_| fixture.put("b", &[100_000]));
    fixture.compact();
    let responses = fixture.read_all();
    assert_eq!(revisions_of(&responses, 2), (102..=121).collect::<Vec<_>>());
    let last = responses.iter().rfind(|response| response.stream == 1).expect("a response");
    assert!(matches!(last.kind, Kind::Compacted { .. }));
}

#[test]
fn a_watcher_is_cancelled_however_its_user_loses_the_permission() {
    let name = || "ann".to_owned();
    let user = pb::AuthUserDeleteRequest { name: name() }.encode_to_vec();
    let role = pb::AuthRoleDeleteRequest { role: name() }.encode_to_vec();
    let role_revocation =
        pb::AuthUserRevokeRoleRequest { name: name(), role: name() }.encode_to_vec();
    let permission = pb::AuthRoleRevokePermissionRequest {
        role: name(),
        key: "a".into(),
        range_end: "c".into(),
    }
    .encode_to_vec();
    for change in [
        OpRef::AuthUserDelete(&user),
        OpRef::AuthRoleDelete(&role),
        OpRef::AuthUserRevokeRole(&role_revocation),
        OpRef::AuthRoleRevokePermission(&permission),
    ] {
        let mut fixture = Fixture::with_users();
        fixture.watch(user_watch(1, "ann"));
        fixture.watch(user_watch(2, "bob"));
        fixture.watch(user_watch(3, "root"));
        fixture.put("a", &[1]);
        fixture.change_users(change);
        fixture.update_hub_users();
        fixture.put("a", &[1]);
        // The RPC layer has checked this request before the change.
        fixture.watch(Create { start_revision: 2, ..user_watch(4, "ann") });
        let responses = fixture.read_all();
        let received = [1, 2, 3, 4].map(|stream| revisions_of(&responses, stream));
        assert_eq!(received, [vec![2], vec![2, 3], vec![2, 3], vec![]]);
        let denied = [1, 2, 3, 4].map(|stream| is_denied(&responses, stream));
        assert_eq!(denied, [true, false, false, true]);
        assert_eq!(fixture.hub.stats().watchers, 2);
    }
}

#[test]
fn a_watcher_ends_at_its_first_forbidden_event_and_not_before() {
    for is_behind in [false, true] {
        let mut fixture = Fixture::with_users();
        let watch = |fixture: &mut Fixture| {
            fixture.watch(Create {
                start_revision: 2,
                range_end: "c".into(),
                ..user_watch(1, "ann")
            });
        };
        if !is_behind {
            watch(&mut fixture);
        }
        let revocation = pb::AuthRoleRevokePermissionRequest {
            role: "ann".into(),
            key: "a".into(),
            range_end: "c".into(),
        };
        fixture.change_users(OpRef::AuthRoleRevokePermission(&revocation.encode_to_vec()));
        fixture.update_hub_users();
        fixture.put("z", &[1]);
        fixture.grant("ann", "b1");
        fixture.update_hub_users();
        fixture.put("a", &[1]);
        // Only the first key of this revision is permitted.
        fixture.put("b", &[1, 1]);
        fixture.put("a", &[1]);
        if is_behind {
            watch(&mut fixture);
        }
        let responses = fixture.read_all();
        assert_eq!(revisions_of(&responses, 1), [3]);
        assert_eq!(responses[1].revision, 3);
        assert!(is_denied(&responses, 1));
        assert_eq!(fixture.hub.stats().watchers, 0);
    }
}

#[test]
fn a_watcher_from_before_authentication_needs_a_user() {
    let mut fixture = Fixture::new(0);
    fixture.watch(user_watch(1, ""));
    fixture.watch(user_watch(2, "root"));
    fixture.add_user("root");
    fixture.update_hub_users();
    fixture.put("a", &[1]);
    fixture.change_users(OpRef::AuthEnable(&[]));
    fixture.update_hub_users();
    fixture.put("a", &[1]);
    let responses = fixture.read_all();
    assert_eq!([1, 2].map(|stream| revisions_of(&responses, stream)), [vec![2], vec![2, 3]]);
    assert!(is_denied(&responses, 1));
}

#[test]
fn a_new_password_or_a_new_user_of_the_name_ends_the_watchers_of_earlier_tokens() {
    let name = pb::AuthUserDeleteRequest { name: "cat".into() }.encode_to_vec();
    let add = |fixture: &mut Fixture| {
        let hashed_password = "b25l".into();
        let user =
            pb::AuthUserAddRequest { name: "cat".into(), hashed_password, ..Default::default() };
        fixture.change_users(OpRef::AuthUserAdd(&user.encode_to_vec()));
        let grant = pb::AuthUserGrantRoleRequest { user: "cat".into(), role: "ann".into() };
        fixture.change_users(OpRef::AuthUserGrantRole(&grant.encode_to_vec()));
    };
    let password = pb::AuthUserChangePasswordRequest {
        name: "cat".into(),
        hashed_password: "dHdv".into(),
        ..Default::default()
    };
    for is_replaced in [false, true] {
        let mut fixture = Fixture::with_users();
        add(&mut fixture);
        fixture.update_hub_users();
        let token_watch = |fixture: &Fixture, stream, user| Create {
            user: Some(auth::Identity::new(user, fixture.users.reader().revision())),
            ..prefix_watch(stream, "a")
        };
        let [early, late] = [1, 2].map(|stream| token_watch(&fixture, stream, "cat"));
        fixture.watch(early);
        fixture.watch(token_watch(&fixture, 3, "bob"));
        fixture.watch(user_watch(4, "cat"));
        if is_replaced {
            fixture.change_users(OpRef::AuthUserDelete(&name));
            add(&mut fixture);
        } else {
            fixture.change_users(OpRef::AuthUserChangePassword(&password.encode_to_vec()));
        }
        // The RPC layer can be ahead of the hub, or behind it.
        fixture.watch(token_watch(&fixture, 5, "cat"));
        fixture.update_hub_users();
        fixture.watch(late);
        fixture.put("a", &[1]);
        let responses = fixture.read_all();
        let streams = [1, 2, 3, 4, 5];
        assert_eq!(streams.map(|stream| revisions_of(&responses, stream).len()), [0, 0, 1, 1, 1]);
        assert!(is_denied(&responses, 1) && is_denied(&responses, 2));
    }
}

#[test]
fn no_watcher_catches_up_before_the_hub_knows_a_change_of_users() {
    let mut fixture = Fixture::with_users();
    let user = pb::AuthUserDeleteRequest { name: "ann".into() };
    fixture.change_users(OpRef::AuthUserDelete(&user.encode_to_vec()));
    fixture.put("a", &[1]);
    fixture.watch(Create { start_revision: 2, ..user_watch(1, "ann") });
    fixture.watch(Create { start_revision: 2, ..user_watch(2, "bob") });
    fixture.hub.sync(Duration::ZERO, &mut fixture.out).expect("a sound store");
    assert!(fixture.hub.needs_users());
    fixture.update_hub_users();
    let responses = fixture.read_all();
    assert!(revisions_of(&responses, 1).is_empty() && is_denied(&responses, 1));
    assert_eq!(revisions_of(&responses, 2), [2]);
}

#[test]
fn the_hub_wakes_only_for_progress_notifications() {
    const HOUR: Duration = Duration::from_secs(3600);
    let progress_notify_interval = Duration::from_secs(10);
    let mut fixture =
        Fixture::with_options(Options { progress_notify_interval, ..Options::default() });
    let idle_time = |fixture: &mut Fixture, now| {
        fixture.hub.sync(now, &mut fixture.out).expect("a sound store");
        fixture.hub.idle_time(now)
    };
    assert_eq!(idle_time(&mut fixture, Duration::ZERO), HOUR);
    fixture.watch(prefix_watch(1, "k"));
    fixture.watch(Create { progress_notify: true, ..prefix_watch(1, "k") });
    let interval = idle_time(&mut fixture, HOUR);
    assert!((10_000..11_000).contains(&interval.as_millis()), "{interval:?}");
    fixture.out.clear();
    assert_eq!(idle_time(&mut fixture, HOUR + interval), interval);
    assert!(matches!(fixture.out[..], [Response { watch_id: 1, kind: Kind::Progress, .. }]));

    fixture.hub.command(Command::Cancel { stream: 1, watch_id: 1 }, &mut fixture.out);
    assert_eq!(idle_time(&mut fixture, HOUR + interval), HOUR);

    // The intervals of the stream have gone on in the meantime.
    fixture.watch(Create { progress_notify: true, ..prefix_watch(1, "k") });
    let second = Duration::from_secs(1);
    assert_eq!(idle_time(&mut fixture, HOUR + 50 * interval + second), interval - second);
    fixture.hub.command(Command::Close { stream: 1 }, &mut fixture.out);
    assert_eq!(idle_time(&mut fixture, HOUR + 50 * interval + second), HOUR);
}

#[test]
fn the_hub_does_not_sleep_while_it_lacks_a_change_of_users() {
    let mut fixture = Fixture::with_users();
    fixture.add_user("eve");
    assert!(fixture.hub.idle_time(Duration::ZERO) < Duration::from_millis(100));
}

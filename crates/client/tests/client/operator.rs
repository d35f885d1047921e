//! What operators do: manage members, maintain databases, save snapshots, and manage users.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use client::auth::{KeyRange, PermissionType};
use client::maintenance::{AlarmMember, AlarmType};
use client::{Client, EtcdError};
use server::TestCluster;
use sha2::{Digest as _, Sha256};
use testkit::etcd::embedded::Endpoints as _;
use testkit::{Port, Scratch, eventually_async};

use crate::support::{
    FaultProxy, connect, connect_to, run, single_member, with_member, with_stable_leader,
};

#[test]
fn members_are_listed_and_changed() {
    run(async {
        let (cluster, client) = single_member().await;
        let members = client.member_list().await.expect("members").members;
        assert_eq!(members.len(), 1);
        assert_eq!(members[0].name, cluster.config(0).name);
        assert_eq!(client.member_list_serializable().await.expect("members").members, members);
        let ports = [Port::reserve(), Port::reserve()];
        let [url, new_url] = ports.each_ref().map(|port| format!("http://{}", port.address()));
        let learner = client.member_add_as_learner([url]).await.expect("add");
        let learner = learner.member.expect("a member");
        assert!(learner.is_learner);
        let error = client.member_promote(learner.id).await.expect_err("it is behind");
        assert!(error.is(EtcdError::LearnerNotReady), "{error}");
        client.member_update(learner.id, [new_url]).await.expect("update");
        let remaining = client.member_remove(learner.id).await.expect("remove").members;
        assert_eq!(remaining, members);
        let error = client.member_remove(learner.id).await.expect_err("gone");
        assert!(error.is(EtcdError::MemberNotFound), "{error}");
        let status = client.status(&cluster.endpoint(0)).await.expect("status");
        assert_eq!((status.version.as_str(), status.leader), ("3.7.5", members[0].id));
        let error = client.move_leader(77).await.expect_err("no such member");
        assert!(error.is(EtcdError::BadLeaderTransferee), "{error}");
    });
}

#[test]
fn maintenance_targets_one_member_and_leadership_is_transferred() {
    with_stable_leader(async |cluster| {
        let client = connect(cluster).await;
        let put = client.put("k", "v").await.expect("put").header.expect("a header");
        let mut hashes = Vec::new();
        for number in 0..3 {
            let endpoint = cluster.endpoint(number);
            // A linearizable read brings the member up to date.
            connect_to(cluster, number).await.get("k").await.expect("get");
            client.defragment(&endpoint).await.expect("defragment");
            client.hash(&endpoint).await.expect("hash");
            hashes.push(client.hash_kv(&endpoint, put.revision).await.expect("hash").hash);
        }
        assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
        assert_eq!(client.alarm_list().await.expect("alarms").alarms, []);
        assert_eq!(client.alarm_disarm(AlarmMember::default()).await.expect("none").alarms, []);
        transfer_leadership(cluster, &client).await;
    });
}

#[test]
fn an_activated_alarm_stops_writes_until_it_is_disarmed() {
    with_member(async |client| {
        let member_id = client.member_list().await.expect("members").members[0].id;
        let alarm = AlarmMember { member_id, alarm: AlarmType::Nospace.into() };
        assert_eq!(client.alarm_activate(alarm).await.expect("activate").alarms, [alarm]);
        assert!(client.put("k", "v").await.expect_err("no space").is(EtcdError::NoSpace));
        client.alarm_disarm(alarm).await.expect("disarm");
        client.put("k", "v").await.expect("put");
    });
}

async fn transfer_leadership(cluster: &TestCluster, client: &Client) {
    let first = cluster.endpoint(0);
    let status = client.status(&first).await.expect("status");
    let members = client.member_list().await.expect("members").members;
    let leader = members.iter().find(|member| member.id == status.leader).expect("a leader");
    let next = members.iter().find(|member| member.id != status.leader).expect("another");
    let at_leader = client::Config::new(leader.client_urls.clone());
    let at_leader = Client::connect(at_leader).await.expect("a client");
    at_leader.move_leader(next.id).await.expect("move");
    // The old leader may learn of the change before the new one shows it.
    let leader_id = eventually_async("the new leader", async || {
        let leader_id = at_leader.status(&next.client_urls[0]).await.expect("status").leader;
        (leader_id != 0 && leader_id != leader.id).then_some(leader_id)
    });
    assert_eq!(leader_id.await, next.id);
}

#[test]
fn a_snapshot_is_saved_completely_or_not_at_all() {
    run(async {
        let (cluster, client) = single_member().await;
        client.put("k", vec![0; 1 << 20]).await.expect("put");
        let scratch = Scratch::new("snapshot");
        let path = scratch.join("saved.db");
        let mut received = Vec::new();
        let saved = client.snapshot_save(&path, |progress| received.push(progress)).await;
        let saved = saved.expect("a snapshot");
        assert_eq!(saved.version, "3.7.0");
        let bytes = fs::read(&path).expect("a file");
        assert_eq!(bytes.len() as u64, saved.size_bytes);
        let (database, trailer) = bytes.split_at(bytes.len() - 32);
        assert_eq!(*Sha256::digest(database), *trailer);
        assert_eq!(fs::metadata(&path).expect("a file").permissions().mode() & 0o777, 0o600);
        let last = received.last().expect("progress");
        assert_eq!((last.received_bytes, last.total_bytes), (saved.size_bytes, saved.size_bytes));
        assert!(received.is_sorted_by_key(|progress| progress.received_bytes));
        assert_eq!(partial_files(&path), [""; 0]);

        // The snapshot must exceed the client's window, or all of it could arrive before the cut.
        for row in 0..8 {
            client.put(format!("large{row}"), vec![0; 1 << 20]).await.expect("put");
        }
        let proxy = FaultProxy::to(cluster.address(0)).await;
        let cut = Client::connect(client::Config::new([proxy.endpoint()])).await.expect("a client");
        let failed = cut.snapshot_save(&path, |_| proxy.cut()).await;
        failed.expect_err("the connection broke");
        assert_eq!(partial_files(&path), [""; 0]);
        assert_eq!(fs::read(&path).expect("the old file"), bytes);

        let nowhere = scratch.join("none/saved.db");
        let error = client.snapshot_save(&nowhere, |_| {}).await.expect_err("no directory");
        let text = error.to_string();
        assert!(text.starts_with("could not open ") && text.contains("saved.db.part"), "{text}");
    });
}

/// The names that end with `.part` in the directory of `path`, sorted.
fn partial_files(path: &std::path::Path) -> Vec<String> {
    let entries = fs::read_dir(path.parent().expect("a directory")).expect("a directory").flatten();
    let parts = entries.filter(|entry| entry.path().extension().is_some_and(|end| end == "part"));
    let mut names = Vec::from_iter(parts.filter_map(|entry| entry.file_name().into_string().ok()));
    names.sort();
    names
}

#[test]
fn jobs_that_save_to_one_file_leave_each_other_alone() {
    run(async {
        let (_cluster, client) = single_member().await;
        let scratch = Scratch::new("snapshot");
        let path = scratch.join("saved.db");
        let is_intact = || {
            let bytes = fs::read(&path).expect("a file");
            let (database, trailer) = bytes.split_at(bytes.len() - 32);
            *Sha256::digest(database) == *trailer
        };
        // The last is that of a running job of etcd, which takes no lock.
        let others = ["other.db.tmp-0123abcd.part", "saved.db.20300101.part", "saved.db.part"];
        let killed = ["saved.db.tmp-0123abcd.part", "saved.db.tmp-ffffffff.part"];
        for name in others.iter().chain(&killed) {
            fs::write(scratch.join(name), "half").expect("a file");
        }
        // One poll creates the file, and the job then waits for the member.
        let mut slow = Box::pin(client.snapshot_save(&path, |_| {}));
        let mut cancelled = Box::pin(client.snapshot_save(&path, |_| {}));
        for job in [&mut slow as &mut (dyn Future<Output = _> + Unpin), &mut cancelled] {
            assert!(futures_util::FutureExt::now_or_never(job).is_none());
        }
        assert_eq!(partial_files(&path).len(), others.len() + 2);
        drop(cancelled);
        client.put("k", vec![1; 1 << 20]).await.expect("put");
        client.snapshot_save(&path, |_| {}).await.expect("the fast job");
        assert!(is_intact());
        slow.await.expect("the slow job");
        assert!(is_intact());
        assert_eq!(partial_files(&path), others);
        assert_eq!(fs::read(scratch.join("saved.db.part")).expect("a file"), b"half");
    });
}

#[test]
fn users_do_what_their_roles_permit() {
    run(async {
        let (cluster, client) = single_member().await;
        client.user_add("root", "secret").await.expect("a user");
        client.role_add("root").await.expect("a role");
        client.user_grant_role("root", "root").await.expect("a grant");
        client.auth_enable().await.expect("users");
        let root = client::Config::new([cluster.endpoint(0)]).user("root", "secret");
        let root = Client::connect(root).await.expect("a client");
        root.role_add("reader").await.expect("a role");
        let keys = KeyRange::prefix("color/");
        root.role_grant_permission("reader", keys.clone(), PermissionType::Read)
            .await
            .expect("a grant");
        root.user_add("ann", "first").await.expect("a user");
        root.user_grant_role("ann", "reader").await.expect("a grant");
        assert_eq!(root.user_get("ann").await.expect("a user").roles, ["reader"]);
        root.put("color/sky", "blue").await.expect("put");

        let ann = client::Config::new([cluster.endpoint(0)]).user("ann", "first");
        let ann = Client::connect(ann).await.expect("a client");
        let mut watcher = ann.watch("color/").prefix().await.expect("a watcher");
        assert_eq!(ann.get("color/sky").await.expect("get").count, 1);
        let denied = ann.put("color/sky", "grey").await.expect_err("she may read");
        assert!(denied.is(EtcdError::PermissionDenied), "{denied}");
        let denied = ann.watch("other").await.map(drop).expect_err("another key");
        assert!(denied.is(EtcdError::PermissionDenied), "{denied}");

        // When the password changes, the token becomes invalid.
        root.user_change_password("ann", "second").await.expect("a password");
        let error = ann.get("color/sky").await.expect_err("an old password");
        assert!(error.is(EtcdError::AuthFailed), "{error}");
        assert!(ann.change_user("ann", "second").await.expect("a login"));
        root.put("color/sky", "red").await.expect("put");
        let received = watcher.next().await.expect("a response").expect("an event");
        assert_eq!(received.events.len(), 1);

        root.role_revoke_permission("reader", keys).await.expect("a revocation");
        let denied = ann.get("color/sky").await.expect_err("nothing is left");
        assert!(denied.is(EtcdError::PermissionDenied), "{denied}");
        root.auth_disable().await.expect("no users");
        ann.put("color/sky", "grey").await.expect("put");
        assert!(!client.auth_status().await.expect("a status").enabled);
    });
}

#[test]
fn a_client_with_tls_queries_members_only_with_tls() {
    run(async {
        let urls = ["http://a:1", "https://a:2", "unix://a:3"];
        let member = client::cluster::Member {
            client_urls: urls.map(str::to_owned).into(),
            ..Default::default()
        };
        let closed = Port::reserve();
        for (endpoint, expected) in [
            (format!("https://{}", closed.address()), &[urls[1]][..]),
            (format!("http://{}", closed.address()), &urls[..2]),
            ("unix:none".to_owned(), &[urls[0], urls[2], urls[1]]),
        ] {
            let config = client::Config::new([&endpoint]);
            let client = Client::connect(config).await.expect("a client");
            assert_eq!(client.urls_of(&member), expected, "{endpoint}");
        }
    });
}

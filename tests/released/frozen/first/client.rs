//! A program that was written for the first release, and uses all of its public items with the types that they had. If
//! a later release required changes here, it would break the programs of users.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use client::auth::{KeyRange, PermissionType};
use client::cluster::{Member, MemberAddResponse};
use client::concurrency::{
    Barrier, DoubleBarrier, Election, Isolation, Mutex, Observer, PriorityQueue, Queue, RwMutex,
    Session, SessionBuilder, Stm, StmTxn,
};
use client::lease::{LeaseKeepAliveResponse, LeaseTimeToLiveResponse};
use client::leasing::Leasing;
use client::maintenance::{AlarmMember, AlarmResponse, DowngradeAction, StatusResponse};
use client::mirror::{Base, Syncer};
use client::naming::{Endpoint, Endpoints, Manager, Update};
use client::{
    Client, Code, Compare, Comparison, Config, Delete, DeleteResponse, Error, EtcdError, Event,
    EventType, Get, GetResponse, KeyValue, Kv, LeaseGrant, LeaseKeepAlive, Op, OpFuture,
    OpResponse, Put, PutResponse, RangeStream, ResponseHeader, SavedSnapshot, Snapshot,
    SnapshotProgress, SortOrder, SortTarget, Txn, TxnResponse, Watch, WatchResponse, Watcher,
};

use crate::support::{alone, run, socket_url};

/// Accepts values that can be moved to another task.
fn movable<T: Send + 'static>(value: T) -> T {
    value
}

/// Accepts values that tasks can share.
fn shared<T: Send + Sync + std::fmt::Debug + 'static>(_: &T) {}

fn config(endpoint: &str) -> Config {
    let second = Duration::from_secs(1);
    let config = Config::new([endpoint])
        .dial_timeout(30 * second)
        .timeout(30 * second)
        .keep_alive(30 * second, 10 * second)
        .send_bytes_max(client::SEND_BYTES_MAX)
        .receive_bytes_max(client::RECEIVE_BYTES_MAX)
        .auto_sync_interval(3600 * second)
        .reject_old_cluster()
        .retries(100, second / 40)
        .reconnect_wait(second / 10, 5 * second);
    let _unused = config.clone().keep_alive_while_idle().user("name", "password").token("token");
    config
}

async fn keys(client: &Client) -> client::Result<()> {
    let put: PutResponse = client.put("a", "1").lease(0).prev_kv().await?;
    let header: ResponseHeader = put.header.expect("a header");
    client.put("a", "").ignore_value().await?;
    client.put("a", "2").ignore_lease().await?;
    let get: Get<Client> = client.get("a").range("b").limit(10).revision(0).serializable();
    let get = get.min_mod_revision(1).max_mod_revision(1 << 40);
    let get = get.min_create_revision(1).max_create_revision(1 << 40);
    let answer: GetResponse = get.sort(SortTarget::Key, SortOrder::Ascend).await?;
    let kv: &KeyValue = &answer.kvs[0];
    assert_eq!((&*kv.value, kv.create_revision), (&b"2"[..], header.revision));
    let all = client.get("").from_key().keys_only().await?;
    assert_eq!(all.count, client.get("").prefix().count_only().await?.count);
    client.get("").first_by(SortTarget::Create).await?;
    client.get("").last_by(SortTarget::Mod).await?;
    let mut stream: RangeStream = client.get("a").prefix().stream().await?;
    while let Some(part) = stream.next().await? {
        let _: GetResponse = part;
    }
    let conditions = [
        Compare::value("a", Comparison::Equal, "2"),
        Compare::version("a", Comparison::Greater, 1),
        Compare::create_revision("a", Comparison::Equal, header.revision),
        Compare::mod_revision("a", Comparison::NotEqual, 1),
        Compare::lease("a", Comparison::Less, 1),
        Compare::version("a", Comparison::Greater, 0).prefix(),
        Compare::version("a", Comparison::Greater, 0).range("b"),
    ];
    let inner = Txn::new().then(Get::new("a")).then(Op::from(Delete::new("none")));
    let mut txn: Txn<Client> = client.txn().then(inner).otherwise(Put::new("b", ""));
    for condition in conditions {
        txn = txn.when(condition);
    }
    let answer: TxnResponse = txn.await?;
    assert!(answer.succeeded && answer.responses.len() == 1);
    let future: OpFuture<GetResponse> = client.get("a").into_future();
    movable(future).await?;
    match client.execute(Op::Get(Get::new("a"))).await? {
        OpResponse::Get(found) => assert_eq!(found.count, 1),
        OpResponse::Put(_) | OpResponse::Delete(_) | OpResponse::Txn(_) => panic!("another"),
    }
    let deleted: DeleteResponse = client.delete("a").range("b").prev_kv().await?;
    assert_eq!(deleted.prev_kvs.len(), 1);
    client.delete("x").prefix().await?;
    client.delete("x").from_key().await?;
    assert_eq!(client::prefix_end(b"a"), "b");
    client.compact(header.revision, false).await?;
    Ok(())
}

async fn watches_and_leases(client: &Client) -> client::Result<()> {
    let watch: Watch = client.watch("w").prefix().prev_kv().fragment().created_notify();
    let mut watcher: Watcher = watch.await?;
    let _unused = client.watch("w").from_key().no_put().no_delete().progress_notify();
    let _unused = client.watch("w").range("x").start_revision(1);
    client.put("w", "1").await?;
    client.request_progress();
    while let Some(response) = watcher.next().await {
        let response: WatchResponse = response?;
        let _ = (response.header.revision, response.created, response.is_progress_notify());
        if let Some(Event { kv: Some(kv), .. }) = response.events.first() {
            assert_eq!((response.events[0].r#type(), &*kv.key), (EventType::Put, &b"w"[..]));
            break;
        }
    }
    let grant: LeaseGrant = client.lease_grant(60).id(77);
    let lease: i64 = grant.await?.id;
    let mut renewals: LeaseKeepAlive = client.lease_keep_alive(lease);
    let renewal: Option<client::Result<LeaseKeepAliveResponse>> = renewals.next().await;
    assert_eq!((renewals.id(), renewal.expect("a renewal")?.ttl), (lease, 60));
    client.lease_keep_alive_once(lease).await?;
    let left: LeaseTimeToLiveResponse = client.lease_time_to_live(lease, true).await?;
    assert!(left.ttl > 0 && client.leases().await?.leases.len() == 1);
    client.lease_revoke(lease).await?;
    Ok(())
}

async fn recipes(client: &Client) -> client::Result<()> {
    let builder: SessionBuilder = client.session().ttl(60);
    let session: Session = builder.await?;
    shared(&session);
    assert!(!session.is_done() && session.client().endpoints().len() == 1);
    let mut mutex = Mutex::new(&session, "mutex");
    shared(&mutex);
    movable(async move {
        mutex.lock().await?;
        mutex.try_lock().await?;
        let _: (&Bytes, &ResponseHeader, Compare) = (mutex.key(), mutex.header(), mutex.is_owner());
        mutex.unlock().await
    })
    .await?;
    let mut election = Election::new(&session, "election");
    shared(&election);
    election.campaign("1").await?;
    election.proclaim("2").await?;
    let leader: KeyValue = election.leader().await?;
    let mut observer: Observer = election.observe();
    assert_eq!(observer.next().await?.value, leader.value);
    let lead: Option<(&Bytes, i64)> = election.lead();
    let (key, revision) = lead.expect("it leads");
    let mut resumed = Election::resume(&session, "election", key.clone(), revision);
    resumed.resign().await?;
    let _: &ResponseHeader = resumed.header();
    let mut lock = RwMutex::new(&session, "rw");
    lock.read_lock().await?;
    lock.unlock().await?;
    lock.lock().await?;
    lock.unlock().await?;
    let (queue, first) = (Queue::new(client, "q"), PriorityQueue::new(client, "p"));
    queue.enqueue("1").await?;
    first.enqueue("1", 7).await?;
    let taken: (Bytes, Bytes) = (queue.clone().dequeue().await?, first.clone().dequeue().await?);
    assert_eq!(taken, ("1".into(), "1".into()));
    let barrier = Barrier::new(client, "barrier");
    barrier.hold().await?;
    barrier.release().await?;
    barrier.wait().await?;
    let mut double = DoubleBarrier::new(&session, "double", 1);
    double.enter().await?;
    double.leave().await?;
    let lock = client.lock("service", session.lease()).await?;
    client.unlock(lock.key).await?;
    let stm = Stm::new(client).isolation(Isolation::Serializable).prefetch(["s"]);
    stm.run(|txn: StmTxn| async move {
        let _: (Option<Bytes>, i64) = (txn.get("s").await?, txn.revision("s").await?);
        txn.put("s", "1");
        txn.put_with(Put::new("t", "1"));
        txn.delete("t");
        Ok(())
    })
    .await?;
    client.session().lease(session.lease()).await?.orphan();
    session.close().await
}

async fn layers(client: &Client) -> client::Result<()> {
    let leasing = Leasing::new(client, "leasing/");
    leasing.put("l", "1").await?;
    assert_eq!(leasing.get("l").await?.count, 1);
    leasing.txn().then(Get::new("l")).await?;
    leasing.delete("l").await?;
    leasing.close().await?;
    let mut syncer = Syncer::new(client, "").revision(0);
    let mut base: Base = syncer.sync_base().await?;
    while base.next().await?.is_some() {}
    let _: Watcher = syncer.sync_updates().await?;
    let manager = Manager::new(client, "naming")?;
    let endpoint = Endpoint { metadata: "x".into(), ..Endpoint::new("host:1") };
    manager.add_endpoint("naming/1", endpoint.clone(), 0).await?;
    let add = Update::Add { key: "naming/2".to_owned(), endpoint, lease: 0 };
    manager.update([add, Update::Delete { key: "naming/1".to_owned() }]).await?;
    let list: BTreeMap<String, Endpoint> = manager.list().await?;
    assert_eq!(list.len(), 1);
    let mut endpoints: Endpoints = manager.watch().await?;
    assert_eq!(endpoints.next().await.expect("those there")?.len(), 1);
    manager.delete_endpoint("naming/2").await?;
    client.with_namespace("n/").with_ordering().with_watch_stream().put("a", "1").await?;
    assert_eq!(client.with_require_leader().get("n/a").await?.count, 1);
    Ok(())
}

async fn upkeep(client: &Client, path: &std::path::Path) -> client::Result<()> {
    let endpoint = client.endpoints().remove(0);
    let status: StatusResponse = client.status(&endpoint).await?;
    client.defragment(&endpoint).await?;
    client.hash_kv(&endpoint, 0).await?;
    client.hash(&endpoint).await?;
    client.move_leader(status.leader).await?;
    let alarms: AlarmResponse = client.alarm_list().await?;
    assert!(alarms.alarms.is_empty());
    client.alarm_disarm(AlarmMember::default()).await?;
    let mut snapshot: Snapshot = client.snapshot().await?;
    let mut bytes = 0;
    while let Some(part) = snapshot.next().await? {
        bytes += part.len() as u64;
    }
    assert!(bytes >= snapshot.total_bytes && !snapshot.version.is_empty());
    let told = |SnapshotProgress { received_bytes, total_bytes }| {
        assert!(received_bytes <= total_bytes);
    };
    let saved: SavedSnapshot = client.snapshot_save(path, told).await?;
    assert!(saved.size_bytes > 0);
    let members: Vec<Member> = client.member_list().await?.members;
    client.member_list_serializable().await?;
    client.member_update(members[0].id, members[0].peer_urls.clone()).await?;
    client.sync().await?;
    client.set_endpoints([endpoint])
}

/// Calls that a single member without users refuses.
async fn refused(client: &Client, peer_url: &str) -> client::Result<()> {
    let added: MemberAddResponse = client.member_add_as_learner([peer_url]).await?;
    client.member_promote(added.member.map_or(0, |member| member.id)).await?;
    client.member_add([peer_url]).await?;
    client.member_remove(1).await?;
    client.downgrade(DowngradeAction::Validate, "3.6").await?;
    client.auth_enable().await?;
    client.auth_disable().await?;
    client.auth_status().await?;
    client.authenticate("name", "password").await?;
    client.user_add("name", "password").await?;
    client.user_add_without_password("name").await?;
    client.user_get("name").await?;
    client.user_list().await?;
    client.user_delete("name").await?;
    client.user_change_password("name", "password").await?;
    client.user_grant_role("name", "role").await?;
    client.user_revoke_role("name", "role").await?;
    client.role_add("role").await?;
    client.role_get("role").await?;
    client.role_list().await?;
    client.role_delete("role").await?;
    client.role_grant_permission("role", KeyRange::key("a"), PermissionType::Read).await?;
    client.role_revoke_permission("role", KeyRange::range("a", "b")).await?;
    let _unused = (KeyRange::prefix("a"), KeyRange::from_key("a"));
    Ok(())
}

/// Uses what errors offer to programs.
fn asked(error: &Error) -> bool {
    let _: (Code, String) = (error.code(), error.to_string());
    match error {
        Error::Etcd(EtcdError::LeaseNotFound) => error.is(EtcdError::LeaseNotFound),
        Error::Status(status) => status.code == Code::Unavailable,
        Error::DeadlineExceeded { connection } => {
            let reason: &Option<String> = connection;
            reason.is_none()
        }
        Error::Endpoint { endpoint, reason } => endpoint == reason,
        Error::Compacted { revision } => *revision > 0,
        Error::Io { action, error } => {
            action.is_empty() || error.kind() == std::io::ErrorKind::Other
        }
        Error::Config(text) | Error::WatchCanceled(text) | Error::Snapshot(text) => text.is_empty(),
        Error::Unexpected(text) => text.is_empty(),
        Error::NoEndpoints
        | Error::OldCluster
        | Error::KeepAliveHalted
        | Error::NoGreaterRevision
        | Error::Locked
        | Error::SessionExpired
        | Error::LockReleased
        | Error::ElectionNotLeader
        | Error::ElectionNoLeader
        | Error::KeyExists
        | Error::TooManyClients => true,
        _ => false,
    }
}

#[test]
fn a_program_of_the_first_release_works() {
    run(async {
        let (cluster, _) = alone().await;
        let client = Client::connect(config(&cluster.servers[0].endpoint())).await;
        let client = client.expect("a client");
        shared(&client);
        keys(&client).await.expect("keys");
        watches_and_leases(&client).await.expect("watches and leases");
        recipes(&client).await.expect("recipes");
        layers(&client).await.expect("layers");
        upkeep(&client, &cluster.scratch.join("saved.db")).await.expect("upkeep");
        let error = client.lease_revoke(1).await.expect_err("no such lease");
        assert!(asked(&error));
        let quick = client.with_timeout(Duration::from_secs(30));
        let peer_url = socket_url(&cluster.scratch, "learner");
        let result = movable(async move { refused(&quick, &peer_url).await }).await;
        result.expect_err("a single member without users");
        assert_eq!(client::API_VERSION, "3.7");
    });
}

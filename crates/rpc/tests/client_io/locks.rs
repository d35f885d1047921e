//! Tests of locks and elections, whose callers wait for each other.

use api::etcdserverpb as pb;
use api::v3electionpb::{CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse};
use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use testkit::{eventually_async, kv};

use crate::auth::{Users, member_with_signed_tokens, password_change};
use crate::client::{Call, Client, DELETE, GRANT, RANGE, frame};
use crate::member::Member;

const LOCK: &str = "/v3lockpb.Lock/Lock";
const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
const OBSERVE: &str = "/v3electionpb.Election/Observe";

/// Waits until this many keys have the prefix.
async fn queue(client: &Client, prefix: &str, len: i64) {
    let range_end = [prefix.as_bytes(), &[u8::MAX]].concat();
    let request = pb::RangeRequest { count_only: true, ..kv::range(prefix, range_end) };
    eventually_async(&format!("{len} keys below {prefix}"), async || {
        client.call(RANGE, &request).await.ok::<pb::RangeResponse>().count == len
    })
    .await;
}

#[tokio::test]
async fn a_lock_passes_to_the_next_waiter_and_cancelled_waiters_leave_the_queue() {
    let (_member, client) = Member::start_with_client().await;
    for id in 1..=3 {
        client.grant(id, 600).await;
    }
    let request_for = |lease| LockRequest { name: "l".into(), lease };
    let held: LockResponse = client.call(LOCK, &request_for(1)).await.ok();
    assert_eq!(held.key, "l/1");
    let cancels = client.start(LOCK, &[], frame(&request_for(2))).await;
    queue(&client, "l/", 2).await;
    let waits = client.start(LOCK, &[], frame(&request_for(3))).await;
    queue(&client, "l/", 3).await;
    cancels.reset();
    queue(&client, "l/", 2).await;
    let unlock = UnlockRequest { key: held.key };
    let _: UnlockResponse = client.call("/v3lockpb.Lock/Unlock", &unlock).await.ok();
    let held: LockResponse = waits.result().await.ok();
    assert_eq!(held.key, "l/3");
    let error = client.call(LOCK, &request_for(4)).await.error();
    assert_eq!(error, "2 etcdserver: requested lease not found");
}

#[tokio::test]
async fn leaders_are_observed_until_the_client_leaves() {
    let (_member, client) = Member::start_with_client().await;
    client.grant(1, 600).await;
    client.grant(2, 600).await;
    let name = || LeaderRequest { name: "e".into() };
    let mut observer = client.start(OBSERVE, &[], frame(&name())).await;
    let request_for = |lease, value: &str| CampaignRequest {
        name: "e".into(),
        lease,
        value: value.to_owned().into(),
    };
    let won: CampaignResponse = client.call(CAMPAIGN, &request_for(1, "a")).await.ok();
    assert_eq!(won.leader.map(|leader| leader.key), Some("e/1".into()));
    let waits = client.start(CAMPAIGN, &[], frame(&request_for(2, "b"))).await;
    queue(&client, "e/", 2).await;
    let leader = async |observer: &mut Call| {
        let response: LeaderResponse = observer.next().await.expect("a leader");
        response.kv.map(|kv| kv.value)
    };
    assert_eq!(leader(&mut observer).await, Some("a".into()));
    let revoke = pb::LeaseRevokeRequest { id: 1 };
    let _: pb::LeaseRevokeResponse =
        client.call("/etcdserverpb.Lease/LeaseRevoke", &revoke).await.ok();
    let won: CampaignResponse = waits.result().await.ok();
    assert_eq!(won.leader.map(|leader| leader.key), Some("e/2".into()));
    assert_eq!(leader(&mut observer).await, Some("b".into()));
    observer.reset();
    let found: LeaderResponse = client.call("/v3electionpb.Election/Leader", &name()).await.ok();
    assert_eq!(found.kv.map(|kv| kv.value), Some("b".into()));
}

/// A lock or an election with the name `k`, which root holds with lease 1 while bob waits with
/// lease 2.
struct WaitQueue {
    member: Member,
    users: Users,
    path: &'static str,
}

impl WaitQueue {
    /// Returns also bob's call, once that waits.
    async fn start(member: Member, path: &'static str) -> (Self, Call) {
        let users = Users::enabled(&member).await;
        for id in 1..=3 {
            users.root(GRANT, &pb::LeaseGrantRequest { ttl: 600, id }).await;
        }
        let queue = Self { member, users, path };
        assert_eq!(queue.join(&queue.users.root, 1).await.result().await.code, 0);
        let waiter = queue.join(&queue.users.bob, 2).await;
        queue.wait_for_watches(1).await;
        (queue, waiter)
    }

    /// Requests the lock or campaigns. Both requests begin with the same fields.
    async fn join(&self, token: &str, lease: i64) -> Call {
        let request = frame(&LockRequest { name: "k".into(), lease });
        self.users.client.start(self.path, &[("token", token)], request).await
    }

    async fn wait_for_watches(&self, count: usize) {
        let are_open = async || self.member.mock.watch_streams() >= count;
        eventually_async(&format!("{count} watch streams"), are_open).await;
    }

    async fn wait_for_keys(&self, count: i64) {
        let range = kv::range("k/", "k0");
        eventually_async(&format!("{count} keys below k/"), async || {
            let found = self.users.client.call_as(&self.users.root, RANGE, &range).await;
            found.ok::<pb::RangeResponse>().count == count
        })
        .await;
    }

    async fn revoke(&self, id: i64) {
        self.users.root("/etcdserverpb.Lease/LeaseRevoke", &pb::LeaseRevokeRequest { id }).await;
    }

    async fn delete(&self, key: &'static str) {
        let delete = kv::delete(key, "");
        self.users.root(DELETE, &delete).await;
    }

    /// Has bob observe the election, up to its first leader.
    async fn observe(&self) -> Call {
        let request = frame(&LeaderRequest { name: "k".into() });
        let headers = [("token", self.users.bob.as_str())];
        let mut observer = self.users.client.start(OBSERVE, &headers, request).await;
        assert_eq!(next_leader(&mut observer).await, "k/1");
        self.wait_for_watches(2).await;
        observer
    }

    /// Forgets bob's token, as its expiry does.
    fn expire_token(&self) {
        self.member.state.change_tokens(vec![auth::TokenChange::UserDropped("bob".into())]);
    }

    async fn change_password(&self) {
        let change = password_change("bob", "new");
        self.users.root("/etcdserverpb.Auth/UserChangePassword", &change).await;
    }
}

async fn next_leader(observer: &mut Call) -> bytes::Bytes {
    let response: LeaderResponse = observer.next().await.expect("a leader");
    response.kv.unwrap_or_default().key
}

#[tokio::test]
async fn a_waiter_that_has_lost_its_queue_position_does_not_win() {
    for (path, expired) in
        [(LOCK, "2 mutex: session is expired"), (CAMPAIGN, "2 election: session is expired")]
    {
        for loss in ["lease", "key", "key created again"] {
            let (queue, waiter) = WaitQueue::start(Member::start(), path).await;
            let next = queue.join(&queue.users.root, 3).await;
            queue.wait_for_watches(2).await;
            match loss {
                "lease" => queue.revoke(2).await,
                _ => queue.delete("k/2").await,
            }
            if loss == "key created again" {
                let put = pb::PutRequest { key: "k/2".into(), lease: 2, ..Default::default() };
                queue.users.root(crate::client::PUT, &put).await;
            }
            queue.revoke(1).await;
            assert_eq!(waiter.result().await.error(), expired, "{loss}");
            assert_eq!(next.result().await.error(), "0 ", "{path}, {loss}");
        }
    }
}

#[tokio::test]
async fn waiters_and_observers_outlive_their_tokens() {
    for path in [LOCK, CAMPAIGN] {
        for is_signed in [false, true] {
            let member =
                if is_signed { member_with_signed_tokens("line") } else { Member::start() };
            let (queue, waiter) = WaitQueue::start(member, path).await;
            let mut observer = queue.observe().await;
            if is_signed {
                // Any change of users and roles outdates signed tokens.
                let role = pb::AuthRoleAddRequest { name: "new".to_owned() };
                queue.users.root("/etcdserverpb.Auth/RoleAdd", &role).await;
            } else {
                queue.expire_token();
            }
            assert_ne!(queue.join(&queue.users.bob, 3).await.result().await.code, 0, "a new call");
            queue.revoke(1).await;
            assert_eq!(waiter.result().await.error(), "0 ", "{path}, signed: {is_signed}");
            assert_eq!(next_leader(&mut observer).await, "k/2");
        }
    }
}

#[tokio::test]
async fn a_waiter_without_a_valid_token_leaves_the_queue() {
    for path in [LOCK, CAMPAIGN] {
        for cancels in [true, false] {
            let (queue, waiter) = WaitQueue::start(Member::start(), path).await;
            let next = queue.join(&queue.users.root, 3).await;
            queue.wait_for_watches(2).await;
            if cancels {
                queue.expire_token();
                waiter.reset();
                queue.wait_for_keys(2).await;
                queue.revoke(1).await;
            } else {
                queue.change_password().await;
                queue.revoke(1).await;
                assert_eq!(waiter.result().await.code, 2, "{path}");
            }
            assert_eq!(next.result().await.error(), "0 ", "{path}");
        }
    }
}

#[tokio::test]
async fn waiters_and_observers_are_rejected_when_their_user_loses_the_right() {
    for path in [LOCK, CAMPAIGN] {
        for loss in ["user", "role", "password"] {
            let (queue, waiter) = WaitQueue::start(Member::start(), path).await;
            let mut observer = queue.observe().await;
            let name = "bob".to_owned();
            match loss {
                "user" => {
                    queue
                        .users
                        .root("/etcdserverpb.Auth/UserDelete", &pb::AuthUserDeleteRequest { name })
                        .await;
                }
                "role" => {
                    let revoke = pb::AuthUserRevokeRoleRequest { name, role: "keys".to_owned() };
                    queue.users.root("/etcdserverpb.Auth/UserRevokeRole", &revoke).await;
                }
                _ => queue.change_password().await,
            }
            queue.revoke(1).await;
            assert_eq!(waiter.result().await.code, 2, "{path}, {loss}");
            assert_eq!(observer.next_bytes().await.expect_err("refused").code, 2, "{loss}");
            queue.wait_for_keys(0).await;
        }
    }
}

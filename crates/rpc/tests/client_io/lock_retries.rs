//! Tests that a lock or an election has one winner, and that a failed call leaves no key, when
//! writes are delayed and clients try again.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use api::v3electionpb::{
    CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use api::v3lockpb::{LockRequest, UnlockRequest};
use rpc::Limits;
use testkit::{eventually_async, kv};

use crate::client::{Call, Client, RANGE, frame};
use crate::member::{Member, limits};

const LOCK: &str = "/v3lockpb.Lock/Lock";
const UNLOCK: &str = "/v3lockpb.Lock/Unlock";
const CAMPAIGN: &str = "/v3electionpb.Election/Campaign";
const TIMED_OUT: &str = "2 etcdserver: request timed out";

/// A member with the leases 1 to 3, whose requests time out only when the test says so.
struct Setup {
    member: Member,
    client: Client,
    path: &'static str,
}

impl Setup {
    async fn start(path: &'static str) -> Self {
        let disk_timeout = Duration::from_secs(5);
        let member = Member::with_stopped_clock(Limits { disk_timeout, ..limits() });
        let client = Client::connect(member.address).await;
        for id in 1..=3 {
            client.grant(id, 3600).await;
        }
        Self { member, client, path }
    }

    /// Requests the lock or campaigns. Both requests begin with the same fields.
    async fn join(&self, name: &'static str, lease: i64) -> Call {
        self.client.start(self.path, &[], frame(&LockRequest { name: name.into(), lease })).await
    }

    /// Joins `k` with lease 2, and returns when that has given its key this version.
    async fn wait_behind_winner(&self, version: i64) -> Call {
        let call = self.join("k", 2).await;
        self.wait_for_version("k/2", version).await;
        call
    }

    async fn win(&self, name: &'static str, lease: i64) {
        assert_eq!(self.join(name, lease).await.result().await.error(), "0 ", "{}", self.path);
    }

    async fn unlock(&self, key: &'static str) {
        assert_eq!(self.client.call(UNLOCK, &UnlockRequest { key: key.into() }).await.code, 0);
    }

    async fn get(&self, key: &'static str) -> Option<KeyValue> {
        self.client.call(RANGE, &kv::range(key, "")).await.ok::<pb::RangeResponse>().kvs.pop()
    }

    /// Waits until a key has this version, which is 0 if it does not exist.
    async fn wait_for_version(&self, key: &'static str, version: i64) {
        let has_version = async || self.get(key).await.unwrap_or_default().version == version;
        eventually_async(&format!("version {version} of {key}"), has_version).await;
    }

    /// Lets a call time out while its write is delayed. Returns that write.
    async fn time_out(&self, call: Call) -> replica::Proposal {
        let write = self.member.take_delayed().await;
        self.client.catch_up().await;
        self.member.advance_clock(Duration::from_secs(10)).await;
        assert_eq!(call.result().await.error(), TIMED_OUT, "{}", self.path);
        write
    }

    /// Waits until consensus has received this many proposals in all.
    async fn wait_for_proposals(&self, count: usize) {
        let have_come = async || self.member.mock.request_counts().0 >= count;
        eventually_async(&format!("{count} proposals"), have_come).await;
    }
}

#[tokio::test]
async fn a_late_cleanup_spares_the_retry() {
    for path in [LOCK, CAMPAIGN] {
        for retries_while_held in [false, true] {
            let setup = Setup::start(path).await;
            setup.win("k", 1).await;
            let abandoned = setup.wait_behind_winner(1).await;
            setup.member.mock.delay(0);
            abandoned.reset();
            let cleanup = setup.member.take_delayed().await;
            if retries_while_held {
                let retry = setup.wait_behind_winner(2).await;
                setup.member.commit(cleanup);
                setup.unlock("k/1").await;
                assert_eq!(retry.result().await.error(), "0 ", "{path}");
            } else {
                setup.unlock("k/1").await;
                setup.win("k", 2).await;
                setup.member.commit(cleanup);
            }
            assert_eq!(setup.get("k/2").await.map(|kv| kv.create_revision), Some(3), "{path}");
        }
    }
}

#[tokio::test]
async fn the_late_cleanup_of_a_retry_spares_the_first_call() {
    for path in [LOCK, CAMPAIGN] {
        let setup = Setup::start(path).await;
        setup.win("k", 1).await;
        let first = setup.wait_behind_winner(1).await;
        let retry = setup.wait_behind_winner(2).await;
        setup.member.mock.delay(0);
        retry.reset();
        let cleanup = setup.member.take_delayed().await;
        setup.unlock("k/1").await;
        assert_eq!(first.result().await.error(), "0 ", "{path}");
        setup.member.commit(cleanup);
        assert!(setup.get("k/2").await.is_some(), "{path}");
    }
}

#[tokio::test]
async fn a_key_whose_calls_are_all_abandoned_leaves_the_queue() {
    for path in [LOCK, CAMPAIGN] {
        let setup = Setup::start(path).await;
        setup.win("k", 1).await;
        let first = setup.wait_behind_winner(1).await;
        let retry = setup.wait_behind_winner(2).await;
        first.reset();
        retry.reset();
        setup.wait_for_version("k/2", 0).await;
    }
}

#[tokio::test]
async fn writes_that_are_applied_after_their_calls_have_timed_out_block_nobody() {
    for path in [LOCK, CAMPAIGN] {
        let setup = Setup::start(path).await;
        let mut writes = Vec::new();
        for _attempt in 0..2 {
            let proposals = setup.member.mock.request_counts().0;
            setup.member.mock.delay(0);
            writes.push(setup.time_out(setup.join("k", 1).await).await);
            // The cleanup sends a write behind the delayed one.
            setup.wait_for_proposals(proposals + 2).await;
        }
        writes.into_iter().for_each(|write| setup.member.commit(write));
        setup.win("k", 2).await;
    }
}

#[tokio::test]
async fn a_call_that_is_abandoned_during_its_first_write_blocks_nobody() {
    for path in [LOCK, CAMPAIGN] {
        let setup = Setup::start(path).await;
        setup.member.mock.delay(0);
        let call = setup.join("k", 1).await;
        let write = setup.member.take_delayed().await;
        call.reset();
        let has_ended = async || {
            crate::deadlines::sum(&setup.member, "grpc_server_handled_total{grpc_code=\"Canceled\"")
                > 0.0
        };
        eventually_async("the call to end", has_ended).await;
        setup.member.commit(write);
        setup.win("k", 2).await;
    }
}

#[tokio::test]
async fn a_cleanup_that_fails_is_repeated() {
    let setup = Setup::start(LOCK).await;
    setup.win("k", 1).await;
    let waiter = setup.wait_behind_winner(1).await;
    setup.member.mock.delay(0);
    waiter.reset();
    setup.member.take_delayed().await;
    setup.client.catch_up().await;
    let proposals = setup.member.mock.request_counts().0;
    setup.member.advance_clock(Duration::from_secs(10)).await;
    setup.wait_for_proposals(proposals + 1).await;
    setup.wait_for_version("k/2", 0).await;
}

#[tokio::test]
async fn a_winner_keeps_its_key_if_a_further_call_fails() {
    for path in [LOCK, CAMPAIGN] {
        for delayed_step in 0..2 {
            let setup = Setup::start(path).await;
            setup.win("k", 1).await;
            setup.member.mock.delay(delayed_step);
            let write = setup.time_out(setup.join("k", 1).await).await;
            setup.member.commit(write);
            setup.win("other", 1).await;
            assert!(setup.get("k/1").await.is_some(), "{path}, step {delayed_step}");
        }
    }
}

#[tokio::test]
async fn a_late_release_spares_what_its_client_has_won_since() {
    let leader = Some(LeaderKey { name: "k".into(), key: "k/1".into(), rev: 2, lease: 1 });
    for (path, release, request) in [
        (LOCK, UNLOCK, frame(&UnlockRequest { key: "k/1".into() })),
        (CAMPAIGN, "/v3electionpb.Election/Resign", frame(&ResignRequest { leader })),
    ] {
        for releases_again in [false, true] {
            let setup = Setup::start(path).await;
            setup.win("k", 1).await;
            setup.member.mock.delay(0);
            let late =
                setup.time_out(setup.client.start(release, &[], request.clone()).await).await;
            if releases_again {
                assert_eq!(setup.client.call_with(release, &[], request.clone()).await.code, 0);
                assert_eq!(setup.get("k/1").await, None);
            }
            setup.win("k", 1).await;
            setup.member.commit(late);
            assert!(setup.get("k/1").await.is_some(), "{path}, {releases_again}");
        }
    }
}

#[tokio::test]
async fn a_name_has_none_of_the_contenders_of_longer_names() {
    for path in [LOCK, CAMPAIGN] {
        let setup = Setup::start(path).await;
        let name = LeaderRequest { name: "k".into() };
        let observe = "/v3electionpb.Election/Observe";
        let mut observer = setup.client.start(observe, &[], frame(&name)).await;
        for longer in ["k/a", "k/", "k/1", "kk"] {
            setup.win(longer, 3).await;
        }
        let leader = async || setup.client.call("/v3electionpb.Election/Leader", &name).await;
        assert_eq!(leader().await.error(), "2 election: no leader");
        setup.win("k", 1).await;
        setup.win("k/b", 3).await;
        let waiter = setup.wait_behind_winner(1).await;
        let key = |response: LeaderResponse| response.kv.unwrap_or_default().key;
        assert_eq!(key(leader().await.ok()), "k/1");
        assert_eq!(key(observer.next().await.expect("a leader")), "k/1");
        setup.unlock("k/1").await;
        assert_eq!(waiter.result().await.error(), "0 ", "{path}");
        assert_eq!(key(observer.next().await.expect("a leader")), "k/2");
    }
}

#[tokio::test]
async fn only_the_leader_proclaims_and_its_key_keeps_its_lease() {
    let setup = Setup::start(CAMPAIGN).await;
    let won: CampaignResponse = setup.join("k", 1).await.result().await.ok();
    let leader = won.leader.expect("a leader");
    let _waiter = setup.wait_behind_winner(1).await;
    let proclaim = async |leader| {
        let request = ProclaimRequest { leader: Some(leader), value: "new".into() };
        setup.client.call("/v3electionpb.Election/Proclaim", &request).await.error()
    };
    for (key, rev, lease) in [("k/2", 3, 2), ("k/3", 0, 3), ("other/3", 0, 3)] {
        let other = LeaderKey { key: key.into(), rev, lease, ..leader.clone() };
        assert_eq!(proclaim(other).await, "2 election: not leader", "{key}");
    }
    assert_eq!(proclaim(LeaderKey { lease: 0, ..leader }).await, "0 ");
    let kv = setup.get("k/1").await.expect("the leader's key");
    assert_eq!((kv.lease, kv.value), (1, "new".into()));
}

#[tokio::test]
async fn a_winner_proclaims_and_releases_with_one_write_and_no_read_index() {
    let leader = Some(LeaderKey { name: "k".into(), key: "k/1".into(), rev: 2, lease: 1 });
    let proclaim = ProclaimRequest { leader: leader.clone(), value: "v".into() };
    for (path, request) in [
        (UNLOCK, frame(&UnlockRequest { key: "k/1".into() })),
        ("/v3electionpb.Election/Resign", frame(&ResignRequest { leader })),
        ("/v3electionpb.Election/Proclaim", frame(&proclaim)),
    ] {
        let setup = Setup::start(CAMPAIGN).await;
        let (proposals, reads) = setup.member.mock.request_counts();
        setup.win("k", 1).await;
        assert_eq!(setup.client.call_with(path, &[], request).await.error(), "0 ", "{path}");
        assert_eq!(setup.member.mock.request_counts(), (proposals + 2, reads), "{path}");
    }
}

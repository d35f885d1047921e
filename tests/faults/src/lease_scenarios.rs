//! The scenarios about leases: a leader that is slow for longer than a TTL, leaders that keep
//! changing, and leaders of etcd.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::grpc::Channel;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::cluster::{POLL_INTERVAL, TIMEOUT};
use super::history::leases::{LEASE_KEYS, OTHER_KEYS};
use super::holders::TTL;
use super::judge::PATIENCE;
use super::scenario::Scenario;

/// The flag that allows the transactions of [`Scenario::long_apply`].
pub(super) const MANY_OPERATIONS: &str = "--max-txn-ops=4096";
/// With more comparisons, a member would refuse a transaction for the keys that it visits.
const COMPARISONS: usize = 240;
/// The maximum number of transactions that each member gets at once.
const BURST_MAX: usize = 1024;
/// The keys that each comparison reads.
const COMPARED_KEYS: usize = 4096;
/// A wait for apply that takes this long outlasts a lease, even one that was renewed just before.
const LONG_APPLY: Duration = TTL.saturating_add(Duration::from_secs(2));
/// A new leader has just checked its quorum after this time. If it is cut off then, it leads for
/// almost two more election timeouts.
const AFTER_QUORUM_CHECK: Duration = Duration::from_millis(1100);
/// The TTL of a lease that must end although no leader stays for that long.
const FORGOTTEN_TTL: Duration = Duration::from_secs(6);
/// How long each of those leaders stays after it has committed some writes, and their number.
const TENURE: Duration = Duration::from_secs(2);
const TENURE_REVISIONS: i64 = 10;
/// The lease is overdue after this many leaders, who have together served for four TTLs.
const TENURES_MAX: u64 = 4 * FORGOTTEN_TTL.as_secs() / TENURE.as_secs();

impl Scenario {
    /// Moves or kills the leader again and again, until a lease without keep-alives has ended, or
    /// the checker can tell that it does not.
    pub(super) async fn change_leaders(&mut self, is_killed: bool) -> Result<(), String> {
        let lease = self.holders.grant_without_keep_alives(FORGOTTEN_TTL).await?;
        for _ in 0..TENURES_MAX {
            if self.replace_leader(is_killed, lease).await? {
                return Ok(());
            }
        }
        self.holders.mark_overdue(lease);
        let overdue_at = Instant::now();
        loop {
            let is_last = overdue_at.elapsed() > PATIENCE;
            if self.replace_leader(is_killed, lease).await? || is_last {
                return Ok(());
            }
        }
    }

    /// Lets another leader serve for a short time. Returns whether the lease has ended.
    async fn replace_leader(&mut self, is_killed: bool, lease: i64) -> Result<bool, String> {
        let (leader, follower) = self.leader_and_follower().await?;
        if is_killed {
            self.log_step(&format!("m{leader} is killed"));
            self.cluster.kill(leader);
            self.cluster.leader(&self.cluster.others(&[leader])).await?;
            self.cluster.start(leader).await?;
        } else {
            self.make_leader(follower).await?;
        }
        self.wait_for_revisions(TENURE_REVISIONS).await?;
        sleep(TENURE).await;
        let key = format!("{LEASE_KEYS}{lease}").into();
        let request = pb::RangeRequest { key, ..Default::default() };
        let response = self.cluster.call_as_root(follower, "KV/Range", &request).await;
        Ok(response.is_ok_and(|range: pb::RangeResponse| range.kvs.is_empty()))
    }

    /// Sends ever larger bursts of slow transactions to all members, until a write at the leader
    /// waits for them for longer than a TTL.
    pub(super) async fn long_apply(&mut self) -> Result<(), String> {
        let send = |channel: Arc<Channel>, request: pb::TxnRequest| async move {
            let response = channel.unary::<pb::TxnResponse>("/etcdserverpb.KV/Txn", &request).await;
            response.map(drop).map_err(|failure| format!("a transaction has failed: {failure}"))
        };
        let address = self.cluster.address(self.leader().await?);
        let leader = Arc::new(Channel::connect_to(&address).await?);
        send(Arc::clone(&leader), transaction(0, COMPARED_KEYS)).await?;
        send(Arc::clone(&leader), transaction(COMPARISONS, 1)).await?;
        let mut count = 8;
        while count <= BURST_MAX {
            let mut burst = JoinSet::new();
            for member in self.cluster.members() {
                let channel = Arc::new(Channel::connect_to(&self.cluster.address(member)).await?);
                for _ in 0..count {
                    burst.spawn(send(Arc::clone(&channel), transaction(COMPARISONS, 1)));
                }
            }
            let mut longest = Duration::ZERO;
            while !burst.is_empty() && longest < LONG_APPLY {
                let started_at = Instant::now();
                // Only the time counts, because the write and the burst may time out.
                drop(send(Arc::clone(&leader), transaction(0, 1)).await);
                longest = longest.max(started_at.elapsed());
                while burst.try_join_next().is_some() {}
                sleep(POLL_INTERVAL).await;
            }
            self.log_step(&format!("a write waited {longest:.1?} for bursts of {count}"));
            if longest >= LONG_APPLY {
                burst.shutdown().await;
                return self.wait_serving(&self.cluster.members()).await;
            }
            count *= 2;
        }
        Err("no burst takes long enough".to_owned())
    }

    /// Makes each member the leader, and kills it. The others must not end the leases that it has
    /// renewed last.
    pub(super) async fn kill_each_leader(&mut self) -> Result<(), String> {
        for member in self.cluster.members() {
            self.make_leader(member).await?;
            sleep(TTL / 2).await;
            self.log_step(&format!("m{member} is killed"));
            self.cluster.kill(member);
            self.wait_serving(&self.cluster.others(&[member])).await?;
            sleep(TTL).await;
            self.restart(member).await?;
        }
        Ok(())
    }

    /// Cuts off a leader, and refuses connections to it. The others take it for dead, but it goes
    /// on renewing its clients' leases.
    pub(super) async fn refuse_leader(&mut self, member: usize) -> Result<(), String> {
        let others = self.cluster.others(&[member]);
        for _ in 0..2 {
            self.make_leader(others[0]).await?;
            self.make_leader(member).await?;
            sleep(AFTER_QUORUM_CHECK).await;
            self.log_step(&format!("m{member} is alone, and connections to it are refused"));
            let network = self.cluster.network.as_mut().ok_or("no network")?;
            network.cut(&[member], &others);
            network.close(member);
            network.reset();
            self.wait_serving(&others).await?;
            sleep(2 * TTL).await;
            self.log_step("the network heals");
            let network = self.cluster.network.as_mut().ok_or("no network")?;
            network.heal();
            network.open(member).await?;
            self.wait_serving(&[member]).await?;
        }
        Ok(())
    }

    async fn make_leader(&self, member: usize) -> Result<(), String> {
        let header =
            self.cluster.status(member).await?.header.ok_or("a status without a header")?;
        let request = pb::MoveLeaderRequest { target_id: header.member_id };
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let leader = self.leader().await?;
            if leader == member {
                self.log_step(&format!("m{member} leads"));
                return Ok(());
            }
            let moved: Result<pb::MoveLeaderResponse, _> =
                self.cluster.call_as_root(leader, "Maintenance/MoveLeader", &request).await;
            if Instant::now() > deadline {
                return Err(format!("m{member} does not become the leader: {moved:?}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// A transaction that compares the values of all its kind's keys some times, and puts the first
/// `puts` of them.
fn transaction(comparisons: usize, puts: usize) -> pb::TxnRequest {
    let compare = pb::Compare {
        result: CompareResult::NotEqual.into(),
        target: CompareTarget::Value.into(),
        key: format!("{OTHER_KEYS}c/").into(),
        range_end: format!("{OTHER_KEYS}c0").into(),
        target_union: Some(TargetUnion::Value("-".into())),
    };
    let put = |number| {
        let key = format!("{OTHER_KEYS}c/{number}").into();
        let request = Request::RequestPut(pb::PutRequest { key, ..Default::default() });
        pb::RequestOp { request: Some(request) }
    };
    pb::TxnRequest {
        compare: vec![compare; comparisons],
        success: (0..puts).map(put).collect(),
        failure: Vec::new(),
    }
}

//! etcd's corruption checks, with its log messages: the leader compares at intervals, and raises
//! the CORRUPT alarm, under which the cluster rejects writes.

use std::sync::Arc;
use std::time::Duration;

use cluster::hex;
use gotext::std_duration;
use replica::comparison::{Comparison, Plan, UNIDENTIFIED_MEMBER, Vote};
use tracing::{error, info, warn};

use super::query::Query;
use crate::Config;
use crate::monitors::leader_timer::LeaderTimer;
use crate::peers::requests::PeerRequests;

/// The intervals of the checks that are on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AlarmIntervals {
    periodic_check: Option<Duration>,
    compact_hash_check: Option<Duration>,
}

impl AlarmIntervals {
    pub(crate) fn new(config: &Config) -> Self {
        let checks_compactions = config.feature_gates.compact_hash_check;
        Self {
            periodic_check: Some(config.corrupt_check_time).filter(|time| !time.is_zero()),
            compact_hash_check: checks_compactions.then_some(config.compact_hash_check_time),
        }
    }
}

/// Runs the checks while this member leads, for as long as the runtime.
pub(crate) async fn raise_alarms(requests: Arc<PeerRequests>, intervals: AlarmIntervals) {
    let mut verified_revision = 0;
    let mut periodic_timer = intervals.periodic_check.map(LeaderTimer::new);
    let mut compaction_timer = intervals.compact_hash_check.map(LeaderTimer::new);
    if let Some(interval) = intervals.periodic_check {
        let local_id = hex(requests.state.member_id);
        let interval = std_duration(interval);
        info!("local-member-id" = local_id, interval, "enabled corruption checking");
    }
    loop {
        tokio::select! {
            () = wait(&mut periodic_timer, &requests.state) => {
                if let Err(error) = check_newest(&requests).await {
                    warn!(error, "failed to check hash KV");
                }
            }
            () = wait(&mut compaction_timer, &requests.state) => {
                check_compactions(&requests, &mut verified_revision).await;
            }
        }
    }
}

async fn wait(timer: &mut Option<LeaderTimer>, state: &rpc::State) {
    match timer {
        Some(timer) => timer.wait(state).await,
        None => std::future::pending().await,
    }
}

async fn compare(requests: &PeerRequests, plan: Plan) -> Result<Option<Comparison>, String> {
    let query = Query { logs_failures: true, ..Query::new(requests, plan) };
    let answers = query.compare(requests).await;
    answers.failure.map_or(Ok(answers.comparison), Err)
}

/// The periodic check. A difference counts only if a second comparison shows it too, because a
/// hash of etcd can be wrong during a compaction.
async fn check_newest(requests: &PeerRequests) -> Result<(), String> {
    let mut suspects = Vec::new();
    let mut peers_checked = 0;
    for is_second in [false, true] {
        let plan = Plan::newest(&requests.reader());
        let Some(comparison) = compare(requests, plan).await? else { break };
        peers_checked = comparison.responses.values().filter(|peer| peer.hash.is_some()).count();
        record_dissenters(requests, &comparison);
        let ids = comparison.alarms(&requests.state.cluster());
        if ids.is_empty() {
            break;
        }
        if is_second && ids == suspects {
            log_differences(&comparison);
            ids.iter().for_each(|id| requests.raise_corrupt_alarm(*id));
        }
        suspects = ids;
    }
    info!("number-of-peers-checked" = peers_checked, "finished peer corruption check");
    Ok(())
}

fn log_differences(comparison: &Comparison) {
    let votes = comparison.votes();
    for (id, vote) in votes.others.iter().filter(|(_, vote)| **vote != votes.local) {
        let (follower_hash, message) = match vote {
            Vote::Hash(hash) => (Some(*hash), "same compact revision then hashes must match"),
            Vote::Ahead => (None, "revision from follower must be less than or equal to leader's"),
            Vote::Behind => (None, "follower has caught up, and lacks the leader's revision"),
        };
        warn!(
            "leader-revision" = comparison.local.revision,
            "leader-compact-revision" = comparison.local.compact_revision,
            "leader-hash" = comparison.local.hash,
            "follower-hash" = follower_hash,
            "follower-peer-id" = hex(*id),
            "{message}"
        );
    }
}

/// Compares the hashes of the compactions after `verified_revision`, newest first, until a
/// comparison is conclusive.
async fn check_compactions(requests: &PeerRequests, verified_revision: &mut i64) {
    info!(
        "local-member-id" = hex(requests.state.member_id),
        timeout = std_duration(requests.timeout),
        "starting compact hash check"
    );
    let mut hashes = requests.reader().compaction_hashes();
    hashes.retain(|hash| hash.revision > *verified_revision);
    let mut hashes_checked = 0;
    for hash in hashes.into_iter().rev() {
        hashes_checked += 1;
        let plan = Plan { revision: hash.revision, asks_etcd: true };
        let Ok(Some(comparison)) = compare(requests, plan).await else { continue };
        let has_dissenter = record_dissenters(requests, &comparison);
        let cluster = requests.state.cluster();
        let ids = comparison.alarms(&cluster);
        if !ids.is_empty() {
            log_mismatch(requests.state.member_id, &comparison, &ids);
            ids.into_iter().for_each(|id| requests.raise_corrupt_alarm(id));
            break;
        }
        let votes = comparison.votes().others;
        let is_complete = cluster
            .voters()
            .all(|voter| voter.id == cluster.local_id() || votes.contains_key(&voter.id));
        let message = if is_complete {
            "successfully checked hash on whole cluster"
        } else {
            "skipped revision in compaction hash check; was not able to check all peers"
        };
        info!(
            "number-of-peers-checked" = votes.len(),
            revision = hash.revision,
            "compactRevision" = hash.compact_revision,
            "{message}"
        );
        if is_complete {
            // A learner that differs or has not responded is compared again.
            if !has_dissenter && votes.len() + 1 == cluster.members().len() {
                *verified_revision = hash.revision;
            }
            break;
        }
    }
    info!("number-of-hashes-checked" = hashes_checked, "finished compaction hash check");
}

fn log_mismatch(local_id: u64, comparison: &Comparison, ids: &[u64]) {
    let has_quorum = ids != [UNIDENTIFIED_MEMBER];
    let message = if has_quorum {
        "Detected compaction hash mismatch"
    } else {
        "Detected compaction hash mismatch but cannot identify the corrupted members, so intentionally set the memberID as 0"
    };
    error!(
        "leader-id" = hex(local_id),
        "leader-revision" = comparison.local.revision,
        "leader-compact-revision" = comparison.local.compact_revision,
        "leader-hash" = comparison.local.hash,
        "peer-ids" = ids.iter().map(|id| hex(*id)).collect::<Vec<_>>().join(","),
        "quorum-exist" = has_quorum,
        "{message}"
    );
}

/// Publishes the members that differ, of which some get no alarm. Returns whether there is one.
fn record_dissenters(requests: &PeerRequests, comparison: &Comparison) -> bool {
    let votes = comparison.votes();
    let ids = votes.dissenters(&requests.state.cluster());
    let mut dissenters = requests.findings.dissenters.lock();
    dissenters.retain(|id| !votes.others.contains_key(id));
    dissenters.extend(&ids);
    !ids.is_empty()
}

//! Logs what the audits find. The lines of etcd's corruption checks have etcd's words.

use std::io;
use std::time::Duration;

use audit::{Comparison, Data, Notice, Options, Purpose, Standing, Summary, UNIDENTIFIED_MEMBER};
use cluster::{Cluster, hex};
use gotext::std_duration;
use tracing::{debug, error, info, warn};

/// `loaded` says whether the findings of earlier runs could be read.
pub(super) fn start(
    options: &Options,
    loaded: io::Result<()>,
    summary: &Summary,
    cluster: &Cluster,
) {
    let local_id = hex(cluster.local_id());
    if let Some(interval) = options.periodic_check.map(std_duration) {
        info!("local-member-id" = local_id, interval, "enabled corruption checking");
    }
    match loaded {
        Err(error) => error!(
            %error,
            advice = "check this member's disk, and start the voters that are down",
            "failed to read member/comparison; this member serves no keys until a majority has confirmed its data"
        ),
        Ok(()) if summary.standing.is_stopped() => standing(summary, cluster),
        Ok(()) => {}
    }
}

pub(super) fn changes(old: &Summary, new: &Summary, cluster: &Cluster) {
    if old.standing != new.standing && (old.standing.is_stopped() || new.standing.is_stopped()) {
        standing(new, cluster);
    }
    // A member of etcd does not stop by itself.
    let others = new.dissenters.difference(&old.dissenters).filter(|id| **id != cluster.local_id());
    for member in others.filter_map(|id| cluster.member(*id)) {
        error!(
            "remote-peer-id" = hex(member.id),
            "remote-peer-name" = member.name,
            advice = "if a majority agrees with this member, replace that one; run `etcdctl doctor`, and see docs/incidents/corruption.md#data-differs-between-members",
            "another member has different data"
        );
    }
}

fn standing(summary: &Summary, cluster: &Cluster) {
    let id = hex(cluster.local_id());
    let name = cluster.member(cluster.local_id()).map(|member| member.name.as_str());
    let peers = || cluster.voters().filter(|voter| voter.id != cluster.local_id());
    let describe_voters = |are_opponents: bool| {
        let meant = peers().filter(|voter| summary.opponents.contains(&voter.id) == are_opponents);
        Vec::from_iter(meant.map(|voter| format!("{} ({})", voter.name, hex(voter.id)))).join(", ")
    };
    let outvoted_advice = || {
        match cluster.voters().count() {
        1 => "keep the data of all members, because the cluster has one voter, and a learner may have the right data; run `etcdctl doctor`, and see docs/incidents/corruption.md#data-differs-between-members".to_owned(),
        _ => format!(
            "keep this member running, since it still votes. Start or replace any voter that is down. Then run `etcdctl member remove {id}`, and add this member again with an empty data directory; see docs/incidents/corruption.md#data-differs-between-members"
        ),
    }
    };
    match summary.standing {
        Standing::Outvoted => error!(
            "local-member-id" = id,
            "local-member-name" = name,
            advice = outvoted_advice(),
            "this member's data differs from that of a majority; it neither serves nor leads, and keeps its files"
        ),
        standing if standing.is_tied() => error!(
            "local-member-id" = id,
            "local-member-name" = name,
            "differing-voters" = describe_voters(true),
            "other-voters" = describe_voters(false),
            advice = "keep all members running, and start the voters that are down, so that a majority decides. If their data is lost, remove them with `etcdctl member remove`, find the wrong member by comparing snapshots, and remove it too; run `etcdctl doctor`, and see docs/incidents/corruption.md#data-differs-between-members",
            "the members have different data, and no majority decides; this member serves no keys"
        ),
        _ => info!("local-member-id" = id, "this member's data is no longer contradicted"),
    }
}

pub(super) fn notice(notice: &Notice, local_id: u64, timeout: Duration) {
    match *notice {
        Notice::Compared(ref comparison) => debug!(?comparison, "compared this member's data"),
        Notice::Flaw(flaw) => {
            error!(error = %flaw, "this member's own files show that its data is wrong");
        }
        Notice::PeriodicCheckEnded(peers) => {
            info!("number-of-peers-checked" = peers, "finished peer corruption check");
        }
        Notice::CompactionCheckBegun => info!(
            "local-member-id" = hex(local_id),
            timeout = std_duration(timeout),
            "starting compact hash check"
        ),
        Notice::CompactionChecked { hash, peers, is_complete } => {
            let message = if is_complete {
                "successfully checked hash on whole cluster"
            } else {
                "skipped revision in compaction hash check; was not able to check all peers"
            };
            info!(
                "number-of-peers-checked" = peers,
                revision = hash.revision,
                "compactRevision" = hash.compact_revision,
                "{message}"
            );
        }
        Notice::CompactionCheckEnded(hashes) => {
            info!("number-of-hashes-checked" = hashes, "finished compaction hash check");
        }
    }
}

pub(super) fn alarm(local_id: u64, ids: &[u64], purpose: Purpose, comparison: &Comparison) {
    let local = comparison.local.hash;
    if purpose == Purpose::Compaction {
        let has_quorum = ids != [UNIDENTIFIED_MEMBER];
        let message = if has_quorum {
            "Detected compaction hash mismatch"
        } else {
            "Detected compaction hash mismatch but cannot identify the corrupted members, so intentionally set the memberID as 0"
        };
        error!(
            "leader-id" = hex(local_id),
            "leader-revision" = local.revision,
            "leader-compact-revision" = local.compact_revision,
            "leader-hash" = local.hash,
            "peer-ids" = ids.iter().map(|id| hex(*id)).collect::<Vec<_>>().join(","),
            "quorum-exist" = has_quorum,
            "{message}"
        );
        return;
    }
    for (id, data) in comparison.differing_peers() {
        let (follower_hash, message) = match data {
            Data::Hash(hash) => (Some(hash), "same compact revision then hashes must match"),
            Data::Ahead => (None, "revision from follower must be less than or equal to leader's"),
            Data::Behind => (None, "follower has caught up, and lacks the leader's revision"),
        };
        warn!(
            "leader-revision" = local.revision,
            "leader-compact-revision" = local.compact_revision,
            "leader-hash" = local.hash,
            "follower-hash" = follower_hash,
            "follower-peer-id" = hex(id),
            "{message}"
        );
    }
}

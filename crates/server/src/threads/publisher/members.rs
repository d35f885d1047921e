//! Logs membership changes with etcd's messages.

use cluster::{Cluster, Member};
use daemon::log::List;
use tracing::info;

/// Logs the members that were found in the store.
pub(super) fn log_recovered(cluster: &Cluster) {
    let cluster_id = cluster::hex(cluster.id());
    let local_id = cluster::hex(cluster.local_id());
    for member in cluster.members() {
        info!(
            "cluster-id" = cluster_id,
            "local-member-id" = local_id,
            "recovered-remote-peer-id" = cluster::hex(member.id),
            "recovered-remote-peer-urls" = ?List::new(&member.peer_urls),
            "recovered-remote-peer-is-learner" = member.is_learner,
            "recovered/added member from store"
        );
    }
}

/// Logs the members that were added, changed or removed between two states of a cluster.
pub(super) fn log_changes(previous: &Cluster, current: &Cluster) {
    let cluster_id = cluster::hex(current.id());
    let local_id = cluster::hex(current.local_id());
    for member in current.members() {
        match previous.member(member.id) {
            None => info!(
                "cluster-id" = cluster_id,
                "local-member-id" = local_id,
                "added-peer-id" = cluster::hex(member.id),
                "added-peer-peer-urls" = ?List::new(&member.peer_urls),
                "added-peer-is-learner" = member.is_learner,
                "added member"
            ),
            Some(old_member) => log_change(&cluster_id, &local_id, old_member, member),
        }
    }
    for member in previous.members().filter(|member| current.member(member.id).is_none()) {
        info!(
            "cluster-id" = cluster_id,
            "local-member-id" = local_id,
            "removed-remote-peer-id" = cluster::hex(member.id),
            "removed-remote-peer-urls" = ?List::new(&member.peer_urls),
            "removed-remote-peer-is-learner" = member.is_learner,
            "removed member"
        );
    }
}

fn log_change(cluster_id: &str, local_id: &str, previous: &Member, current: &Member) {
    if previous.is_learner && !current.is_learner {
        info!(
            "cluster-id" = cluster_id,
            "local-member-id" = local_id,
            "promoted-member-id" = cluster::hex(current.id),
            "promote member"
        );
    }
    if previous.peer_urls != current.peer_urls {
        info!(
            "cluster-id" = cluster_id,
            "local-member-id" = local_id,
            "updated-remote-peer-id" = cluster::hex(current.id),
            "updated-remote-peer-urls" = ?List::new(&current.peer_urls),
            "updated-remote-peer-is-learner" = current.is_learner,
            "updated member"
        );
    }
}

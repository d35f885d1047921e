//! Keeps the transport's peer list in sync with the membership.

use cluster::{Cluster, MembershipChange};
use tracing::warn;
use transport::Transport;

/// Passes a membership change to the transport after it was applied.
pub(crate) fn change(transport: &Transport, local_id: u64, change: &MembershipChange) {
    log_error(match change {
        MembershipChange::Added(member) if member.id != local_id => {
            transport.add_peer(member.id, &member.peer_urls)
        }
        MembershipChange::Updated(member) if member.id != local_id => {
            transport.update_peer(member.id, &member.peer_urls)
        }
        MembershipChange::Removed(id) if *id != local_id => {
            transport.remove_peer(*id);
            Ok(())
        }
        _ => Ok(()),
    });
}

/// Adds the members listed by the flags or by the running cluster.
pub(crate) fn add(transport: &Transport, peers: &[(u64, Vec<String>)]) {
    peers.iter().for_each(|(id, urls)| log_error(transport.add_peer(*id, urls)));
}

/// Replaces all members of the transport by those of the state, at startup and after a snapshot.
pub(crate) fn replace(transport: &Transport, cluster: &Cluster) {
    let peers = cluster.members().filter(|member| member.id != cluster.local_id());
    let peers: Vec<_> = peers.map(|member| (member.id, member.peer_urls.clone())).collect();
    log_error(transport.replace_peers(&peers, cluster.removed()));
}

fn log_error(result: Result<(), cluster::InitialError>) {
    if let Err(error) = result {
        warn!(%error, "the peer URLs of a member can't be used");
    }
}

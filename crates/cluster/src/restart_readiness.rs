//! Readiness during a rolling restart: whether it is safe to stop the next member.

use crate::Cluster;

/// Another voter that has just completed a linearizable read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadyPeer {
    /// Its member ID.
    pub id: u64,
    /// Whether it has opened its streams to this member. After a restart at another address, a
    /// cached DNS record can delay that.
    pub has_connected: bool,
    /// Whether it waits for the same decision, and so gets no clients either.
    pub is_waiting: bool,
}

impl Cluster {
    /// Whether this member may report that it is ready, to a caller that then stops another member.
    ///
    /// It may if a connected quorum remains whichever peer stops. If the cluster lacks that and
    /// all peers wait too, then the one with the lowest ID may, because clients would otherwise
    /// reach none although there is a quorum.
    pub fn is_ready_for_restart(&self, peers: &[ReadyPeer]) -> bool {
        if self.member(self.local_id).is_none_or(|member| member.is_learner) {
            return false;
        }
        let voters = self.voters().count();
        let connected = peers.iter().filter(|peer| peer.has_connected).count();
        let goes_first = |peer: &ReadyPeer| peer.is_waiting && self.local_id < peer.id;
        voters == 1
            || self.is_quorum(connected)
            || (peers.len() >= voters / 2 && peers.iter().all(goes_first))
    }

    /// Like [`Cluster::is_ready_for_restart`], for a member that serves clients without a vote. It
    /// does not count itself, and the only voter of a cluster just has to be up.
    pub fn is_ready_for_restart_without_vote(&self, peers: &[ReadyPeer]) -> bool {
        let connected = peers.iter().filter(|peer| peer.has_connected).count();
        if self.voters().count() == 1 {
            return connected == 1;
        }
        self.is_quorum(connected.saturating_sub(1))
    }
}

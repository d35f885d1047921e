//! Holds back snapshots for other members until a hash check has finished. Otherwise a corrupted
//! leader could spread its data to a majority.

use cluster::{Cluster, Member};
use raft::Message;
use replica::Event;

use super::Action;
use crate::peer_report::{LocalState, PeerResponses, Relation};
use crate::{HashCheck, HashCheckResult};

/// After this many hash checks that could compare nothing, a snapshot is sent anyway. Members of
/// some releases never give a comparable hash.
const MISSED_COMPARISONS_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct HeldSnapshots {
    pub(super) messages: Vec<Message>,
    /// The number of consecutive hash checks that withheld snapshots because they could compare
    /// nothing.
    missed_comparisons: u32,
}

impl HeldSnapshots {
    /// Whether the voters that are not waiting for a snapshot form a majority.
    pub(super) fn has_quorum_without_receivers(&self, cluster: &Cluster) -> bool {
        let awaits_snapshot =
            |voter: &Member| self.messages.iter().any(|message| message.to == voter.id);
        cluster.is_quorum(cluster.voters().filter(|voter| !awaits_snapshot(voter)).count())
    }

    /// Sends or withholds the snapshots. A leader whose data is in doubt sends none, even if the
    /// quorum needs their receivers. One whose data is likely to be wrong also transfers its
    /// leadership.
    pub(super) fn release(
        &mut self,
        hash_check: &HashCheck,
        local_state: &LocalState<'_>,
        result: HashCheckResult,
        is_correct_minority: bool,
        cluster: &Cluster,
    ) -> Vec<Action> {
        // A receiver that lags cannot prove that it has this member's history. So corruption can
        // look like divergence until another leader has sent the snapshot.
        let is_suspect = match result {
            HashCheckResult::Diverged => {
                !is_correct_minority
                    && !hash_check.has_majority(local_state, Relation::Differs, cluster)
            }
            result => matches!(result, HashCheckResult::Outvoted | HashCheckResult::Corrupted),
        };
        // A compaction during the hash check invalidates the comparison, but the next hash check
        // can query the same voter.
        let is_no_receiver = |id: u64| self.messages.iter().all(|message| message.to != id);
        let may_differ = |peer: &PeerResponses| {
            peer.is_current && peer.is_healthy() && !peer.has_hash(local_state.hash)
        };
        let awaits_comparison = result == HashCheckResult::Unknown
            && !self.messages.is_empty()
            && self.missed_comparisons < MISSED_COMPARISONS_MAX
            && hash_check
                .peer_responses
                .iter()
                .any(|(id, peer)| is_no_receiver(*id) && may_differ(peer));
        if awaits_comparison {
            self.missed_comparisons += 1;
        } else if result != HashCheckResult::Unknown || !self.messages.is_empty() {
            self.missed_comparisons = 0;
        }
        let snapshots = self.messages.drain(..);
        let is_trusted = result < HashCheckResult::Disputed && !awaits_comparison;
        if is_trusted || is_correct_minority {
            return snapshots.map(Action::SendSnapshot).collect();
        }
        let status = raft::SnapshotStatus::Failure;
        let mut events: Vec<_> =
            snapshots.map(|message| Event::SnapshotSent { to: message.to, status }).collect();
        if is_suspect && !events.is_empty() {
            events.push(Event::Outvoted(hash_check.next_leaders(local_state, cluster)));
        }
        events.into_iter().map(Action::Consensus).collect()
    }
}

//! Chooses the learners that the leader promotes under the feature gate `AutoPromoteLearners`.

use cluster::{Cluster, Member};

use super::Replica;
use crate::member_type::MemberType;

/// Finds learners that have caught up. It works in rounds of one election timeout: a learner has
/// caught up if it stores, within a round, all entries that were committed when the round began. As
/// a voter it then delays no commit for longer than that. etcd's rule of nine tenths of the log
/// would accept a learner that is millions of entries behind.
#[derive(Debug, Default)]
pub struct Promoter {
    ticks_left: u32,
    /// The commit index when the round began; `None` after this round's promotion.
    target_index: Option<u64>,
}

impl Promoter {
    /// Called at each tick. Returns a learner to promote, at most once in a round and only on the
    /// leader. `may_vote` says whether a member is known not to be a standby.
    pub fn tick(
        &mut self,
        replica: &Replica,
        cluster: &Cluster,
        may_vote: impl Fn(u64) -> bool,
    ) -> Option<u64> {
        if replica.leadership.leader != Some(replica.options.id) {
            *self = Self::default();
            return None;
        }
        if self.ticks_left == 0 {
            self.ticks_left = replica.options.election_ticks;
            self.target_index = Some(replica.committed);
        }
        self.ticks_left -= 1;
        let target_index = self.target_index?;
        let (chosen, _) = replica.node.progress().iter().find(|&(id, progress)| {
            let has_caught_up = progress.recent_active && progress.match_index >= target_index;
            has_caught_up && cluster.member(id).is_some_and(is_candidate) && may_vote(id)
        })?;
        self.target_index = None;
        Some(chosen)
    }
}

/// The replacement of a voter is no candidate: it promotes itself when it has verified its data.
fn is_candidate(member: &Member) -> bool {
    member.is_learner
        && member.is_published()
        && MemberType::from_id(member.id) != Some(MemberType::Voter)
}

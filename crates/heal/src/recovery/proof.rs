//! Compares a stopped member's data with that of its peers. A replacement requires proof that they
//! have all of it.

use std::io;

use audit::{LocalState, PeerHash, Relation, Response};
use cluster::{Cluster, Member};
use platform::Disk;

use super::{CurrentPeer, Round, Start, StartupRecovery, Step};
use crate::Blocker;
use crate::journal::Stage;

impl<D: Disk> StartupRecovery<D> {
    /// Replaces the compaction hash of this member's data by its ordinary hash in all responses.
    /// Both stand for the same data.
    pub(super) fn normalize_hashes(&self, round: &mut Round) {
        let Some(local_data) = self.local_data.as_ref().or(self.unverified_copy.as_ref()) else {
            return;
        };
        let (Some(local_hash), Some(compacted)) = (local_data.hash, local_data.compaction_hash)
        else {
            return;
        };
        for response in round.peer_responses.values_mut().map(|peer| &mut peer.hash) {
            if *response == Some(PeerHash::Known(compacted)) {
                *response = Some(PeerHash::Known(local_hash));
            }
        }
    }

    /// Sets `is_data_proven_replicated` if the others have all of this member's data. Returns a
    /// step if they have a different history, or if a member that was isolated for that reason may
    /// run again.
    pub(super) fn compare_histories(
        &mut self,
        round: &Round,
        current_peer: Option<&CurrentPeer<'_>>,
    ) -> io::Result<Option<Step>> {
        let relation = |url: &str| self.relation(round.peer_responses.get(url)?);
        let is_ahead = self.is_ahead(round);
        if self.is_data_proven_replicated {
            let is_last_copy = self.unverified_copy.is_some() && is_ahead;
            return Ok(if is_last_copy { Some(Step::Wait(Blocker::OtherHistory)) } else { None });
        }
        let has_all_local_data = |_: &Member, url: &str| relation(url) == Some(Relation::Contains);
        let is_data_proven_replicated = current_peer
            .is_some_and(|peer| self.has_quorum(peer.cluster, round, has_all_local_data));
        let same_cluster_responses =
            || round.answers.iter().filter(|(_, response)| self.member_list(response).is_some());
        let has_diverged_peer = !is_data_proven_replicated
            && same_cluster_responses().any(|(url, _)| relation(url) == Some(Relation::Differs));
        let have_all_responded =
            same_cluster_responses().all(|(url, _)| round.peer_responses.contains_key(url));
        // A cluster that has overtaken this member and compacted no longer shows the difference,
        // and would overwrite its data.
        let is_unrelated =
            current_peer.is_some_and(|peer| !self.shares_a_term_with_quorum(peer.cluster, round));
        self.was_ahead = !is_data_proven_replicated && (is_ahead || self.was_ahead);
        if is_ahead && self.journal.meta.has_known_origin {
            // The others may overtake this member, and it would then look merely corrupted.
            self.journal.meta.has_known_origin = false;
            self.files.save(&self.journal)?;
        }
        let is_isolated = self.must_stay_isolated(round);
        let may_rejoin = have_all_responded && !is_isolated && !is_unrelated;
        match self.journal.stage {
            // The others have come to the same data by another history. The member loses nothing,
            // but its log is of no use.
            Stage::Isolated if is_data_proven_replicated && is_isolated => {
                self.set_stage(Stage::Lost)?;
                self.is_data_proven_replicated = true;
            }
            Stage::Isolated if is_data_proven_replicated || may_rejoin => {
                self.set_stage(Stage::Healthy)?;
                return Ok(Some(Step::Start(Start::Ordinary)));
            }
            Stage::Isolated => return Ok(Some(Step::Wait(Blocker::OtherHistory))),
            // The entries or the removal that have stopped this member are not of its history.
            Stage::Lost | Stage::Removed if has_diverged_peer => self.set_stage(Stage::Isolated)?,
            _ => self.is_data_proven_replicated = is_data_proven_replicated,
        }
        Ok(if has_diverged_peer { Some(Step::Wait(Blocker::OtherHistory)) } else { None })
    }

    fn shares_a_term_with_quorum(&self, cluster: &Cluster, round: &Round) -> bool {
        self.has_quorum(cluster, round, |_, url| {
            let remote = round.peer_responses.get(url).and_then(|peer| peer.report.as_ref());
            let (Some(remote), Some(local)) = (remote, &self.local_data) else { return false };
            remote.history.shares_a_term_with(&local.history)
        })
    }

    /// Whether the member must not run beside those of another history: they are a majority, or one
    /// of them would let Raft mix the two.
    fn must_stay_isolated(&self, round: &Round) -> bool {
        let Some(local_data) = &self.local_data else { return false };
        let diverged_peer = |url: &String| {
            round.peer_responses.get(url).filter(|peer| {
                peer.conflicts_with(&local_data.history)
                    || self.relation(peer) == Some(Relation::Differs)
            })
        };
        round.answers.iter().any(|(url, response)| {
            let (Some(list), Some(peer)) = (self.member_list(response), diverged_peer(url)) else {
                return false;
            };
            let is_diverged =
                |member: &&Member| member.peer_urls.iter().any(|url| diverged_peer(url).is_some());
            !peer.repairs() || list.is_quorum(list.voters().filter(is_diverged).count())
        })
    }

    /// Whether a quorum of the others lacks changes that this member holds.
    pub(super) fn is_ahead(&self, round: &Round) -> bool {
        let lacks_local_changes = |_: &Member, url: &str| {
            round.peer_responses.get(url).and_then(|peer| self.relation(peer))
                == Some(Relation::Differs)
        };
        self.current_peer(round)
            .is_some_and(|peer| self.has_quorum(peer.cluster, round, lacks_local_changes))
    }

    fn relation(&self, peer: &Response) -> Option<Relation> {
        let local_data = self.local_data.as_ref().or(self.unverified_copy.as_ref())?;
        // A restored backup stays, because the operator may be about to restore the others.
        let has_same_data = peer.has_hash(local_data.hash) && !local_data.has_unapplied;
        if has_same_data && !local_data.is_restored() {
            return Some(Relation::Contains);
        }
        let is_rewritten = local_data.history.rewrites() > 0;
        let mut local_state = LocalState {
            index: local_data.history.last_index(),
            history: &local_data.history,
            hash: local_data.hash,
            has_known_origin: self.journal.meta.has_known_origin && !is_rewritten,
            default_relation: Relation::Contains,
        };
        let is_corrupted = matches!(self.journal.stage, Stage::Corrupted | Stage::Replacing { .. });
        if !is_corrupted && local_state.is_contradicted_by(peer) {
            local_state.default_relation = Relation::Differs;
        }
        Some(local_state.relation(peer))
    }
}

//! Compares a stopped member's data with that of its peers. A replacement requires proof that they
//! have all of it.

use std::io;

use cluster::{Cluster, Member};
use platform::Disk;

use super::{Clearance, Contact, Round, Start, Step};
use crate::heal::journal::Stage;
use crate::heal::witness::{Claim, Relation};
use crate::heal::{Obstacle, PeerHash, Witness};

impl<D: Disk> Clearance<D> {
    /// Replaces the compaction hash of this member's data by its ordinary hash in all responses.
    /// Both stand for the same data.
    pub(super) fn normalize_hashes(&self, round: &mut Round) {
        let Some(holdings) = self.holdings.as_ref().or(self.unverified_copy.as_ref()) else {
            return;
        };
        let Some((own, compacted)) = holdings.hash.zip(holdings.compaction_hash) else { return };
        for answer in round.witnesses.values_mut().flat_map(|it| &mut it.hashes) {
            if *answer == Some(PeerHash::Known(compacted)) {
                *answer = Some(PeerHash::Known(own));
            }
        }
    }

    /// Sets `is_proven` if the others have all of this member's data. Returns a step if they have a
    /// different history, or if a member that was isolated for that reason may run again.
    pub(super) fn compare_histories(
        &mut self,
        round: &Round,
        contact: Option<&Contact<'_>>,
    ) -> io::Result<Option<Step>> {
        let relation = |url: &str| self.relation(round.witnesses.get(url)?);
        let is_ahead = self.is_ahead(round);
        if self.is_proven {
            let is_last_copy = self.unverified_copy.is_some() && is_ahead;
            return Ok(is_last_copy.then_some(Step::Wait(Obstacle::OtherHistory)));
        }
        let contains = |_: &Member, url: &str| relation(url) == Some(Relation::Contains);
        let is_proven = contact.is_some_and(|it| self.has_quorum(it.cluster, round, contains));
        let own_cluster =
            || round.answers.iter().filter(|(_, answer)| self.list_in(answer).is_some());
        let differs =
            !is_proven && own_cluster().any(|(url, _)| relation(url) == Some(Relation::Differs));
        let has_heard_all = own_cluster().all(|(url, _)| round.witnesses.contains_key(url));
        // A cluster that has overtaken this member and compacted no longer shows the difference,
        // and would overwrite its data.
        let is_unrelated =
            contact.is_some_and(|it| !self.shares_a_term_with_quorum(it.cluster, round));
        self.was_ahead = !is_proven && (is_ahead || self.was_ahead);
        if is_ahead && self.journal.notes.has_known_origin {
            // The others may overtake this member, and it would then look merely corrupted.
            self.journal.notes.has_known_origin = false;
            self.files.save(&self.journal)?;
        }
        if self.journal.stage == Stage::Foreign
            && contact.is_none()
            && let Some((id, list)) = self.overtaken_in(round)
        {
            if !self.is_next_to_return(round) {
                return Ok(Some(Step::Wait(Obstacle::Overtaken)));
            }
            self.prepare_to_set_aside()?;
            self.journal.advance(Stage::Yielding { id }, list);
            self.files.save(&self.journal)?;
            return self.yield_backup(id).map(Some);
        }
        let is_apart = self.is_kept_apart(round);
        let may_rejoin = has_heard_all && !is_apart && !is_unrelated;
        match self.journal.stage {
            // The others have come to the same data by another history. The member loses nothing,
            // but its log is of no use.
            Stage::Foreign if is_proven && is_apart => {
                self.set_stage(Stage::Lost)?;
                self.is_proven = true;
            }
            Stage::Foreign if is_proven || may_rejoin => {
                self.set_stage(Stage::Sound)?;
                return Ok(Some(Step::Start(Start::Ordinary)));
            }
            Stage::Foreign => return Ok(Some(Step::Wait(Obstacle::OtherHistory))),
            // The entries or the removal that have stopped this member are not of its history.
            Stage::Lost | Stage::Removed if differs => self.set_stage(Stage::Foreign)?,
            _ => self.is_proven = is_proven,
        }
        Ok(differs.then_some(Step::Wait(Obstacle::OtherHistory)))
    }

    fn shares_a_term_with_quorum(&self, cluster: &Cluster, round: &Round) -> bool {
        self.has_quorum(cluster, round, |_, url| {
            let theirs = round.witnesses.get(url).and_then(|it| it.testimony.as_ref());
            let histories = theirs.zip(self.holdings.as_ref());
            histories.is_some_and(|(theirs, own)| theirs.history.shares_a_term_with(&own.history))
        })
    }

    /// Whether the member must not run beside those of another history: they are a majority, or one
    /// of them would let Raft mix the two.
    fn is_kept_apart(&self, round: &Round) -> bool {
        let Some(holdings) = &self.holdings else { return false };
        let foreign = |url: &String| {
            round.witnesses.get(url).filter(|it| {
                it.conflicts_with(&holdings.history) || self.relation(it) == Some(Relation::Differs)
            })
        };
        round.answers.iter().any(|(url, answer)| {
            let Some((list, witness)) = self.list_in(answer).zip(foreign(url)) else {
                return false;
            };
            let is_foreign = |it: &&Member| it.peer_urls.iter().any(|url| foreign(url).is_some());
            !witness.repairs() || list.is_quorum(list.voters().filter(is_foreign).count())
        })
    }

    /// The member's ID, and the member list of a running peer whose data includes this member's
    /// restored backup and later writes. `None` if there is no such peer, or if another one runs on
    /// any backup.
    fn overtaken_in<'a>(&self, round: &'a Round) -> Option<(u64, &'a Cluster)> {
        let holdings = self.holdings.as_ref().filter(|it| it.is_restored())?;
        let ids = holdings.log.as_ref()?.ids;
        if !round.witnesses.values().all(|it| it.conflicts_with(&holdings.history)) {
            return None;
        }
        // Without data, the member would follow whichever history elects a leader first.
        let histories = || round.witnesses.values().filter_map(|it| it.testimony.as_ref());
        let have_several_histories =
            histories().any(|one| histories().any(|it| it.history.conflicts_with(&one.history)));
        if have_several_histories {
            return None;
        }
        let mut sources = round.witnesses.iter().filter(|(_, it)| it.has_hash(holdings.hash));
        sources.find_map(|(url, _)| {
            let list = self.list_in(round.answers.get(url)?)?;
            let is_listed = list.member(ids.node_id).is_some_and(|it| self.is_local(it));
            (is_listed && list.id() == ids.cluster_id).then_some((ids.node_id, list))
        })
    }

    /// Quarantines the restored backup, and starts without data. The restore has already discarded
    /// the member's WAL.
    pub(super) fn yield_backup(&mut self, id: u64) -> io::Result<Step> {
        self.files.set_aside()?;
        let cluster = Cluster::from_members(self.journal.cluster_id, self.journal.members.clone());
        self.take_data_from(&cluster, id, None)
    }

    /// Whether a quorum of the others lacks changes that this member holds.
    pub(super) fn is_ahead(&self, round: &Round) -> bool {
        let lacks = |_: &Member, url: &str| {
            round.witnesses.get(url).and_then(|it| self.relation(it)) == Some(Relation::Differs)
        };
        self.contact(round).is_some_and(|it| self.has_quorum(it.cluster, round, lacks))
    }

    fn relation(&self, witness: &Witness) -> Option<Relation> {
        let holdings = self.holdings.as_ref().or(self.unverified_copy.as_ref())?;
        // A restored backup stays, because the operator may be about to restore the others.
        let has_same_data = witness.has_hash(holdings.hash) && !holdings.has_unapplied;
        if has_same_data && !holdings.is_restored() {
            return Some(Relation::Contains);
        }
        let is_rewritten = holdings.history.rewrites() > 0;
        let mut claim = Claim {
            index: holdings.history.last_index(),
            history: &holdings.history,
            hash: holdings.hash,
            has_known_origin: self.journal.notes.has_known_origin && !is_rewritten,
            presumed: Relation::Contains,
        };
        let is_corrupted = matches!(self.journal.stage, Stage::Damaged | Stage::Replacing { .. });
        if !is_corrupted && claim.is_contradicted_by(witness) {
            claim.presumed = Relation::Differs;
        }
        Some(claim.relation(witness))
    }
}

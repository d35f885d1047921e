//! With self-healing, holds back snapshots for other members until an audit has finished. Otherwise
//! a corrupted leader could spread its data to a majority.

use cluster::{Cluster, Member};
use raft::Message;

use crate::{Audit, Effect, Relation, Response, Verdict};

/// After this many audits that could compare nothing, a snapshot is sent anyway. Members of some
/// releases never give a comparable hash.
const MISSED_COMPARISONS_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct HeldSnapshots {
    messages: Vec<Message>,
    /// The number of consecutive audits that withheld snapshots because they could compare nothing.
    missed_comparisons: u32,
    yields_leadership: bool,
}

impl HeldSnapshots {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Whether the member has withheld a snapshot for a fault that it still has, and a healthy
    /// voter could send one in its place.
    pub(super) fn yields_leadership(&self) -> bool {
        self.yields_leadership
    }

    pub(super) fn hold(&mut self, message: Message) {
        self.messages.push(message);
    }

    fn is_receiver(&self, id: u64) -> bool {
        self.messages.iter().any(|message| message.to == id)
    }

    /// Sends as many snapshots as the quorum needs, because no audit can end before that.
    pub(super) fn release_for_quorum(&mut self, cluster: &Cluster, out: &mut Vec<Effect>) {
        loop {
            let is_present = |voter: &&Member| !self.is_receiver(voter.id);
            if cluster.is_quorum(cluster.voters().filter(is_present).count()) {
                return;
            }
            let Some(message) = self.messages.pop() else { return };
            out.push(Effect::SendSnapshot(message));
        }
    }

    /// Sends or withholds the snapshots. A leader whose data is in doubt sends none, even if the
    /// quorum needs their receivers.
    pub(super) fn release(&mut self, audit: &Audit, cluster: &Cluster, out: &mut Vec<Effect>) {
        let Audit { verdict, is_correct_minority, evidence: Some(ref evidence), .. } = *audit
        else {
            return;
        };
        // A compaction during the audit invalidates the comparison, but the next audit can query
        // the same voter.
        let may_differ = |(id, peer): (&u64, &Response)| {
            let is_comparable = peer.is_current && peer.is_healthy() && !self.is_receiver(*id);
            is_comparable && !peer.has_hash(evidence.hash())
        };
        let awaits_comparison = verdict == Verdict::Unknown
            && !self.is_empty()
            && self.missed_comparisons < MISSED_COMPARISONS_MAX
            && evidence.voters.iter().any(may_differ);
        if awaits_comparison {
            self.missed_comparisons += 1;
        } else if verdict != Verdict::Unknown || !self.is_empty() {
            self.missed_comparisons = 0;
        }
        // A receiver that lags cannot prove that it has this member's history. So corruption can
        // look like divergence until another leader has sent the snapshot.
        let is_suspect = match verdict {
            Verdict::Diverged => {
                !is_correct_minority && !evidence.has_majority(Relation::Differs, cluster)
            }
            verdict => verdict >= Verdict::Outvoted,
        };
        let may_lead = |peer: &Response| peer.is_healthy() && peer.known_hash().is_some();
        self.yields_leadership = is_suspect
            && (self.yields_leadership || !self.is_empty())
            && evidence.voters.values().any(may_lead);
        let is_trusted = (verdict < Verdict::Disputed && !awaits_comparison) || is_correct_minority;
        out.extend(self.messages.drain(..).map(|message| match is_trusted {
            true => Effect::SendSnapshot(message),
            false => Effect::WithholdSnapshot(message.to),
        }));
    }
}

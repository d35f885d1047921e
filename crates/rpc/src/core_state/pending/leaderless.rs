//! Proposals that wait in the front door while there is no leader.
//!
//! A proposal that was never handed to consensus has no effect, and the client may know that: after the error
//! "context deadline exceeded" Go's client repeats a write, which it never does after "request timed out".

use api::Error;

use crate::call::CallKey;

/// The most proposals of one kind that wait in a core. More are refused.
const PROPOSALS_MAX: usize = 4096;

/// Proposals that were not handed to consensus yet, in the order of their requests.
#[derive(Debug, Default)]
pub(super) struct LeaderlessProposals {
    proposals: Vec<(CallKey, replica::Proposal)>,
    changes: Vec<(CallKey, replica::ConfProposal)>,
}

impl LeaderlessProposals {
    pub(super) fn is_empty(&self) -> bool {
        self.proposals.is_empty() && self.changes.is_empty()
    }

    pub(super) fn keep(&mut self, call: CallKey, proposal: replica::Proposal) -> Result<(), Error> {
        if self.proposals.len() >= PROPOSALS_MAX {
            return Err(Error::TooManyRequests);
        }
        self.proposals.push((call, proposal));
        Ok(())
    }

    pub(super) fn keep_change(
        &mut self,
        call: CallKey,
        change: replica::ConfProposal,
    ) -> Result<(), Error> {
        if self.changes.len() >= PROPOSALS_MAX {
            return Err(Error::TooManyRequests);
        }
        self.changes.push((call, change));
        Ok(())
    }

    /// Removes and returns everything: there is a leader again, or the core is shutting down.
    pub(super) fn take(&mut self) -> (Vec<replica::Proposal>, Vec<replica::ConfProposal>) {
        let Self { proposals, changes } = std::mem::take(self);
        let proposals = proposals.into_iter().map(|(_, proposal)| proposal);
        (proposals.collect(), changes.into_iter().map(|(_, change)| change).collect())
    }

    /// Drops the proposals of this call, and returns their ids.
    pub(super) fn withdraw(&mut self, call: CallKey) -> Vec<u64> {
        let proposals = self.proposals.extract_if(.., |(key, _)| *key == call);
        let mut ids: Vec<u64> = proposals.map(|(_, proposal)| proposal.id).collect();
        let changes = self.changes.extract_if(.., |(key, _)| *key == call);
        ids.extend(changes.map(|(_, proposal)| proposal.change.id));
        ids
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http2::StreamId;

    use super::*;
    use crate::call::ConnectionKey;

    fn call(stream: u32) -> CallKey {
        let connection = ConnectionKey { index: 0, generation: 0 };
        CallKey { connection, stream: StreamId(stream) }
    }

    fn proposal(id: u64) -> replica::Proposal {
        replica::Proposal { id, data: Bytes::new() }
    }

    #[test]
    fn the_number_of_held_proposals_is_limited_and_withdrawn_ones_make_room() {
        let mut held = LeaderlessProposals::default();
        held.keep(call(1), proposal(0)).expect("room");
        for id in 1..PROPOSALS_MAX as u64 {
            held.keep(call(3), proposal(id)).expect("room");
        }
        let last = || proposal(PROPOSALS_MAX as u64);
        assert_eq!(held.keep(call(5), last()), Err(Error::TooManyRequests));
        assert_eq!(held.withdraw(call(1)), [0]);
        assert_eq!(held.withdraw(call(1)), [0; 0]);
        held.keep(call(5), last()).expect("room");
        assert!(held.take().0.iter().map(|proposal| proposal.id).eq(1..=PROPOSALS_MAX as u64));
        assert!(held.is_empty());
    }
}

//! Defers the expensive ranges of committed transactions, so that they do not block apply.
//!
//! A range is read-only, so only its client needs to wait for it. It is read at the revision before
//! or after its transaction, whichever matches the state that the range would have seen inside the
//! transaction.
// DIFF(etcd): in etcd, all later writes wait for such a range.

use api::request::RangeRequestRef;
use mvcc::Pinned;

use crate::txn::{DeferredRange, PinnedView, range_outcome};
use crate::{OpOutcome, Outcome, RangeOutcome, Reply};

/// The reply to a transaction, without the records and counts of its deferred ranges. It blocks
/// compactions.
#[derive(Debug)]
pub struct UnfinishedReply {
    pub(crate) reply: Reply,
    pub(crate) deferred_ranges: DeferredRanges,
}

/// The deferred ranges of one transaction.
#[derive(Debug)]
pub(crate) struct DeferredRanges {
    /// The store right after the transaction.
    pub(crate) store: Pinned,
    pub(crate) ranges: Vec<DeferredRange>,
}

impl UnfinishedReply {
    /// Reads the ranges. Calls `yield_now` after every few keys.
    #[must_use]
    pub fn finish(self, yield_now: &dyn Fn()) -> Reply {
        let Self { mut reply, deferred_ranges } = self;
        let view = PinnedView { store: &deferred_ranges.store, yield_now };
        for DeferredRange { path, request } in &deferred_ranges.ranges {
            let Ok(Outcome::Txn(outcome)) = &mut reply.result else { break };
            let response = response_at(&mut outcome.responses, path);
            let request = RangeRequestRef::decode(request).expect("apply has encoded it");
            match range_outcome(&view, &request) {
                Ok(result) => *response = RangeOutcome { revision: response.revision, ..result },
                // The store is corrupted, or a snapshot is replacing it. The error leaves open
                // whether the transaction took effect.
                Err(_) => reply.result = Err(api::Error::Timeout),
            }
        }
        reply
    }
}

fn response_at<'a>(responses: &'a mut [OpOutcome], path: &[usize]) -> &'a mut RangeOutcome {
    match (&mut responses[path[0]], &path[1..]) {
        (OpOutcome::Range(range), []) => range,
        (OpOutcome::Txn { responses, .. }, inner) => response_at(responses, inner),
        _ => unreachable!("the path leads to the response of a range"),
    }
}

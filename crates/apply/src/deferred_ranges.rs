//! Defers the expensive ranges of committed transactions, so that they do not block apply.
//!
//! A range is read-only, so only its client needs to wait for it. It is read at the revision before
//! or after its transaction, whichever matches the state that the range would have seen inside the
//! transaction.
// DIFF(etcd): in etcd, all later writes wait for such a range.

use api::request::RangeRequestRef;
use mvcc::Pinned;

use crate::txn::{DeferredRange, PinnedView, ResponseSize, range_outcome};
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
    pub(crate) size: ResponseSize,
}

impl UnfinishedReply {
    /// The request ID.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.reply.id
    }

    /// The data of the request's entry.
    #[must_use]
    pub fn entry(&self) -> &bytes::Bytes {
        &self.reply.entry
    }

    /// The reply without its ranges, for a client that no longer waits.
    #[must_use]
    pub fn abandon(self) -> Reply {
        self.reply
    }

    /// Reads the ranges. Calls `is_cancelled` after every few keys, and leaves the remaining ranges
    /// empty once it returns true.
    #[must_use]
    pub fn finish(self, is_cancelled: &dyn Fn() -> bool) -> Reply {
        let Self { mut reply, deferred_ranges } = self;
        let DeferredRanges { store, ranges, mut size } = deferred_ranges;
        let view = PinnedView { store: &store, is_cancelled };
        for DeferredRange { path, request } in &ranges {
            let Ok(Outcome::Txn(outcome)) = &mut reply.result else { break };
            let response = response_at(&mut outcome.responses, path);
            let request = RangeRequestRef::decode(request).expect("apply has encoded it");
            match range_outcome(&view, &request, &mut size) {
                Ok(result) => *response = RangeOutcome { revision: response.revision, ..result },
                Err(api::Error::Canceled) => break,
                // The store is corrupted, a snapshot is replacing it, or the response is too large.
                // The error leaves open whether the transaction took effect.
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

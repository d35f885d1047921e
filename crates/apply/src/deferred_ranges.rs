//! Defers the expensive ranges of committed transactions, so that they do not block apply.
//!
//! A range is read-only, so only its client needs to wait for it. It is read at the revision before
//! or after its transaction, whichever matches the state that the range would have seen inside the
//! transaction.
// DIFF(etcd): in etcd, all later writes wait for such a range.

use api::request::RangeRequestRef;
use api::txn::CommittedOp;
use api::wire::Encode as _;
use mvcc::Pinned;

use crate::txn::{PinnedView, Step, range_outcome};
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

/// A deferred range.
#[derive(Debug)]
pub(crate) struct DeferredRange {
    /// The position of its response, in the outermost transaction and then in each nested one.
    path: Vec<usize>,
    /// The encoded `RangeRequest`, which names the revision to read at.
    request: Vec<u8>,
}

impl DeferredRange {
    /// Defers the range that comes between the steps `earlier` and `later`. `start_revision` is the
    /// one before the transaction, and `current_revision` the one after the earlier steps. Returns
    /// `None` if both earlier and later steps may change keys of the range: no revision has them as
    /// the range must see them.
    pub(crate) fn new(
        range: &RangeRequestRef<'_>,
        (earlier, later): (&[Step<'_>], &[Step<'_>]),
        start_revision: i64,
        current_revision: i64,
        path: Vec<usize>,
    ) -> Option<Self> {
        let may_change_range =
            |steps: &[Step<'_>]| steps.iter().any(|step| may_change(step, range));
        let revision = if range.revision > 0 {
            range.revision
        } else if !may_change_range(earlier) {
            start_revision
        } else if !may_change_range(later) {
            current_revision
        } else {
            return None;
        };
        Some(Self { path, request: RangeRequestRef { revision, ..*range }.encode_to_vec() })
    }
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

fn may_change(step: &Step<'_>, range: &RangeRequestRef<'_>) -> bool {
    let (key, range_end) = match step {
        Step::Op(CommittedOp::Put(put)) => (put.key, &[][..]),
        Step::Op(CommittedOp::DeleteRange(delete)) => (delete.key, delete.range_end),
        _ => return false,
    };
    !ends_before(key, range_end, range.key) && !ends_before(range.key, range.range_end, key)
}

/// Whether all keys of a range, in the form of etcd's requests, are less than `other`.
fn ends_before(key: &[u8], range_end: &[u8], other: &[u8]) -> bool {
    match range_end {
        b"" => key < other,
        b"\0" => false,
        end => end <= other,
    }
}

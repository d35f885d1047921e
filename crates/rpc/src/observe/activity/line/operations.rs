//! The part of a line that says what a request has done to keys. A transaction is read with the
//! decoder that apply uses, and apply's outcome says which of its operations have run.

use api::service::Rpc;
use api::txn::{CommittedOp, CommittedTxn, decode_committed};
use apply::{OpOutcome, Outcome, SideEffect, TxnOutcome};
use bytes::Bytes;

use super::{Line, text};

/// The byte budget in a line for a transaction's reads and for its deletions that matched no key.
/// Further ones are only counted. Operations that have changed a key are always listed.
const READS_BYTES_MAX: usize = 16 << 10;
const EMPTY_DELETIONS_BYTES_MAX: usize = 64 << 10;
/// Once a line reaches this length, further keys are truncated to a shorter limit.
const LONG_LINE_BYTES: usize = 256 << 10;
const LONG_LINE_TEXT_BYTES_MAX: usize = 256;

/// What a request has done, as apply reports it.
#[derive(Debug)]
pub(crate) struct Applied {
    outcome: Outcome,
    /// The keys that were deleted with a lease.
    deleted_keys: Vec<Bytes>,
}

impl Applied {
    /// From the parts of an [`apply::Reply`]. `None` if the request was rejected.
    pub(crate) fn new(outcome: Option<Outcome>, side_effect: Option<SideEffect>) -> Option<Self> {
        let deleted_keys = match side_effect {
            Some(SideEffect::DeletedKeys(keys)) => keys,
            None => Vec::new(),
        };
        Some(Self { outcome: outcome?, deleted_keys })
    }
}

impl Line<'_> {
    /// Adds what a request is about, and what it has done.
    pub(in crate::observe::activity) fn applied(
        &mut self,
        rpc: Rpc,
        request: &[u8],
        applied: &Applied,
    ) {
        self.request(rpc, request);
        let revision = match &applied.outcome {
            Outcome::Put(put) => put.revision,
            Outcome::DeleteRange(delete) => {
                self.number("deleted", delete.deleted.cast_unsigned());
                delete.revision
            }
            Outcome::Txn(txn) => {
                with_decoded(request, |txns| self.txn(txns, txn));
                txn.revision
            }
            Outcome::LeaseGrant { revision, id, .. } => {
                self.id("lease", id.cast_unsigned());
                *revision
            }
            Outcome::LeaseRevoke { revision } => {
                self.deleted_keys(&applied.deleted_keys);
                *revision
            }
            Outcome::Compact { revision }
            | Outcome::Alarm { revision, .. }
            | Outcome::Auth { revision, .. }
            | Outcome::Done { revision } => *revision,
        };
        self.number("revision", revision.cast_unsigned());
    }

    /// Adds the first writes of a transaction that is not known to have run, from all of its
    /// branches.
    pub(in crate::observe::activity) fn requested(&mut self, txn: &[u8]) {
        with_decoded(txn, |txns| {
            // `txns` may also have transactions that a later request in the same operation has
            // replaced.
            let mut stack = vec![0];
            let mut writes = Vec::new();
            while let Some(txn) = stack.pop().and_then(|index| txns.get(index)) {
                for op in txn.success.iter().chain(&txn.failure) {
                    match op {
                        CommittedOp::Txn(index) => stack.push(*index),
                        CommittedOp::Put(_) | CommittedOp::DeleteRange(_) => writes.push(op),
                        CommittedOp::Range(_) | CommittedOp::Empty => {}
                    }
                }
            }
            self.list("requested", writes.into_iter(), |line, op| line.operation(op, 0));
        });
    }

    fn txn(&mut self, txns: &[CommittedTxn<'_>], outcome: &TxnOutcome) {
        self.flag("succeeded", outcome.succeeded);
        self.name("operations");
        self.out.push('[');
        let branch = |index: usize, succeeded| {
            txns.get(index).map_or(&[][..], |txn| txn.branch(succeeded)).iter()
        };
        let mut stack = vec![branch(0, outcome.succeeded).zip(&outcome.responses)];
        let mut reads_budget = READS_BYTES_MAX;
        let mut deletions_budget = EMPTY_DELETIONS_BYTES_MAX;
        let mut suppressed = 0;
        while let Some(ops) = stack.last_mut() {
            let Some((op, op_outcome)) = ops.next() else {
                stack.pop();
                continue;
            };
            let (budget, deleted) = match (op, op_outcome) {
                (CommittedOp::Txn(index), OpOutcome::Txn { succeeded, responses }) => {
                    stack.push(branch(*index, *succeeded).zip(responses));
                    continue;
                }
                (CommittedOp::Empty | CommittedOp::Txn(_), _) => continue,
                (_, OpOutcome::Range(_)) => (Some(&mut reads_budget), 0),
                (_, OpOutcome::DeleteRange(delete)) if delete.deleted == 0 => {
                    (Some(&mut deletions_budget), 0)
                }
                (_, OpOutcome::DeleteRange(delete)) => (None, delete.deleted),
                _ => (None, 0),
            };
            if matches!(budget, Some(0)) {
                suppressed += 1;
                continue;
            }
            let start = self.out.len();
            self.out.push_str(if self.out.ends_with('[') { "" } else { "," });
            self.operation(op, deleted);
            if let Some(budget) = budget {
                *budget = budget.saturating_sub(self.out.len() - start);
            }
        }
        self.out.push(']');
        self.number("more_operations", suppressed);
    }

    /// Lists the keys that were deleted with their lease.
    fn deleted_keys(&mut self, keys: &[Bytes]) {
        if !keys.is_empty() {
            self.list("operations", keys.iter(), |line, key| {
                line.start_operation(Rpc::KvDeleteRange, key, b"");
                line.number("deleted", 1);
                line.out.push('}');
            });
        }
    }

    fn operation(&mut self, op: &CommittedOp<'_>, deleted: i64) {
        match op {
            CommittedOp::Range(range) => {
                self.start_operation(Rpc::KvRange, range.key, range.range_end);
                self.number("at_revision", range.revision.cast_unsigned());
            }
            CommittedOp::Put(put) => {
                self.start_operation(Rpc::KvPut, put.key, b"");
                self.id("lease", put.lease.cast_unsigned());
            }
            CommittedOp::DeleteRange(delete) => {
                self.start_operation(Rpc::KvDeleteRange, delete.key, delete.range_end);
                self.number("deleted", deleted.cast_unsigned());
            }
            CommittedOp::Empty | CommittedOp::Txn(_) => self.out.push('{'),
        }
        self.out.push('}');
    }

    fn start_operation(&mut self, rpc: Rpc, key: &[u8], range_end: &[u8]) {
        if self.len() > LONG_LINE_BYTES {
            self.text_bytes_max = LONG_LINE_TEXT_BYTES_MAX;
        }
        self.out.extend(["{\"method\":\"", text::method(rpc), "\""]);
        self.text("key", key);
        self.text("range_end", range_end);
    }
}

/// Calls `f` with a transaction and those nested in it, unless it is malformed.
fn with_decoded(txn: &[u8], f: impl FnOnce(&[CommittedTxn<'_>])) {
    let source = Bytes::copy_from_slice(txn);
    if let Ok(txns) = decode_committed(&source, &source) {
        f(&txns);
    }
}

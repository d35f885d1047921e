//! Compatibility checks for mixed clusters. They ensure that etcd 3.5 and 3.6 members apply a
//! client's request with the same result; [`cluster::releases`] lists their rules.
//!
//! Most requests need none. One that does is *prepared* before it is proposed, when this member has
//! applied all that is committed:
//!
//! - If quorate would reject it for its permissions or for an alarm, it is rejected now,
//!   because an older etcd might apply it. The entry carries the auth revision that was checked, so
//!   all members reject it if that changes in between.
//! - A transaction is wrapped in another one:
//!   `if {} then [the transaction] else [one of its writes, an empty operation]`. etcd 3.5 and 3.6
//!   drop the ranges of the outermost transaction before they check it, and look only there for
//!   puts under NOSPACE, some also for permissions. The wrapper has no range, and shows them a
//!   write in a branch that never runs. No member accepts an empty operation from a client, so that
//!   marks the wrapper, and this member responds as if it were not there.
// DIFF(etcd): etcd proposes these requests as they are, and its members can then diverge.

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::request::{DeleteRangeRequestRef, PutRequestRef};
use api::txn::{CommittedOp, CommittedTxn, decode_committed};
use api::wire::{Encode, Sink};
use bytes::Bytes;
use cluster::Version;
use cluster::releases::{
    ALARM_ENDS_CHECKS, NESTED_PUT_IS_FREE, NESTED_UNCHECKED, PUT_UNCHECKED, RANGES_DROPPED,
    RESTART_HEEDS_ALARMS,
};
use known_bugs::known_bug;
use pb::request_op::Request;

use crate::Applier;

const DECODED: &str = "the front door has decoded the request";

/// A request that has not been proposed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// The user to record in the entry's header.
    pub user: auth::Identity,
    number: u32,
    message: Bytes,
}

impl Draft {
    /// Copies a valid request. It has no user yet.
    #[must_use]
    pub fn new(op: OpRef<'_>) -> Self {
        let message = Bytes::copy_from_slice(op.message());
        Self { user: auth::Identity::default(), number: op.number(), message }
    }

    /// The request.
    #[must_use]
    pub fn op(&self) -> OpRef<'_> {
        OpRef::new(self.number, &self.message).expect("the number is that of an operation")
    }
}

/// Whether a request must be prepared while an alarm is raised in a cluster of this version.
#[must_use]
pub fn is_due_under_alarm(op: OpRef<'_>, version: Option<Version>) -> bool {
    if known_bug!("proposed-despite-alarm") {
        return false;
    }
    !matches!(op, OpRef::Alarm(_) | OpRef::Authenticate(_))
        && (ALARM_ENDS_CHECKS.concerns(version) || RESTART_HEEDS_ALARMS.concerns(version))
}

/// Whether a transaction that is not read-only must be prepared. `is_restricted` says that its user
/// may lack a permission. Most transactions need neither `version`, which returns the cluster's
/// version, nor `may_have_3_7_0`, which reports whether a member may run the one release of etcd
/// 3.7 in which nested puts do not count against the quota.
#[must_use]
pub fn is_due_for_txn(
    txn: &pb::TxnRequest,
    is_restricted: bool,
    version: impl Fn() -> Option<Version>,
    may_have_3_7_0: impl Fn() -> bool,
) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(Request::RequestRange(range)) if range.revision != 0 || is_restricted => {
            if known_bug!("failing-range-proposed") {
                return false;
            }
            RANGES_DROPPED.concerns(version())
        }
        Some(Request::RequestPut(put)) if is_restricted && (put.prev_kv || put.lease != 0) => {
            if known_bug!("txn-not-checked-for-old-etcd") {
                return false;
            }
            PUT_UNCHECKED.concerns(version())
        }
        Some(Request::RequestTxn(_)) => {
            if known_bug!("txn-not-checked-for-old-etcd") {
                return false;
            }
            let version = version();
            let is_old = NESTED_UNCHECKED.concerns(version) || NESTED_PUT_IS_FREE.concerns(version);
            is_old || may_have_3_7_0()
        }
        _ => false,
    })
}

impl Applier {
    /// Rejects a request, or returns it as it is to be proposed.
    pub(crate) fn prepare(&self, draft: Draft) -> Result<Draft, api::Error> {
        let op = draft.op();
        let username = draft.user.name.as_bytes();
        let auth_revision = draft.user.revision;
        let request = InternalRequestRef { id: 0, username, auth_revision, op: Some(op) };
        let txns = match op {
            OpRef::Txn(message) => decode_committed(&draft.message, message).expect(DECODED),
            _ => Vec::new(),
        };
        self.check_admin(&request, op)?;
        // An alarm that is no longer enforced still counts, because a 3.5 member enforces it again
        // after a restart.
        self.check_alarms(op, &txns, |_| true)?;
        self.check_permissions(&request, op, &txns).expect(DECODED)?;
        let Some(write) = wrapper_write(&txns) else { return Ok(draft) };
        let message = WrapperTxn { txn: &draft.message, write }.encode_to_vec().into();
        Ok(Draft { message, ..draft })
    }

    /// Whether an alarm rejects an internal request, while some members of an older etcd might
    /// apply it.
    pub(crate) fn is_unsafe_under_alarm(&self, op: OpRef<'_>) -> bool {
        self.check_alarms(op, &[], |_| true).is_err()
            && is_due_under_alarm(op, self.cluster.version())
    }
}

/// The write to place in a transaction's wrapper. It is a put if the transaction has one, so that
/// the wrapper also counts against the quota. It needs no additional permission. `None` if no
/// wrapper is needed.
fn wrapper_write<'a>(txns: &[CommittedTxn<'a>]) -> Option<Write<'a>> {
    let ops = || txns.iter().flat_map(|txn| txn.success.iter().chain(&txn.failure));
    let can_fail =
        |op: &CommittedOp<'_>| matches!(op, CommittedOp::Range(range) if range.revision != 0);
    if txns.len() < 2 && !ops().any(can_fail) {
        return None;
    }
    let writes = ops().filter_map(|op| match *op {
        CommittedOp::Put(PutRequestRef { key, .. }) => {
            Some(Write::Put(PutRequestRef { key, ..PutRequestRef::default() }))
        }
        CommittedOp::DeleteRange(delete) => Some(Write::Delete(delete)),
        _ => None,
    });
    writes.min_by_key(|write| (matches!(write, Write::Delete(_)), write.encoded_len()))
}

/// Whether an entry has puts only in nested transactions, where an older etcd does not look for
/// them. That is never true of a wrapped transaction.
pub(crate) fn has_only_nested_puts(txns: &[CommittedTxn<'_>]) -> bool {
    let has_put = |txn: &CommittedTxn<'_>| {
        txn.success.iter().chain(&txn.failure).any(|op| matches!(op, CommittedOp::Put(_)))
    };
    txns.split_first().is_some_and(|(outer, nested)| nested.iter().any(has_put) && !has_put(outer))
}

/// The position of the client's transaction among those of an entry.
pub(crate) fn client_txn_index(txns: &[CommittedTxn<'_>]) -> usize {
    match txns.first().map(|txn| (&txn.compare[..], &txn.success[..], &txn.failure[..])) {
        Some(([], [CommittedOp::Txn(inner)], [_, CommittedOp::Empty])) => *inner,
        _ => 0,
    }
}

/// A `RequestOp`.
enum Write<'a> {
    Put(PutRequestRef<'a>),
    Delete(DeleteRangeRequestRef<'a>),
}

impl Encode for Write<'_> {
    fn write(&self, sink: &mut impl Sink) {
        match self {
            Self::Put(put) => sink.message(2, put),
            Self::Delete(delete) => sink.message(3, delete),
        }
    }
}

/// A `TxnRequest` around an encoded one.
struct WrapperTxn<'a> {
    txn: &'a [u8],
    write: Write<'a>,
}

impl Encode for WrapperTxn<'_> {
    fn write(&self, sink: &mut impl Sink) {
        /// The `RequestOp` with the transaction.
        struct Nested<'a>(&'a [u8]);
        impl Encode for Nested<'_> {
            fn write(&self, sink: &mut impl Sink) {
                sink.present_bytes(4, self.0);
            }
        }
        sink.message(2, &Nested(self.txn));
        sink.message(3, &self.write);
        sink.present_bytes(3, &[]);
    }
}

//! Uses compare-and-swap to allow many concurrent puts with `ignore_value`.
//!
//! Such a put normally reserves the largest possible value, because a put through another member
//! can enlarge the value first. That admits only a few per RTT. A *pinned* put runs in a
//! transaction which compares the value with the one that this member has now. It stores either
//! exactly that or nothing, so it reserves only its size.
//!
//! A client's transaction is never pinned, because etcd's releases disagree about nested
//! transactions.

use api::etcdserverpb as pb;
use api::request::PutRequestRef;
use bytes::Bytes;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;

use crate::Reader;
use crate::record::decode;

/// The largest size of a pinned key with its value. The caller reads them, and they go into the
/// WAL.
const PINNED_BYTES_MAX: u32 = 64 << 10;

/// The current value of the key that a put stores again; `None` if the key does not exist.
#[derive(Debug)]
pub struct PinnedValue(Option<Bytes>);

impl Reader {
    /// Pins the value of a key. Returns `None` if no other write competes for `written=`, or if the
    /// value is too large or cannot be read.
    #[must_use]
    pub fn pin_value(&self, key: &[u8]) -> Option<PinnedValue> {
        if self.contended_size(key)? > PINNED_BYTES_MAX {
            return None;
        }
        let value = match self.get(key).ok()? {
            Some(record) => Some(record.slice_ref(decode(&record).ok()?.value)),
            None => None,
        };
        Some(PinnedValue(value))
    }

    /// The stored size of a key, if its prefix has `written=` and writes that are in flight or
    /// queued.
    fn contended_size(&self, key: &[u8]) -> Option<u32> {
        let accounting = self.shared.quotas.accounting.read();
        let account = accounting.account(key)?;
        let is_contended = account.queue.load().puts > 0 || account.queue.has_waiters();
        if account.usage.limits.written.is_none() || !is_contended {
            return None;
        }
        match self.latest_rev(key) {
            Some(rev) => account.size_of(rev),
            None => Some(0),
        }
    }
}

impl PinnedValue {
    /// The put as [`Reader::admit`] must check it: with this value.
    #[must_use]
    pub fn resolve<'a>(&'a self, put: PutRequestRef<'a>) -> PutRequestRef<'a> {
        PutRequestRef { value: self.0.as_deref().unwrap_or_default(), ignore_value: false, ..put }
    }

    /// The transaction that runs `put` if the value has not changed, and otherwise does nothing.
    #[must_use]
    pub fn wrap(&self, put: pb::PutRequest) -> pb::TxnRequest {
        pb::TxnRequest {
            compare: vec![compare_unchanged(put.key.clone(), self.0.clone())],
            success: vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }],
            failure: Vec::new(),
        }
    }
}

fn compare_unchanged(key: Bytes, value: Option<Bytes>) -> pb::Compare {
    let target = if value.is_some() { CompareTarget::Value } else { CompareTarget::Version };
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key,
        range_end: Bytes::new(),
        target_union: Some(value.map_or(TargetUnion::Version(0), TargetUnion::Value)),
    }
}

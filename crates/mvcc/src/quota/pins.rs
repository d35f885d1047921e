//! Lets many puts with `ignore_value` be under way at once.
//!
//! Such a put normally claims the largest possible value, because a put through another member can enlarge the value first. That
//! leaves room for only a few in each round trip. A *pinned* request runs in a transaction which compares the values with those
//! that this member has now. It stores either exactly those or nothing, so it claims only their size.

use std::collections::BTreeMap;

use api::etcdserverpb as pb;
use api::request::PutRequestRef;
use bytes::Bytes;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;

use crate::Reader;
use crate::view::decode;

/// The most bytes of stored keys and values that one request pins. The caller reads them, and they go into the WAL.
const PINNED_BYTES_MAX: u64 = 64 << 10;

/// The current values of the keys that a request stores again; `None` for a key that does not exist.
#[derive(Debug)]
pub struct Pins(BTreeMap<Bytes, Option<Bytes>>);

impl Reader {
    /// Pins the puts with `ignore_value` that compete with other writes for `written=`. Returns `None` if there are none, or if
    /// their values are too large or cannot be read.
    #[must_use]
    pub fn pin_values(&self, puts: &[PutRequestRef<'_>]) -> Option<Pins> {
        let mut values = BTreeMap::new();
        let mut bytes = 0;
        for put in puts.iter().filter(|put| put.ignore_value) {
            let Some(size) = self.contended_size(put.key) else { continue };
            bytes += u64::from(size);
            if bytes > PINNED_BYTES_MAX {
                return None;
            }
            let value = match self.get(put.key).ok()? {
                Some(row) => Some(row.slice_ref(decode(&row).ok()?.value)),
                None => None,
            };
            values.insert(Bytes::copy_from_slice(put.key), value);
        }
        (!values.is_empty()).then_some(Pins(values))
    }

    /// The stored size of a key, if its prefix has `written=` and writes that are under way or wait.
    fn contended_size(&self, key: &[u8]) -> Option<u32> {
        let ledger = self.shared.quotas.ledger.read();
        let account = ledger.account(key)?;
        let is_contended = account.line.load().puts > 0 || account.line.has_places();
        if account.usage.limits.written.is_none() || !is_contended {
            return None;
        }
        self.current_row(key).map_or(Some(0), |row| account.size_of(row))
    }
}

impl Pins {
    /// The put as [`Reader::admit`] must judge it: with its value, if that is pinned.
    #[must_use]
    pub fn resolve<'a>(&'a self, put: PutRequestRef<'a>) -> PutRequestRef<'a> {
        match self.0.get(put.key) {
            Some(value) if put.ignore_value => PutRequestRef {
                value: value.as_deref().unwrap_or_default(),
                ignore_value: false,
                ..put
            },
            _ => put,
        }
    }

    /// The transaction that runs `request` if no pinned value has changed, and otherwise does nothing.
    #[must_use]
    pub fn wrap(&self, request: Request) -> pb::TxnRequest {
        pb::TxnRequest {
            compare: self
                .0
                .iter()
                .map(|(key, value)| unchanged(key.clone(), value.clone()))
                .collect(),
            success: vec![pb::RequestOp { request: Some(request) }],
            failure: Vec::new(),
        }
    }
}

fn unchanged(key: Bytes, value: Option<Bytes>) -> pb::Compare {
    let target = if value.is_some() { CompareTarget::Value } else { CompareTarget::Version };
    pb::Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key,
        range_end: Bytes::new(),
        target_union: Some(value.map_or(TargetUnion::Version(0), TargetUnion::Value)),
    }
}

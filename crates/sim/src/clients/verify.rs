//! Checks client responses against what the members have applied, and records them for the
//! linearizability check.

use std::collections::{BTreeMap, BTreeSet};

use api::key_value::KeyValueRef;
use apply::{DeleteOutcome, OpOutcome, Outcome, PutOutcome};
use bytes::Bytes;

use super::request::{Op, bulk_key};
use super::{Lease, PendingRequest, key_of, parse};
use crate::check::linearizability::NO_RESPONSE;
use crate::check::linearizability::{Call, RegisterOp, Value};
use crate::world::World;

/// Records what a request without a response may have done.
pub(super) fn record_unknown(histories: &mut BTreeMap<u64, Vec<Call>>, pending: &PendingRequest) {
    let mut record = |key: u64, register_op| {
        let call = Call { start: pending.started_at, end: NO_RESPONSE, register_op };
        histories.entry(key).or_default().push(call);
    };
    match &pending.op {
        Op::Put { key, value } | Op::PutAndRange { key, value, .. } => {
            record(*key, RegisterOp::Write(Some(*value)));
        }
        Op::Delete(key) => record(*key, RegisterOp::Write(None)),
        Op::DeleteRange { from, to } => {
            (*from..*to).for_each(|key| record(key, RegisterOp::Write(None)))
        }
        Op::Swap { key, old, new, .. } => record(*key, RegisterOp::Swap(*old, Some(*new), None)),
        Op::PutTwo { key: one, other_key: other, value } => {
            record(*one, RegisterOp::Write(Some(*value)));
            if one != other {
                record(*other, RegisterOp::Write(Some(*value)));
            }
        }
        _ => {}
    }
}

impl World {
    pub(super) fn record_op(
        &mut self,
        pending: &PendingRequest,
        key: u64,
        register_op: RegisterOp,
    ) {
        let call = Call { start: pending.started_at, end: self.now, register_op };
        self.clients.histories.entry(key).or_default().push(call);
    }

    /// Checks that a response's revision is not older than what was known when the request started.
    /// A change must have a newer one.
    pub(super) fn check_revision(
        &mut self,
        pending: &PendingRequest,
        revision: i64,
        is_change: bool,
    ) {
        let min_revision = pending.min_revision;
        let ordered = if is_change { revision > min_revision } else { revision >= min_revision };
        if !ordered {
            let op = &pending.op;
            self.observer.violation(format!(
                "{op:?} was answered at revision {revision}, but {min_revision} was known before it began"
            ));
        }
        self.clients.min_revision = self.clients.min_revision.max(revision);
    }

    pub(super) fn check_response(&mut self, pending: &PendingRequest, outcome: Outcome) {
        match (&pending.op, outcome) {
            (Op::Put { key, value }, Outcome::Put(PutOutcome { revision, .. })) => {
                self.check_revision(pending, revision, true);
                self.check_stored(&key_of(*key), *value, revision);
                self.record_op(pending, *key, RegisterOp::Write(Some(*value)));
                self.clients.last_put_at.insert(pending.node, pending.started_at);
            }
            (Op::PutLeased { value, .. }, Outcome::Put(PutOutcome { revision, .. })) => {
                self.check_revision(pending, revision, true);
                self.check_stored(format!("l{}", value % 5).as_bytes(), *value, revision);
            }
            (Op::PutBulk { value, .. }, Outcome::Put(PutOutcome { revision, .. })) => {
                self.check_revision(pending, revision, true);
                self.check_stored(&bulk_key(*value), *value, revision);
                self.record_served(pending);
            }
            (Op::Delete(key), Outcome::DeleteRange(DeleteOutcome { revision, deleted, .. })) => {
                self.check_revision(pending, revision, deleted > 0);
                let register_op =
                    if deleted > 0 { RegisterOp::Write(None) } else { RegisterOp::Read(None) };
                self.record_op(pending, *key, register_op);
            }
            (Op::DeleteRange { from, to }, Outcome::DeleteRange(outcome)) => {
                let DeleteOutcome { revision, deleted, prev_kvs } = outcome;
                self.check_revision(pending, revision, deleted > 0);
                let before = revision - i64::from(deleted > 0);
                self.check_range(&key_of(*from), &key_of(*to), &prev_kvs, before);
                self.check_range(&key_of(*from), &key_of(*to), &[], revision);
                let register_op =
                    if deleted > 0 { RegisterOp::Write(None) } else { RegisterOp::Read(None) };
                (*from..*to).for_each(|key| self.record_op(pending, key, register_op));
            }
            (Op::PutTwo { key: one, other_key: other, value }, Outcome::Txn(outcome)) => {
                self.check_revision(pending, outcome.revision, true);
                for key in BTreeSet::from([*one, *other]) {
                    self.check_stored(&key_of(key), *value, outcome.revision);
                    self.record_op(pending, key, RegisterOp::Write(Some(*value)));
                }
            }
            (Op::PutAndRange { key, value, revision }, Outcome::Txn(outcome)) => {
                self.check_revision(pending, outcome.revision, true);
                self.check_stored(&key_of(*key), *value, outcome.revision);
                self.record_op(pending, *key, RegisterOp::Write(Some(*value)));
                if let Some(OpOutcome::Range(range)) = outcome.responses.get(1) {
                    let at = if *revision == 0 { outcome.revision } else { *revision };
                    self.check_range(b"k", b"l", &range.kvs, at);
                }
            }
            (Op::Swap { key, old, new, .. }, Outcome::Txn(outcome)) => {
                self.check_revision(pending, outcome.revision, outcome.succeeded);
                let result = if outcome.succeeded {
                    Ok(())
                } else {
                    let Some(OpOutcome::Range(range)) = outcome.responses.first() else { return };
                    Err(self.record_value_read(*key, range.kvs.first().map(|record| &record[..])))
                };
                self.record_op(pending, *key, RegisterOp::Swap(*old, Some(*new), Some(result)));
            }
            (Op::Grant { lease: id, .. }, Outcome::LeaseGrant { ttl, .. }) => {
                let lease = Lease {
                    ttl,
                    keep_alive_times: vec![pending.started_at],
                    is_revoke_requested: false,
                };
                self.clients.leases.insert(*id, lease);
            }
            (Op::Revoke(_), Outcome::LeaseRevoke { revision })
            | (Op::Compact(_), Outcome::Compact { revision }) => {
                self.check_revision(pending, revision, false);
            }
            (Op::ChangeRbac(_), Outcome::Auth { .. }) => {}
            (op, outcome) => {
                self.observer.violation(format!("{op:?} was answered by {outcome:?}"));
            }
        }
    }

    fn check_stored(&mut self, key: &[u8], value: u64, revision: i64) {
        let stored = self.observer.value_at(key, revision);
        let actual = stored.map(|(bytes, at)| (parse(bytes), at));
        if actual != Some((Some(value), revision)) {
            self.observer.violation(format!(
                "value {value} was acknowledged at revision {revision}, where members have {actual:?}"
            ));
        }
    }

    /// Records what a client has seen in a key, and returns the value as a number.
    pub(super) fn record_value_read(&mut self, key: u64, record: Option<&[u8]>) -> Value {
        let record = record.and_then(|record| KeyValueRef::decode(record).ok());
        let value = record.and_then(|record| parse(record.value));
        let bytes = record.map(|record| Bytes::copy_from_slice(record.value)).unwrap_or_default();
        self.clients.last_read.insert(key, (value, bytes));
        value
    }

    /// Checks that a range returned exactly the keys that the members' changes up to `revision`
    /// produce.
    pub(super) fn check_range(
        &mut self,
        key: &[u8],
        range_end: &[u8],
        records: &[Bytes],
        revision: i64,
    ) {
        let mut actual = Vec::new();
        for record in records {
            let Ok(record) = KeyValueRef::decode(record) else {
                return self.observer.violation("a row can't be decoded".to_owned());
            };
            let expected = self.observer.value_at(record.key, revision);
            if expected.map(|(value, at)| (&value[..], at))
                != Some((record.value, record.mod_revision))
            {
                let key = String::from_utf8_lossy(record.key).into_owned();
                self.observer.violation(format!(
                    "a read of {key} at revision {revision} found that of {}",
                    record.mod_revision
                ));
                return;
            }
            actual.push(record.key);
        }
        let keys = (0..self.clients.keys).map(key_of);
        let expected = keys
            .filter(|other| {
                if range_end.is_empty() {
                    other == key
                } else {
                    (key..range_end).contains(&&other[..])
                }
            })
            .filter(|key| self.observer.value_at(key, revision).is_some())
            .count();
        if expected != actual.len() {
            let count = actual.len();
            self.observer.violation(format!(
                "a read at revision {revision} found {count} of {expected} keys"
            ));
        }
    }
}

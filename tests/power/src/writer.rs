//! Clients that remember what was acknowledged when.

use std::collections::BTreeMap;
use std::time::Instant;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request;
use api::range::prefix_end;
use bytes::Bytes;
use fastrand::Rng;

use crate::Result;
use crate::client::Client;

const KEYS: usize = 20;
/// No lease expires during a run.
const LEASE_SECONDS: i64 = 86_400;

/// The keys and the lease of one writer.
#[derive(Clone, Default, PartialEq)]
struct State {
    rows: BTreeMap<Bytes, Row>,
    has_lease: bool,
}

#[derive(Clone, PartialEq)]
struct Row {
    value: Bytes,
    mod_revision: i64,
    lease: i64,
}

struct Change {
    sent: Instant,
    acknowledged: Instant,
    revision: i64,
    result: State,
}

/// Makes one change at a time to keys and a lease of its own, so that at most two states are right
/// at any instant.
pub(crate) struct Writer {
    /// The prefix of its keys, and the ID of its lease.
    id: i64,
    rng: Rng,
    /// Begins with the empty state.
    changes: Vec<Change>,
}

impl Writer {
    pub(crate) fn new(id: i64, rng: Rng) -> Self {
        let now = Instant::now();
        let empty = Change { sent: now, acknowledged: now, revision: 1, result: State::default() };
        Self { id, rng, changes: vec![empty] }
    }

    fn last(&self) -> &Change {
        self.changes.last().expect("the empty state")
    }

    pub(crate) fn revision(&self) -> i64 {
        self.last().revision
    }

    /// Makes a random change. A value has at most one of these sizes.
    pub(crate) fn change(&mut self, client: &Client, sizes: &[usize]) -> Result {
        let mut state = self.last().result.clone();
        let keys = self.rng.choose_multiple(0..KEYS, 2);
        let keys: Vec<Bytes> = keys.iter().map(|key| format!("{}/{key}", self.id).into()).collect();
        let sent = Instant::now();
        let header = match self.rng.u8(..10) {
            0 if state.has_lease => {
                state.has_lease = false;
                state.rows.retain(|_, row| row.lease != self.id);
                let request = pb::LeaseRevokeRequest { id: self.id };
                client.call::<pb::LeaseRevokeResponse>("Lease/LeaseRevoke", &request)?.header
            }
            0 => {
                state.has_lease = true;
                let request = pb::LeaseGrantRequest { id: self.id, ttl: LEASE_SECONDS };
                client.call::<pb::LeaseGrantResponse>("Lease/LeaseGrant", &request)?.header
            }
            1 => {
                state.rows.remove(&keys[0]);
                let request = pb::DeleteRangeRequest { key: keys[0].clone(), ..Default::default() };
                client.call::<pb::DeleteRangeResponse>("KV/DeleteRange", &request)?.header
            }
            2 => self.put(client, &keys, sizes, &mut state)?,
            _ => self.put(client, &keys[..1], sizes, &mut state)?,
        };
        let revision = header.unwrap_or_default().revision;
        self.changes.push(Change { sent, acknowledged: Instant::now(), revision, result: state });
        Ok(())
    }

    /// Puts one key, or several in a transaction.
    fn put(
        &mut self,
        client: &Client,
        keys: &[Bytes],
        sizes: &[usize],
        state: &mut State,
    ) -> Result<Option<pb::ResponseHeader>> {
        let size_max = sizes[self.rng.usize(..sizes.len())];
        let mut value = vec![0; self.rng.usize(1..=size_max)];
        // Some values stay zero, which looks like a torn write in the WAL.
        if self.rng.u8(..20) > 0 {
            self.rng.fill(&mut value);
        }
        let value = Bytes::from(value);
        let lease = if state.has_lease && self.rng.bool() { self.id } else { 0 };
        let put = |key: &Bytes| pb::PutRequest {
            key: key.clone(),
            value: value.clone(),
            lease,
            ..Default::default()
        };
        let header = if let [key] = keys {
            client.call::<pb::PutResponse>("KV/Put", &put(key))?.header
        } else {
            let operation = |key| pb::RequestOp { request: Some(Request::RequestPut(put(key))) };
            let success = keys.iter().map(operation).collect();
            let request = pb::TxnRequest { success, ..Default::default() };
            client.call::<pb::TxnResponse>("KV/Txn", &request)?.header
        };
        let mod_revision = header.unwrap_or_default().revision;
        for key in keys {
            state.rows.insert(key.clone(), Row { value: value.clone(), mod_revision, lease });
        }
        Ok(header)
    }

    /// Checks that a member has all that was acknowledged before `cut`, and all or nothing of a
    /// change that was in flight.
    pub(crate) fn check(&self, client: &Client, cut: Instant) -> Result {
        let key = Bytes::from(format!("{}/", self.id));
        let request = pb::RangeRequest { range_end: prefix_end(&key), key, ..Default::default() };
        let range: pb::RangeResponse = client.call("KV/Range", &request)?;
        let revision = range.header.unwrap_or_default().revision;
        let leases: pb::LeaseLeasesResponse = client.call("Lease/LeaseLeases", &())?;
        let has_lease = leases.leases.iter().any(|lease| lease.id == self.id);
        let mut state = State { rows: BTreeMap::new(), has_lease };
        for kv in range.kvs {
            let row = Row { value: kv.value, mod_revision: kv.mod_revision, lease: kv.lease };
            state.rows.insert(kv.key, row);
        }

        let acknowledged = self.changes.partition_point(|change| change.acknowledged < cut) - 1;
        let expected = self.changes[acknowledged].revision;
        if revision < expected {
            return Err(LostRevisions { revision, expected }.into());
        }
        let mut allowed = self.changes[acknowledged..].iter().filter(|change| change.sent < cut);
        if !allowed.any(|change| change.result == state) {
            let reason =
                format!("writer {} has other keys or leases than at revision {expected}", self.id);
            return Err(reason.into());
        }
        Ok(())
    }
}

/// The failure that the control must provoke.
#[derive(Debug, thiserror::Error)]
#[error("the member has revision {revision}, but {expected} was acknowledged")]
pub(crate) struct LostRevisions {
    revision: i64,
    expected: i64,
}

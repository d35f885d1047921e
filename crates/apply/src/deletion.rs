//! Runs large DeleteRange and LeaseRevoke requests incrementally, so that they do not block other
//! requests.
//!
//! Such an entry counts as applied at once: it has its revision, and readers see none of its keys.
//! Ticks then write the tombstones, see [`mvcc::Deletion`]. Until the last one is written, the
//! entry's reply and all later events are buffered, no batch is frozen, and compactions pause. So
//! neither the database file nor a watcher ever has part of the revision.
//!
//! A later entry overtakes the deletion if `Applier::may_overtake` knows that it is independent.
//! Any other entry first completes the deletion.
// DIFF(etcd): in etcd, all later writes wait for the deletion.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::request::{DeleteRangeRequestRef, PutRequestRef};
use api::txn::{CommittedOp, decode_committed};
use bytes::Bytes;
use known_bugs::known_bug;
use mvcc::EventBatch;
use prost::Message as _;
use raft::{Entry, EntryType};

use crate::{Applier, DeleteOutcome, OpOutcome, Outcome, Output, Reply, SideEffect, TxnOutcome};

/// For this many overtaking entries, the next step deletes one more step's worth of keys. A busy
/// member therefore spends most of its time on the deletion, and its watchers do not wait much
/// longer than those of an idle one.
const ENTRIES_PER_STEP: usize = 64;

/// The estimated time to delete one key. The client is charged this cost, because the caller cannot
/// measure work that is spread over ticks.
const COST_PER_KEY: Duration = Duration::from_nanos(300);

/// The deletion in progress.
#[derive(Debug)]
pub(crate) struct PendingDeletion {
    tombstones: mvcc::Deletion,
    /// The entry of the request, if this member responds to it.
    reply_to: Option<Bytes>,
    kind: DeletionKind,
    /// The `prev_kv` pairs that the client requested, or the keys of the revoked lease.
    reply_items: Vec<Bytes>,
    /// The events of later revisions.
    later_events: Vec<Arc<EventBatch>>,
    /// The entries that have overtaken the deletion since its last step.
    overtaking_entries: usize,
}

/// The kind of request that has begun a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeletionKind {
    DeleteRange,
    /// A transaction whose branch has no other operation.
    Txn {
        succeeded: bool,
    },
    LeaseRevoke,
}

impl Applier {
    /// Whether a large deletion is in progress. [`Applier::tick`] is then always due.
    #[inline]
    #[must_use]
    pub fn is_deleting(&self) -> bool {
        self.deletion.is_some()
    }

    /// The revision of the deletion in progress, and the events of later revisions, which wait for
    /// its end.
    #[must_use]
    pub fn withheld_events(&self) -> Option<(i64, &[Arc<EventBatch>])> {
        self.deletion
            .as_ref()
            .map(|deletion| (deletion.tombstones.revision(), &deletion.later_events[..]))
    }

    pub(crate) fn is_large_delete(&self, delete: &DeleteRangeRequestRef<'_>) -> bool {
        !delete.range_end.is_empty()
            && (self.options.deletion_step_keys)
                .is_some_and(|keys| self.store.count(delete.key, delete.range_end) > keys.get())
    }

    pub(crate) fn is_large_lease(&self, id: i64) -> bool {
        (self.options.deletion_step_keys)
            .is_some_and(|keys| self.lessor.table().attached(id) > keys.get())
    }

    /// Begins the deletion of a range. `reply_to` is its entry, if a client awaits the reply.
    pub(crate) fn start_range_deletion(
        &mut self,
        reply_to: Option<&Bytes>,
        delete: &DeleteRangeRequestRef<'_>,
        kind: DeletionKind,
    ) {
        self.lessor.hide(delete.key, delete.range_end);
        let tombstones = self.store.begin_range_deletion(
            &mut self.backend,
            self.want_prev.get(),
            (delete.key, delete.range_end),
            delete.prev_kv && reply_to.is_some(),
        );
        self.start_deletion(reply_to, tombstones, kind);
    }

    pub(crate) fn start_deletion(
        &mut self,
        reply_to: Option<&Bytes>,
        tombstones: mvcc::Deletion,
        kind: DeletionKind,
    ) {
        // Preallocate, because a reallocation would copy everything within a single step.
        let reply_items = Vec::with_capacity(tombstones.keys());
        let later_events = Vec::new();
        let deletion = PendingDeletion {
            tombstones,
            reply_to: reply_to.cloned(),
            kind,
            reply_items,
            later_events,
            overtaking_entries: 0,
        };
        self.deletion = Some(Box::new(deletion));
    }

    /// Called before each entry while a deletion is in progress. Completes it unless the entry may
    /// overtake it.
    #[cold]
    pub(crate) fn finish_deletion_if_conflicting(
        &mut self,
        entry: &Entry,
        now: Duration,
        out: &mut Output,
    ) {
        if self.may_overtake(entry) == Some(true) {
            self.deletion.iter_mut().for_each(|deletion| deletion.overtaking_entries += 1);
        } else {
            self.complete_deletion(out);
            // The entry may begin the next deletion, and a series of them must not keep the batch
            // open.
            self.flush_commits(now, out);
        }
    }

    /// Whether an entry changes none of the keys being deleted, and begins no deletion of its own.
    /// It may read them, because the store and the lessor hide them. `None` if the entry cannot be
    /// decoded.
    fn may_overtake(&self, entry: &Entry) -> Option<bool> {
        if entry.entry_type != EntryType::Normal || entry.data.is_empty() {
            return Some(entry.entry_type == EntryType::Normal);
        }
        let may_put = |put: &PutRequestRef<'_>| !self.store.is_doomed(put.key, &[]);
        let may_delete = |delete: &DeleteRangeRequestRef<'_>| {
            !self.store.is_doomed(delete.key, delete.range_end) && !self.is_large_delete(delete)
        };
        Some(match InternalRequestRef::decode(&entry.data).ok()?.op? {
            OpRef::Put(message) => may_put(&PutRequestRef::decode(message).ok()?),
            OpRef::DeleteRange(message) => {
                may_delete(&DeleteRangeRequestRef::decode(message).ok()?)
            }
            OpRef::Txn(message) => {
                let txns = decode_committed(&entry.data, message).ok()?;
                let mut ops = txns.iter().flat_map(|txn| txn.success.iter().chain(&txn.failure));
                ops.all(|op| match op {
                    CommittedOp::Put(put) => may_put(put),
                    CommittedOp::DeleteRange(delete) => may_delete(delete),
                    CommittedOp::Range(_) | CommittedOp::Txn(_) | CommittedOp::Empty => true,
                })
            }
            // Keys that are being deleted are not among a lease's keys.
            OpRef::LeaseRevoke(message) => {
                !self.is_large_lease(pb::LeaseRevokeRequest::decode(message).ok()?.id)
            }
            OpRef::LeaseGrant(_) | OpRef::LeaseCheckpoint(_) | OpRef::Authenticate(_) => true,
            _ => false,
        })
    }

    /// Emits the events of a revision, or buffers them until the deletion has finished.
    pub(crate) fn emit_events(&mut self, batch: EventBatch, out: &mut Output) {
        self.stats.events += batch.events.len() as u64;
        if known_bug!("deletion-overtaken") {
            out.events.push(Arc::new(batch));
            return;
        }
        match &mut self.deletion {
            Some(deletion) => deletion.later_events.push(Arc::new(batch)),
            None => out.events.push(Arc::new(batch)),
        }
    }

    /// Does the next step of the deletion in progress, if there is one.
    pub(crate) fn step_deletion(&mut self, out: &mut Output) {
        if let (Some(deletion), Some(keys_per_step)) =
            (&mut self.deletion, self.options.deletion_step_keys)
        {
            let overtaking_keys = std::mem::take(&mut deletion.overtaking_entries)
                .saturating_mul(keys_per_step.get());
            self.delete_up_to(
                keys_per_step.get().saturating_add(overtaking_keys / ENTRIES_PER_STEP),
                out,
            );
        }
    }

    /// Does all remaining steps of the deletion in progress, if there is one.
    pub(crate) fn complete_deletion(&mut self, out: &mut Output) {
        self.delete_up_to(usize::MAX, out);
    }

    fn delete_up_to(&mut self, keys_max: usize, out: &mut Output) {
        let Some(deletion) = &mut self.deletion else { return };
        let deleted = match deletion.tombstones.step(&mut self.store, &mut self.backend, keys_max) {
            Ok(deleted) => deleted,
            Err(err) => panic!("deleting keys: {err}"),
        };
        let is_revocation = deletion.kind == DeletionKind::LeaseRevoke;
        if !is_revocation {
            deleted.leased.iter().for_each(|(key, lease)| self.lessor.detach(*lease, key));
        }
        match deletion.reply_to {
            Some(_) if is_revocation => {
                deletion.reply_items.extend(deleted.leased.into_iter().map(|(key, _)| key));
            }
            Some(_) => deletion.reply_items.extend(deleted.prev_kvs),
            None => {}
        }
        if let Some(finished) = self.deletion.take_if(|deletion| deletion.tombstones.is_done()) {
            self.finish_deletion(*finished, out);
        }
    }

    fn finish_deletion(&mut self, finished: PendingDeletion, out: &mut Output) {
        let PendingDeletion { tombstones, reply_to, kind, reply_items, later_events, .. } =
            finished;
        self.lessor.end_hiding();
        let batch = tombstones.finish(&mut self.store);
        let revision = batch.revision;
        let deleted = batch.events.len() as i64;
        self.emit_events(batch, out);
        out.events.extend(later_events);
        let Some(entry) = reply_to else { return };
        let delete = |prev_kvs| DeleteOutcome { revision, deleted, prev_kvs };
        let (outcome, side_effect) = match kind {
            DeletionKind::DeleteRange => (Outcome::DeleteRange(delete(reply_items)), None),
            DeletionKind::Txn { succeeded } => {
                let responses = vec![OpOutcome::DeleteRange(delete(reply_items))];
                (Outcome::Txn(TxnOutcome { revision, succeeded, responses }), None)
            }
            DeletionKind::LeaseRevoke => {
                let keys = Box::new(SideEffect::DeletedKeys(reply_items));
                (Outcome::LeaseRevoke { revision }, Some(keys))
            }
        };
        let took = COST_PER_KEY * u32::try_from(deleted).unwrap_or(u32::MAX);
        out.replies.push(Reply { side_effect, took, ..Reply::deferred(entry, Ok(outcome)) });
    }
}

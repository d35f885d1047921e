//! Executes each kind of request. All checks are in one place, in the same order as in etcd.
//!
//! Every member either applies or skips a committed entry, and the decision is deterministic. No
//! entry crashes a member, even if another release has written it.

use api::etcdserverpb as pb;
use api::internal::{InternalRequestRef, OpRef};
use api::membershippb;
use api::request::{DeleteRangeRequestRef, PutRequestRef};
use api::txn::{CommittedOp, CommittedTxn, decode_committed};
use bytes::Bytes;
use known_bugs::known_bug;
use prost::Message;

use crate::deferred_ranges::DeferredRanges;
use crate::deletion::DeletionKind;
use crate::message::{Alarm, Output};
use crate::quota;
use crate::stats::Operations;
use crate::txn::{self, Ranges, ResponseSize, Step, WriteView};
use crate::{Applier, Outcome, SideEffect, TxnOutcome, compatibility, kv, legacy};

/// `AlarmType` as on the wire.
pub(crate) const NOSPACE: i32 = pb::AlarmType::Nospace as i32;
pub(crate) const CORRUPT: i32 = pb::AlarmType::Corrupt as i32;

/// From this cluster version on, etcd stores lease checkpoints regardless of the flags.
const CHECKPOINTS_STORED_SINCE: cluster::Version = cluster::Version::new(3, 6, 0);

/// The result of a request.
pub(crate) type ApplyResult = Result<Outcome, api::Error>;

/// The result of a request that may start an incremental deletion. `None` means that the response
/// is deferred.
type MaybeDeferred = Result<Option<Outcome>, api::Error>;

/// Why a committed request cannot be decoded. Such a request is skipped.
pub(crate) type DecodeFailure = Box<dyn std::error::Error>;

impl Applier {
    /// Applies a request. Returns `None` if the response is deferred or none is needed. `source` is
    /// the buffer that contains the request's bytes, and `is_awaited` whether this process has
    /// proposed the request.
    ///
    /// # Errors
    /// If the request cannot be decoded. The state is then unchanged.
    pub(crate) fn execute(
        &mut self,
        request: &InternalRequestRef<'_>,
        source: &Bytes,
        is_awaited: bool,
        out: &mut Output,
    ) -> Result<Option<ApplyResult>, DecodeFailure> {
        let Some(op) = request.op else {
            return Err("the request type is unknown to this release".into());
        };
        // As in etcd, only the proposing member executes a read-only request; the others skip it.
        // All members skip a Range entry.
        if is_read_only(op) && (!is_awaited || matches!(op, OpRef::Range(_))) {
            return Ok(None);
        }
        // A request that is rejected here is not counted in the metrics.
        if let Err(err) = self.check_admin(request, op) {
            return Ok(Some(Err(err)));
        }
        let txns = if let OpRef::Txn(message) = op {
            decode_committed(source, message)?
        } else {
            Vec::new()
        };
        self.stats.hidden_puts += u64::from(compatibility::has_only_nested_puts(&txns));
        let permitted = match self.check_alarms(op, &txns, |alarm| self.is_alarm_enforced(alarm)) {
            Ok(()) => self.check_permissions(request, op, &txns)?,
            rejected => rejected,
        };
        let reply_to = is_awaited.then_some(source);
        let result = match permitted {
            Ok(()) if matches!(op, OpRef::Txn(_)) => self.txn(&txns, reply_to, out).transpose(),
            Ok(()) => self.dispatch(request.id, op, reply_to, out)?,
            Err(err) => Some(Err(err)),
        };
        let succeeded = !matches!(result, Some(Err(err)) if err != api::Error::Compacted);
        self.stats.count_op(op_name(op), succeeded);
        Ok(result)
    }

    /// `reply_to` is the data of the request's entry, if a client awaits its reply.
    fn dispatch(
        &mut self,
        id: u64,
        op: OpRef<'_>,
        reply_to: Option<&Bytes>,
        out: &mut Output,
    ) -> Result<Option<ApplyResult>, DecodeFailure> {
        Ok(Some(match op {
            OpRef::Put(message) => {
                self.put(&PutRequestRef::decode(message)?, reply_to.is_some(), out)
            }
            OpRef::DeleteRange(message) => {
                let delete = DeleteRangeRequestRef::decode(message)?;
                return Ok(self.delete_range(&delete, reply_to, out));
            }
            OpRef::Compaction(message) => {
                let compaction = pb::CompactionRequest::decode(message)?;
                return Ok(self.apply_compaction(&compaction, reply_to));
            }
            OpRef::LeaseGrant(message) => {
                self.lease_grant(&pb::LeaseGrantRequest::decode(message)?, out)
            }
            OpRef::LeaseRevoke(message) => {
                let lease = pb::LeaseRevokeRequest::decode(message)?.id;
                let result = self.lease_revoke(reply_to, lease, out);
                self.stats.leases_expired +=
                    u64::from(result.is_ok() && self.is_internal_request(id));
                return Ok(result.transpose());
            }
            OpRef::LeaseCheckpoint(message) => {
                self.lease_checkpoint(&pb::LeaseCheckpointRequest::decode(message)?)
            }
            OpRef::Alarm(message) => self.alarm(&pb::AlarmRequest::decode(message)?),
            OpRef::ClusterVersionSet(message) => {
                let request = membershippb::ClusterVersionSetRequest::decode(message)?;
                self.set_cluster_version(version(&request.ver)?);
                Ok(self.empty_outcome())
            }
            OpRef::ClusterMemberAttrSet(message) => {
                let (id, attributes) = legacy::attributes(message)?;
                self.stats.cluster_changes += 1;
                self.cluster.update_attributes(id, attributes, &mut self.backend);
                Ok(self.empty_outcome())
            }
            OpRef::DowngradeInfoSet(message) => {
                self.set_downgrade(membershippb::DowngradeInfoSetRequest::decode(message)?)?;
                Ok(self.empty_outcome())
            }
            OpRef::Authenticate(_)
            | OpRef::AuthEnable(_)
            | OpRef::AuthDisable(_)
            | OpRef::AuthStatus(_)
            | OpRef::AuthUserAdd(_)
            | OpRef::AuthUserGet(_)
            | OpRef::AuthUserList(_)
            | OpRef::AuthUserDelete(_)
            | OpRef::AuthUserChangePassword(_)
            | OpRef::AuthUserGrantRole(_)
            | OpRef::AuthUserRevokeRole(_)
            | OpRef::AuthRoleAdd(_)
            | OpRef::AuthRoleGet(_)
            | OpRef::AuthRoleList(_)
            | OpRef::AuthRoleDelete(_)
            | OpRef::AuthRoleGrantPermission(_)
            | OpRef::AuthRoleRevokePermission(_) => self.change_auth(id, op, out)?,
            // `Txn` and `Range` were handled before, and `DowngradeVersionTest` changes nothing.
            OpRef::DowngradeVersionTest(_) | OpRef::Range(_) | OpRef::Txn(_) => {
                Ok(self.empty_outcome())
            }
        }))
    }

    /// Starts a compaction. For a physical compaction, the response is deferred until its deletions
    /// are committed to the backend.
    fn apply_compaction(
        &mut self,
        request: &pb::CompactionRequest,
        reply_to: Option<&Bytes>,
    ) -> Option<ApplyResult> {
        match self.compact(request.revision) {
            Ok(()) if request.physical => {
                if let Some(entry) = reply_to {
                    self.commit_waiters.wait_for_compaction(entry.clone(), request.revision);
                }
                None
            }
            Ok(()) => Some(Ok(self.compacted())),
            Err(err) => Some(Err(err)),
        }
    }

    fn set_downgrade(
        &mut self,
        request: membershippb::DowngradeInfoSetRequest,
    ) -> Result<(), DecodeFailure> {
        let downgrade = if request.enabled {
            version(&request.ver)?;
            cluster::Downgrade { target_version: request.ver, enabled: true }
        } else {
            cluster::Downgrade::default()
        };
        self.cluster.set_downgrade(downgrade, &mut self.backend);
        self.stats.cluster_changes += 1;
        Ok(())
    }

    fn change_auth(
        &mut self,
        id: u64,
        op: OpRef<'_>,
        out: &mut Output,
    ) -> Result<ApplyResult, DecodeFailure> {
        let index = self.applied_index() + 1;
        let state = |store: &auth::Store| (store.reader().is_enabled(), store.reader().revision());
        let previous_state = state(&self.auth);
        // Drop the reader of an earlier change that was not emitted yet. Otherwise the data would
        // be copied before it is changed.
        let is_changed = out.auth.take().is_some();
        let tokens = &mut out.tokens;
        let log_messages = &mut out.notes;
        let response = self.auth.apply(op, (id, index), &mut self.backend, tokens, log_messages);
        if state(&self.auth) != previous_state {
            self.record_tables_change();
        }
        let reader = self.auth.reader();
        if is_changed || state(&self.auth) != previous_state {
            out.auth = Some(reader.clone());
        }
        let revision = self.store.revision();
        let auth_revision = reader.revision();
        Ok(response?.map(|response| Outcome::Auth { revision, auth_revision, answer: response }))
    }

    /// Rejects requests that could make a raised alarm worse: CORRUPT rejects all changes of keys
    /// and leases, NOSPACE those that take space. `txns` is the decoded transaction, if the request
    /// is one. `is_alarm_enforced` says whether the alarms of a type are enforced.
    pub(crate) fn check_alarms(
        &self,
        op: OpRef<'_>,
        txns: &[CommittedTxn<'_>],
        is_alarm_enforced: impl Fn(i32) -> bool,
    ) -> Result<(), api::Error> {
        if self.alarms.is_empty() {
            return Ok(());
        }
        let is_mutation = matches!(
            op,
            OpRef::Put(_)
                | OpRef::DeleteRange(_)
                | OpRef::Txn(_)
                | OpRef::Compaction(_)
                | OpRef::LeaseGrant(_)
                | OpRef::LeaseRevoke(_)
        );
        if is_mutation && self.alarms.is_raised(CORRUPT) && is_alarm_enforced(CORRUPT) {
            return Err(api::Error::Corrupt);
        }
        if self.alarms.is_raised(NOSPACE) && is_alarm_enforced(NOSPACE) {
            let needs_space = match op {
                OpRef::Put(_) | OpRef::LeaseGrant(_) => true,
                OpRef::Txn(_) => quota::committed_txn_cost(txns) > 0,
                _ => false,
            };
            if needs_space {
                return Err(api::Error::NoSpace);
            }
        }
        Ok(())
    }

    /// Whether committed entries are rejected for the alarms of this type.
    fn is_alarm_enforced(&self, alarm: i32) -> bool {
        !(self.alarms.is_lapsed(alarm) && self.cluster.lets_alarms_lapse())
    }

    /// Sets the cluster version. A lower version means that an older etcd will soon read this
    /// member's files. It may not understand all entries in the Raft log, so a snapshot is taken
    /// after them.
    fn set_cluster_version(&mut self, version: cluster::Version) {
        if self.cluster.version().is_some_and(|before| version < before) {
            self.force_snapshot();
        }
        self.cluster.set_version(version, &mut self.backend);
        cluster::save_storage_version(version.storage(), &mut self.backend);
        self.stats.cluster_changes += 1;
    }

    fn compacted(&self) -> Outcome {
        Outcome::Compact { revision: self.store.revision() }
    }

    fn empty_outcome(&self) -> Outcome {
        Outcome::Done { revision: self.store.revision() }
    }

    fn put(
        &mut self,
        request: &PutRequestRef<'_>,
        is_awaited: bool,
        out: &mut Output,
    ) -> ApplyResult {
        let cost = quota::put_cost(request.key, request.value);
        let fits_quota = self.fits_quota(cost);
        self.stats.count(&Operations::default().put(request));
        let mut txn = self.store.begin(&mut self.backend, self.want_prev.get());
        let result = kv::put(&mut txn, &mut self.lessor, request, is_awaited);
        let events = txn.finish();
        if let Some(batch) = events {
            self.emit_events(batch, out);
        }
        let outcome = Outcome::Put(result?);
        if !fits_quota {
            self.handle_over_quota(out);
        }
        Ok(outcome)
    }

    fn delete_range(
        &mut self,
        request: &DeleteRangeRequestRef<'_>,
        reply_to: Option<&Bytes>,
        out: &mut Output,
    ) -> Option<ApplyResult> {
        self.stats.count(&Operations::default().delete(request));
        if self.is_large_delete(request) {
            self.start_range_deletion(reply_to, request, DeletionKind::DeleteRange);
            return None;
        }
        let mut txn = self.store.begin(&mut self.backend, self.want_prev.get());
        let outcome = kv::delete_range(&mut txn, &mut self.lessor, request, reply_to.is_some());
        if let Some(batch) = txn.finish() {
            self.emit_events(batch, out);
        }
        Some(Ok(Outcome::DeleteRange(outcome)))
    }

    fn txn(
        &mut self,
        txns: &[CommittedTxn<'_>],
        reply_to: Option<&Bytes>,
        out: &mut Output,
    ) -> MaybeDeferred {
        let is_awaited = reply_to.is_some();
        let fits_quota = self.fits_quota(quota::committed_txn_cost(txns));
        let compact_revision = self.store.compact_revision();
        let mut txn = self.store.begin(&mut self.backend, self.want_prev.get());
        let view = WriteView { txn: &txn, compact_revision };
        let plan = txn::plan(&view, txns)?;
        self.stats.count(&plan.reads());
        let mut check_result = txn::check(&view, &self.lessor, &plan.steps);
        if known_bug!("compacted-range-diverges")
            && check_result == Err(api::Error::Compacted)
            && !is_awaited
        {
            check_result = Ok(());
        }
        if let Err(err) = check_result {
            if known_bug!("failed-txn-partly-applied") {
                txn::execute_first(&mut txn, &mut self.lessor, &plan.steps);
                let batch = txn.finish();
                batch.into_iter().for_each(|batch| self.emit_events(batch, out));
                return Err(err);
            }
            assert!(txn.finish().is_none(), "a transaction that was refused changes nothing");
            return Err(err);
        }
        self.stats.count(&plan.operations(is_awaited));
        if let [Step::Begin(succeeded), Step::Op(CommittedOp::DeleteRange(delete)), Step::End] =
            plan.steps[..]
            && fits_quota
            && !delete.range_end.is_empty()
        {
            drop(txn);
            if self.is_large_delete(delete) {
                self.start_range_deletion(reply_to, delete, DeletionKind::Txn { succeeded });
                return Ok(None);
            }
            txn = self.store.begin(&mut self.backend, self.want_prev.get());
        }
        let mut ranges = is_awaited.then(|| Ranges {
            size: ResponseSize::new(self.options.response_bytes_max),
            deferred: self.options.defers_long_ranges.then(Vec::new),
            error: None,
        });
        let txn::ExecutedBranch { succeeded, responses } = txn::execute(
            &mut txn,
            &mut self.lessor,
            &plan.steps,
            compact_revision,
            ranges.as_mut(),
        );
        let revision = txn.revision();
        if let Some(batch) = txn.finish() {
            self.emit_events(batch, out);
        }
        let outcome = Outcome::Txn(TxnOutcome { revision, succeeded, responses });
        if !fits_quota {
            self.handle_over_quota(out);
        }
        match ranges {
            Some(Ranges { error: Some(error), .. }) => return Err(error),
            Some(Ranges { size, deferred: Some(ranges), .. }) if !ranges.is_empty() => {
                let store = self.store.reader().pin();
                self.deferred_ranges = Some(Box::new(DeferredRanges { store, ranges, size }));
            }
            _ => {}
        }
        Ok(Some(outcome))
    }

    fn compact(&mut self, revision: i64) -> Result<(), api::Error> {
        self.store.compact(&mut self.backend, revision).map_err(kv::read_error)?;
        self.commit_waiters.start_compaction();
        Ok(())
    }

    fn lease_grant(&mut self, request: &pb::LeaseGrantRequest, out: &mut Output) -> ApplyResult {
        let fits_quota = self.fits_quota(quota::LEASE_COST);
        let granted = self.lessor.grant(&mut self.backend, request.id, request.ttl);
        let ttl = granted.map_err(|err| match err {
            lease::Error::Exists => api::Error::LeaseExist,
            lease::Error::TtlTooLarge => api::Error::LeaseTtlTooLarge,
            lease::Error::NotFound => api::Error::LeaseNotFound,
        })?;
        self.stats.leases_granted += 1;
        self.record_tables_change();
        out.granted_ttls.push(ttl);
        if !fits_quota {
            self.handle_over_quota(out);
        }
        Ok(Outcome::LeaseGrant { revision: self.store.revision(), id: request.id, ttl })
    }

    /// Deletes the lease and its keys. The keys are deleted in sorted order, at one revision.
    fn lease_revoke(
        &mut self,
        reply_to: Option<&Bytes>,
        id: i64,
        out: &mut Output,
    ) -> MaybeDeferred {
        let is_large = self.is_large_lease(id);
        let keys =
            self.lessor.revoke(&mut self.backend, id).map_err(|_| api::Error::LeaseNotFound)?;
        self.stats.leases_revoked += 1;
        self.record_tables_change();
        self.stats.count(&Operations { deletes: keys.len() as u64, ..Operations::default() });
        if is_large {
            let want_prev = self.want_prev.get();
            let tombstones = self.store.begin_set_deletion(&mut self.backend, want_prev, keys);
            self.start_deletion(reply_to, tombstones, DeletionKind::LeaseRevoke);
            return Ok(None);
        }
        let keys: Vec<_> = keys.into_iter().map(Bytes::from).collect();
        let mut txn = self.store.begin(&mut self.backend, self.want_prev.get());
        for key in &keys {
            if let Err(err) = txn.delete_range(key, &[], false) {
                panic!("revoking lease {id:016x}: {err}");
            }
        }
        if let Some(batch) = txn.finish() {
            self.emit_events(batch, out);
        }
        if !keys.is_empty() {
            self.side_effect = Some(Box::new(SideEffect::DeletedKeys(keys)));
        }
        Ok(Some(Outcome::LeaseRevoke { revision: self.store.revision() }))
    }

    fn lease_checkpoint(&mut self, request: &pb::LeaseCheckpointRequest) -> ApplyResult {
        let is_stored = self.options.lease_checkpoint_persist
            || self.cluster.version().is_some_and(|version| version >= CHECKPOINTS_STORED_SINCE);
        for checkpoint in &request.checkpoints {
            self.lessor.apply_checkpoint(
                &mut self.backend,
                checkpoint.id,
                checkpoint.remaining_ttl,
                is_stored,
            );
        }
        Ok(self.empty_outcome())
    }

    fn alarm(&mut self, request: &pb::AlarmRequest) -> ApplyResult {
        let alarm = Alarm { member_id: request.member_id, alarm: request.alarm };
        let was_raised = self.alarms.is_raised(alarm.alarm);
        let affected_alarms = match pb::alarm_request::AlarmAction::try_from(request.action) {
            Ok(pb::alarm_request::AlarmAction::Get) => self.alarms.get(request.alarm),
            Ok(pb::alarm_request::AlarmAction::Activate) if request.alarm == 0 => Vec::new(),
            Ok(pb::alarm_request::AlarmAction::Activate) => {
                self.alarms.activate(alarm.member_id, alarm.alarm, &mut self.backend);
                vec![(alarm.member_id, alarm.alarm)]
            }
            Ok(pb::alarm_request::AlarmAction::Deactivate) => {
                if self.alarms.deactivate(alarm.member_id, alarm.alarm, &mut self.backend) {
                    vec![(alarm.member_id, alarm.alarm)]
                } else {
                    Vec::new()
                }
            }
            // The RPC layer rejects unknown actions. If the Raft log contains one, it must not
            // crash the member.
            Err(_) => Vec::new(),
        };
        if was_raised != self.alarms.is_raised(alarm.alarm)
            && matches!(alarm.alarm, NOSPACE | CORRUPT)
            && self.cluster.lets_alarms_lapse()
        {
            self.alarms.lapse_others(alarm.alarm, &mut self.backend);
        }
        self.stats.alarm_changes += 1;
        let alarms = affected_alarms
            .into_iter()
            .map(|(member_id, alarm)| Alarm { member_id, alarm })
            .collect();
        Ok(Outcome::Alarm { revision: self.store.revision(), alarms })
    }

    #[inline]
    fn fits_quota(&self, cost: u64) -> bool {
        quota::has_room(self.options.settings.quota, self.backend.size(), cost)
            || self.is_exempt_from_alarm()
    }

    /// Raises an alarm for a request that exceeded the quota. The request was applied, because the
    /// other members apply it too, so its client gets the result. The alarm rejects further
    /// requests.
    // DIFF(etcd): etcd tells the client that the space is exceeded, as for a rejected request.
    #[cold]
    fn handle_over_quota(&mut self, out: &mut Output) {
        if !self.defer_alarm() {
            let action = pb::alarm_request::AlarmAction::Activate;
            self.propose_no_space(action, self.options.member_id, out);
        }
    }
}

fn version(text: &str) -> Result<cluster::Version, DecodeFailure> {
    cluster::Version::parse(text).ok_or_else(|| format!("{text:?} is not a version").into())
}

/// Whether a request is read-only.
fn is_read_only(op: OpRef<'_>) -> bool {
    matches!(
        op,
        OpRef::Range(_) | OpRef::AuthStatus(_) | OpRef::AuthUserGet(_) | OpRef::AuthRoleGet(_)
    )
}

/// The name of a request in the metrics.
pub fn op_name(op: OpRef<'_>) -> &'static str {
    match op {
        OpRef::Range(_) => "Range",
        OpRef::Put(_) => "Put",
        OpRef::DeleteRange(_) => "DeleteRange",
        OpRef::Txn(_) => "Txn",
        OpRef::Compaction(_) => "Compaction",
        OpRef::LeaseGrant(_) => "LeaseGrant",
        OpRef::LeaseRevoke(_) => "LeaseRevoke",
        OpRef::LeaseCheckpoint(_) => "LeaseCheckpoint",
        OpRef::Alarm(_) => "Alarm",
        OpRef::ClusterVersionSet(_) => "ClusterVersionSet",
        OpRef::ClusterMemberAttrSet(_) => "ClusterMemberAttrSet",
        OpRef::DowngradeInfoSet(_) => "DowngradeInfoSet",
        OpRef::DowngradeVersionTest(_) => "DowngradeVersionTest",
        OpRef::Authenticate(_) => "Authenticate",
        OpRef::AuthEnable(_) => "AuthEnable",
        OpRef::AuthDisable(_) => "AuthDisable",
        OpRef::AuthUserAdd(_) => "AuthUserAdd",
        OpRef::AuthUserDelete(_) => "AuthUserDelete",
        OpRef::AuthUserGet(_) => "AuthUserGet",
        OpRef::AuthUserChangePassword(_) => "AuthUserChangePassword",
        OpRef::AuthUserGrantRole(_) => "AuthUserGrantRole",
        OpRef::AuthUserRevokeRole(_) => "AuthUserRevokeRole",
        OpRef::AuthUserList(_) => "AuthUserList",
        OpRef::AuthRoleAdd(_) => "AuthRoleAdd",
        OpRef::AuthRoleDelete(_) => "AuthRoleDelete",
        OpRef::AuthRoleGet(_) => "AuthRoleGet",
        OpRef::AuthRoleGrantPermission(_) => "AuthRoleGrantPermission",
        OpRef::AuthRoleRevokePermission(_) => "AuthRoleRevokePermission",
        OpRef::AuthRoleList(_) => "AuthRoleList",
        // DIFF(etcd): etcd's apply counts it as "unknown".
        OpRef::AuthStatus(_) => "AuthStatus",
    }
}

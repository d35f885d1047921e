//! `etcdserverpb.Maintenance`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::internal::OpRef;
use api::{Code, Error, Status, etcdserverpb as pb};
use bytes::Bytes;
use gate::Need;
use pb::alarm_request::AlarmAction;
use tokio::time::Instant;

use super::{
    CallStream, Next, Result, access, decode, decode_for_voter, spawn, store_error, submit,
    unary_too_large, write_response,
};
use crate::call::{CallInfo, CallKey};
use crate::reactor_state::ReactorState;
use crate::task::TaskMessage;
use crate::task::snapshot::SnapshotCursor;

/// `Alarm`: all actions go through the Raft log, even the one that only lists alarms.
pub(crate) fn alarm(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let alarm: pb::AlarmRequest = decode_for_voter(reactor, request)?;
    if alarm.action == i32::from(AlarmAction::Get) {
        reactor.users.check_identified(call.credentials)?;
    } else {
        reactor.users.check_admin(call.credentials)?;
    }
    // DIFF(etcd): an unknown action makes etcd's servers panic when they apply it.
    if AlarmAction::try_from(alarm.action).is_err() {
        return Err(Error::UnknownMethod.into());
    }
    let is_unknown = pb::AlarmType::try_from(alarm.alarm).is_err();
    if is_unknown
        && alarm.action == i32::from(AlarmAction::Activate)
        && cluster::releases::UNKNOWN_ALARM.concerns(reactor.link.state.cluster().version())
    {
        let text = "etcdserver: unknown alarm type, which would stop members of etcd 3.5";
        return Err(Status::fixed(Code::InvalidArgument, text));
    }
    submit::propose(reactor, call, OpRef::Alarm(request))
}

/// `Status`: the state as this member sees it.
pub(crate) fn status(reactor: &mut ReactorState, request: &[u8]) -> Result<Next> {
    let _: pb::StatusRequest = decode(request)?;
    let header = reactor.header(reactor.link.reader.current_revision());
    let state = &reactor.link.state;
    let leader = state.leader.load(Ordering::Relaxed);
    let mut errors = Vec::new();
    if leader == 0 {
        errors.push(Error::NoLeader.message().to_owned());
    }
    for alarm in state.alarms.read().iter() {
        let kind = match pb::AlarmType::try_from(alarm.alarm) {
            Ok(kind) => kind.as_str_name().to_owned(),
            Err(_) => alarm.alarm.to_string(),
        };
        errors.push(format!("memberID:{} alarm:{kind}", alarm.member_id));
    }
    // DIFF(etcd): etcd has no self-healing. Its alarm is listed here so that etcd's own etcdctl
    // shows it.
    let alarm = state.self_heal().and_then(|status| status.alarm);
    errors.extend(alarm.map(|alarm| format!("self-heal: {alarm}")));
    errors.extend(state.gate().denials(Need::LOCAL_DATA).map(|denial| denial.to_string()));
    if reactor.link.reader.has_met_corruption() {
        errors.push(
            "a read has met damage in this member's database; see docs/incidents/corruption.md#repair"
                .to_owned(),
        );
    }
    let cluster = state.cluster();
    let downgrade = cluster.downgrade();
    let downgrade_info = if downgrade.enabled {
        pb::DowngradeInfo { enabled: true, target_version: downgrade.target_version.clone() }
    } else {
        pb::DowngradeInfo::default()
    };
    let (committed, applied) = state.progress();
    let response = pb::StatusResponse {
        header: Some(header),
        version: state.version.to_owned(),
        db_size: state.db_size.load(Ordering::Relaxed),
        leader,
        raft_index: committed,
        raft_term: state.term.load(Ordering::Relaxed),
        raft_applied_index: applied,
        errors,
        db_size_in_use: state.db_size_in_use.load(Ordering::Relaxed),
        is_learner: state.is_learner.load(Ordering::Relaxed),
        storage_version: state.storage_version.read().clone().unwrap_or_default(),
        db_size_quota: reactor.link.limits.quota_bytes,
        downgrade_info: Some(downgrade_info),
    };
    write_response(reactor, &response)
}

/// `Defragment`: returns when the backend's file was rewritten.
// DIFF(etcd): etcd's learners reject it, so their files never shrink.
pub(crate) fn defragment(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let _: pb::DefragmentRequest = decode(request)?;
    let next = submit::apply_command(reactor, call, apply::Command::Defragment)?;
    reactor.observer.on_change_requested(call, &mut reactor.users);
    Ok(next)
}

/// `MoveLeader`: returns when the target has become the leader.
pub(crate) fn move_leader(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let pb::MoveLeaderRequest { target_id } = decode_for_voter(reactor, request)?;
    if !reactor.link.state.is_leader() {
        return Err(Error::NotLeader.into());
    }
    if reactor.link.state.cluster().member(target_id).is_none_or(|member| member.is_learner) {
        return Err(Error::BadLeaderTransferee.into());
    }
    tracing::info!(
        "current-leader-member-id" = format!("{:x}", reactor.link.state.member_id),
        "transferee-member-id" = format!("{target_id:x}"),
        "leadership transfer starting"
    );
    reactor.pending.leader.transfer(call, target_id, &reactor.link, reactor.now)?;
    reactor.observer.on_change_requested(call, &mut reactor.users);
    Ok(Next::Wait)
}

/// The response to `MoveLeader` has no header, as in etcd.
pub(crate) fn on_leader_moved(reactor: &mut ReactorState) -> Result<Next> {
    write_response(reactor, &pb::MoveLeaderResponse { header: None })
}

/// `Hash`: the hash of the whole backend.
pub(crate) fn hash(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let _: pb::HashRequest = decode_for_voter(reactor, request)?;
    submit::apply_command(reactor, call, apply::Command::Contents)
}

/// `HashKV`: computed on another thread, because it reads every key-value pair.
pub(crate) fn hash_kv(reactor: &mut ReactorState, call: &CallInfo, request: &[u8]) -> Result<Next> {
    let request: pb::HashKvRequest = decode_for_voter(reactor, request)?;
    let reader = reactor.link.reader.clone();
    let metrics = Arc::clone(&reactor.link.metrics);
    let header = reactor.header(0);
    Ok(spawn::blocking(reactor, call, Bytes::new(), move |frame, _| {
        let started_at = Instant::now();
        let (hash, revision) =
            reader.hash_kv(request.revision).map_err(|error| store_error(&error))?;
        metrics.mvcc_hash_rev_duration_seconds.observe(started_at.elapsed().as_secs_f64());
        let response = pb::HashKvResponse {
            header: Some(pb::ResponseHeader { revision, ..header }),
            hash: hash.hash,
            compact_revision: hash.compact_revision,
            hash_revision: hash.revision,
        };
        frame.set_message(&response).map(|_| ()).map_err(unary_too_large)
    }))
}

/// `Snapshot`: needs a view of the backend, which the apply thread provides.
pub(crate) fn snapshot(
    reactor: &mut ReactorState,
    call: &CallInfo,
    request: &[u8],
) -> Result<Next> {
    let _: pb::SnapshotRequest = decode(request)?;
    submit::apply_command(reactor, call, apply::Command::Contents)
}

/// Continues a `Snapshot` or `Hash`, which has waited for the backend's contents at `revision`.
pub(crate) fn on_contents(
    reactor: &mut ReactorState,
    call: &CallInfo,
    contents: backend::Contents,
    revision: i64,
) -> Result<Next> {
    // They may have keys from after the user has lost the role.
    access::check(reactor, call)?;
    if call.rpc == api::service::Rpc::MaintenanceSnapshot {
        let version = reactor.link.state.storage_version.read().clone().unwrap_or_default();
        let cursor = SnapshotCursor::new(contents, version, reactor.now);
        return Ok(Next::Stream(CallStream::Snapshot(SnapshotStream { cursor: Some(cursor) })));
    }
    let metrics = Arc::clone(&reactor.link.metrics);
    let header = Some(reactor.header(revision));
    Ok(spawn::blocking(reactor, call, Bytes::new(), move |frame, _| {
        let started_at = Instant::now();
        let hash =
            contents.hash().map_err(|error| Status::new(Code::Unknown, error.to_string()))?;
        metrics.mvcc_hash_duration_seconds.observe(started_at.elapsed().as_secs_f64());
        let response = pb::HashResponse { header, hash };
        frame.set_message(&response).map(|_| ()).map_err(unary_too_large)
    }))
}

/// The error of a `Snapshot` or `Hash` whose commit waits for space.
pub(crate) fn disk_full() -> Status {
    let text = "etcdserver: the member's disk is full, so its database file lacks the latest writes; \
        ask another member, enlarge that disk, or delete other files from it";
    Status::fixed(Code::ResourceExhausted, text)
}

/// The error of a physical compaction whose commit waits for space.
pub(crate) fn compaction_not_persisted() -> Status {
    let text = "etcdserver: the revision is compacted, but the member's disk is full, so its database file keeps the old rows; \
        enlarge that disk, or delete other files from it";
    Status::fixed(Code::ResourceExhausted, text)
}

/// The response to `Defragment` has no header, as in etcd.
pub(crate) fn on_defragmented(
    reactor: &mut ReactorState,
    result: std::result::Result<(), String>,
) -> Result<Next> {
    result.map_err(|reason| Status::new(Code::Unknown, reason))?;
    write_response(reactor, &pb::DefragmentResponse { header: None })
}

/// The state of a `Snapshot` call.
#[derive(Debug)]
pub(crate) struct SnapshotStream {
    /// `None` while another thread reads.
    cursor: Option<Box<SnapshotCursor>>,
}

impl SnapshotStream {
    /// Lets another thread read more, unless it is doing that already.
    pub(crate) fn read_next(&mut self, reactor: &ReactorState, call: CallKey) {
        let Some(mut cursor) = self.cursor.take() else { return };
        let to_reactor = reactor.tasks.to_reactor.clone();
        tokio::task::spawn_blocking(move || {
            let result = cursor.read().map(|()| cursor);
            let _ = to_reactor.send(TaskMessage::Snapshot(call, result));
        });
    }

    /// Takes the cursor back after its messages were sent.
    pub(crate) fn resume(&mut self, cursor: Box<SnapshotCursor>) {
        self.cursor = Some(cursor);
    }
}

/// Writes each message that the cursor has read into the reactor's frame, and calls `send` for it.
/// Returns whether that was the last one.
pub(crate) fn respond_with_snapshot(
    reactor: &mut ReactorState,
    cursor: &mut SnapshotCursor,
    mut send: impl FnMut(&mut ReactorState),
) -> bool {
    for message in cursor.take_messages() {
        if reactor.frame.set_message(&message).is_ok() {
            send(reactor);
        }
    }
    let Some(duration) = cursor.total_duration() else { return false };
    reactor.link.metrics.disk_backend_snapshot_duration_seconds.observe(duration.as_secs_f64());
    true
}

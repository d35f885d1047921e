//! What other threads and tasks answer to this core, and the calls that continue with it.

use std::time::Duration;

use api::service::Rpc;
use api::{Error, Status};

use super::EventLoop;
use super::call_owner::{CallEvent, CallOwner as _};
use super::connection::Connection;
use crate::call::{CallInfo, CallKey, Next};
use crate::core_state::{PendingCommand, ReadBatch};
use crate::observe::activity::KeptMessage;
use crate::task::internal_client::is_internal;
use crate::task::{TaskMessage, WorkerResult};
use crate::{CoreMessage, LeaderAnswer, service};

impl EventLoop {
    /// Handles a message of another thread.
    pub(super) fn on_message(&mut self, message: CoreMessage) {
        match message {
            CoreMessage::Replies(replies) => self.on_replies(replies),
            CoreMessage::Refused(ids, error) => self.on_refused(&ids, error),
            CoreMessage::ReadReady { id, result } => self.on_read_index(id, result),
            CoreMessage::Watch(responses) => {
                for responses in responses.chunk_by(|a, b| a.stream == b.stream) {
                    let call = responses.first().and_then(|it| self.core.watch_call(it.stream));
                    let Some(call) = call else { continue };
                    self.core.traces.on_watch_responses(call, responses);
                    self.continue_call(call, CallEvent::Watch(responses));
                }
            }
            CoreMessage::Limits(limits) => self.core.link.limits = limits,
            CoreMessage::Answer { token, answer: apply::Answer::LeasedKeys(keys) } => {
                self.core.on_leased_keys(token, keys);
            }
            CoreMessage::Answer { token, answer } => self.on_answer(token, answer),
            CoreMessage::Restored(reader) => {
                self.pages.handle_restore(reader.clone());
                self.core.link.reader = reader;
            }
            CoreMessage::Leader { token, result } => self.on_leader_answer(token, result),
            CoreMessage::Socket(socket, permit, port) => self.accept(socket, permit, port, None),
            CoreMessage::SecureSocket(socket, permit, port, handshake) => {
                self.accept(socket, permit, port, Some(handshake));
            }
            CoreMessage::Shutdown => self.shut_down(),
        }
    }

    /// Answers the calls whose proposals were applied.
    fn on_replies(&mut self, replies: Vec<apply::Reply>) {
        let mut known = 0;
        let may_have_orphans = self.core.may_have_orphans();
        for apply::Reply { id, result, side_effect } in replies {
            let Some(mut proposal) = self.core.take_pending_proposal(id) else {
                self.core.record_late(id, result, side_effect);
                continue;
            };
            let call = proposal.call;
            known += i64::from(proposal.is_counted());
            // As in etcd, a proposal has failed if its client has given up, even if it takes effect.
            if may_have_orphans && proposal.is_counted() && !self.is_open(call.key) {
                self.core.link.metrics.server_proposals_failed_total.inc();
            }
            self.core.traces.add_event(call.key, "Receive raft result");
            let took = self.core.now.saturating_duration_since(call.begun);
            self.core.durations.record_applied(call.rpc, took);
            let result = match result {
                Ok(outcome) => {
                    let result = service::outcome::respond(&mut self.core, &mut proposal, &outcome);
                    self.core.record_write(&proposal, Some(&outcome));
                    self.core.note_reply(call.key, (Some(outcome), side_effect), result.is_ok());
                    result
                }
                Err(error) => {
                    self.core.record_write(&proposal, None);
                    self.core.note_reply(call.key, (None, side_effect), false);
                    service::cluster::on_failed(&self.core, &call, error);
                    Err(error.into())
                }
            };
            self.complete(call.key, result, Some(KeptMessage::Entry(proposal.data)));
        }
        self.core.link.metrics.server_proposals_pending.sub(known);
        self.core.forget_orphans();
    }

    /// Whether a call has not ended yet.
    fn is_open(&mut self, call: CallKey) -> bool {
        if is_internal(call) {
            return self.internal_calls.call(call).is_some();
        }
        let http2 = self.connections.get(call.connection).and_then(|it| it.http2());
        http2.is_some_and(|http2| http2.call(call.stream).is_some())
    }

    /// Ends the calls whose proposals did not enter the log.
    fn on_refused(&mut self, ids: &[u64], error: Error) {
        for id in ids {
            let Some(proposal) = self.core.take_pending_proposal(*id) else {
                self.core.record_late(*id, Err(error), None);
                continue;
            };
            self.core.record_write(&proposal, None);
            let call = proposal.call;
            self.core.count_failed(&proposal);
            service::cluster::on_failed(&self.core, &call, error);
            self.core.link.metrics.server_proposals_pending.sub(proposal.is_counted().into());
            self.complete(call.key, Err(error.into()), Some(KeptMessage::Entry(proposal.data)));
        }
    }

    /// Serves the reads that have waited for this read index.
    fn on_read_index(&mut self, id: u64, result: Result<(), Error>) {
        let Some(mut batch) = self.core.take_pending_reads(id) else { return };
        if let Err(error) = result {
            return self.core.refuse_reads(batch, error);
        }
        let ReadBatch { arena, waiters, pages, .. } = &mut batch;
        for page in pages.drain(..) {
            let _ = page.send(Ok(()));
        }
        for read in waiters.drain(..) {
            self.continue_call(read.call.key, CallEvent::ReadReady(read, arena));
        }
        self.core.recycle(batch);
    }

    /// The call that waits for this answer, and the lease that it is about. If users or roles have changed since the
    /// user's permissions were checked, the call ends.
    fn take_pending_command(&mut self, token: u64) -> Option<(CallInfo, i64)> {
        let PendingCommand { call, lease, checked_at } = self.core.take_pending_command(token)?;
        if self.core.is_check_old(checked_at) {
            self.complete(call.key, Err(Error::AuthOldRevision.into()), None);
            return None;
        }
        Some((call, lease))
    }

    /// Passes the apply thread's answer to a command on to the handler.
    fn on_answer(&mut self, token: u64, answer: apply::Answer) {
        let Some((call, id)) = self.take_pending_command(token) else { return };
        let core = &mut self.core;
        let result = match answer {
            apply::Answer::View(view) => service::maintenance::on_view(core, &call, view),
            apply::Answer::Defragmented(result) => {
                service::maintenance::on_defragmented(core, result)
            }
            apply::Answer::Renewed { revision, ttl } => {
                service::lease::on_renewed(core, id, revision, ttl)
            }
            apply::Answer::LeaseTtl { revision, lease } => {
                service::lease::on_time_to_live(core, id, revision, lease)
            }
            apply::Answer::Leases { revision, ids } => {
                service::lease::on_leases(core, revision, ids)
            }
            apply::Answer::Checked(result) => service::lease::on_checked(core, &call, id, result),
            apply::Answer::LeasedKeys(_) => unreachable!("only pages ask for leased keys"),
            apply::Answer::Tables { .. } => {
                unreachable!("only audits ask for the hash of the tables")
            }
            apply::Answer::NotPrimary => service::lease::on_not_primary(core, &call, id),
        };
        self.complete(call.key, result, None);
    }

    /// The same for the answer of the leader, which is another member.
    fn on_leader_answer(&mut self, token: u64, result: Result<LeaderAnswer, Error>) {
        let Some((call, id)) = self.take_pending_command(token) else { return };
        let core = &mut self.core;
        let revision = core.link.reader.current_revision();
        let result = match result {
            Ok(LeaderAnswer::Renewed(ttl)) => service::lease::on_renewed(core, id, revision, ttl),
            Ok(LeaderAnswer::LeaseTtl(lease)) => {
                service::lease::on_time_to_live(core, id, revision, lease)
            }
            Ok(LeaderAnswer::Members(members)) => service::cluster::on_promoted(core, &members),
            Err(error) => Err(error.into()),
        };
        self.complete(call.key, result, None);
    }

    /// Handles a message of a task or a worker thread of this core.
    pub(super) fn on_task_message(&mut self, message: TaskMessage) {
        match message {
            TaskMessage::PageRead(page) => self.core.read_for_page(page),
            TaskMessage::LeasedKeys(after, page) => self.core.ask_leased_keys(after, page),
            TaskMessage::WorkerResult(result) => self.on_worker_result(result),
            TaskMessage::LargeRange(call, request) => {
                let next = service::kv::put_off(&self.core, &call, request);
                self.complete(call.key, Ok(next), None);
            }
            TaskMessage::Password(password) => {
                let call = password.call.key;
                let result = service::auth::on_password(&mut self.core, *password);
                self.complete(call, result, None);
            }
            TaskMessage::Snapshot(call, result) => {
                self.continue_call(call, CallEvent::Snapshot(result));
            }
            TaskMessage::TaskResult(call, result) => {
                let result = result.map(|frame| {
                    self.core.frame = frame;
                    Next::Answer
                });
                self.complete(call, result, None);
            }
            TaskMessage::StreamReady(call) => self.continue_call(call, CallEvent::StreamReady),
            TaskMessage::InternalCall(command) => {
                self.internal_calls.on_command(command, &mut self.core);
            }
            TaskMessage::Secured(transport, port) => self.add(transport, port),
            TaskMessage::Claim(report) => self.core.load.count_claim(report, self.core.now),
            TaskMessage::PagePart(key, part) => {
                let http2 = self.connections.get(key).and_then(Connection::http2);
                if let Some(http2) = http2 {
                    http2.on_page_part(part, &mut self.core);
                    self.mark_dirty(key);
                }
            }
        }
    }

    /// Sends the response that a worker thread has computed.
    fn on_worker_result(&mut self, WorkerResult { call, request, took, result }: WorkerResult) {
        self.core.durations.record_worked(call.rpc, took, result.is_ok());
        let result = result.and_then(|frame| {
            self.core.frame = frame;
            if call.rpc == Rpc::KvRange {
                service::kv::check_permission_again(&mut self.core, &call, &request)?;
            }
            Ok(())
        });
        let found = self.core.frame.found;
        self.core.record_range(&call, &request, Duration::ZERO, result.as_ref().map(|()| found));
        self.complete(call.key, result.map(|()| Next::Answer), None);
    }

    /// Continues a call with a handler's decision, or with the answer that it has waited for. `request` is the call's
    /// request if that has just left its [place](crate::core_state::RequestPlace).
    pub(super) fn complete(
        &mut self,
        call: CallKey,
        result: Result<Next, Status>,
        request: Option<KeptMessage>,
    ) {
        self.core.record_result(call, &result);
        self.continue_call(call, CallEvent::Result(result, request));
    }

    /// Passes an event to the owner of a call: its connection, or the internal calls.
    fn continue_call(&mut self, call: CallKey, event: CallEvent<'_>) {
        if is_internal(call) {
            return self.internal_calls.on_event(call, event, &mut self.core);
        }
        let Some(connection) = self.connections.get(call.connection) else { return };
        let Some(http2) = connection.http2() else { return };
        http2.on_event(call.stream, event, &mut self.core);
        self.mark_dirty(call.connection);
    }
}

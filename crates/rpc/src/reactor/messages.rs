//! Handles results from other threads and tasks, and resumes the RPCs that wait for them.

use api::service::Rpc;
use api::{Error, Status};

use super::EventLoop;
use super::call_owner::{CallEvent, CallOwner as _};
use super::connection::Connection;
use crate::call::{CallKey, Measurement};
use crate::message::Frame;
use crate::observe::{ProposalFailure, Reply, RetainedMessage};
use crate::reactor_state::{
    Attachment, PendingCommand, PendingProposal, ReactorState, ReadBatch, ReadOp,
};
use crate::service::quota::pinned;
use crate::service::{self, Next};
use crate::task::internal_client::is_internal;
use crate::task::{TaskMessage, WorkerResult};
use crate::{LeaderAnswer, ReactorMessage};

impl EventLoop {
    /// Handles a message from another thread.
    pub(super) fn on_message(&mut self, message: ReactorMessage) {
        match message {
            ReactorMessage::Replies(replies) => self.on_replies(replies),
            ReactorMessage::Unfinished(reply) => self.on_unfinished(*reply),
            ReactorMessage::Refused(ids, error) => self.on_rejected(&ids, error),
            ReactorMessage::Lost(ids) => self.on_lost(&ids),
            ReactorMessage::InDoubt(ids) => self.on_in_doubt(&ids),
            ReactorMessage::ReadReady { id, result } => self.on_read_index(id, result),
            ReactorMessage::Watch(responses) => {
                for responses in responses.chunk_by(|a, b| a.stream == b.stream) {
                    let call = responses
                        .first()
                        .and_then(|response| self.reactor.pending.watches.call_of(response.stream));
                    let Some(call) = call else { continue };
                    self.reactor.observer.on_watch_responses(call, responses);
                    self.continue_call(call, CallEvent::Watch(responses));
                }
            }
            ReactorMessage::Limits(limits) => self.reactor.set_limits(limits),
            ReactorMessage::Answer { token, answer } => self.on_apply_response(token, answer),
            ReactorMessage::Restored(reader) => {
                self.endpoints.handle_restore(reader.clone());
                self.reactor.link.reader = reader;
            }
            ReactorMessage::Leader { token, result } => self.on_leader_response(token, result),
            ReactorMessage::Socket(socket, permit, port) => self.accept(socket, permit, port, None),
            ReactorMessage::SecureSocket(socket, permit, port, handshake) => {
                self.accept(socket, permit, port, Some(handshake));
            }
            ReactorMessage::Shutdown => self.shut_down(),
        }
    }

    /// Responds to the RPCs whose proposals were applied.
    fn on_replies(&mut self, replies: Vec<apply::Reply>) {
        let mut completed_count = 0;
        let may_have_orphans = self.reactor.pending.proposals.may_have_orphans();
        for mut reply in replies {
            let apply_time = reply.took;
            let reactor = &mut self.reactor;
            let applied =
                reactor.pending.proposals.take_applied(&reply, &reactor.link, reactor.now);
            let Some(mut proposal) = applied else {
                self.on_unawaited_reply(reply);
                continue;
            };
            let call = proposal.call;
            completed_count += i64::from(proposal.is_counted());
            // As in etcd, a proposal has failed if its client has given up, even if it takes
            // effect.
            if may_have_orphans && proposal.is_counted() && !self.is_open(call.key) {
                self.reactor.link.metrics.server_proposals_failed_total.inc();
            }
            if proposal.wrapper().is_some() && !pinned::unwrap_reply(&mut reply) {
                self.retry(proposal, pinned::retry);
                continue;
            }
            if matches!(proposal.attachment, Attachment::ChosenLeaseId)
                && matches!(reply.result, Err(Error::LeaseExist))
            {
                self.retry(proposal, service::outcome::grant_another_lease);
                continue;
            }
            let apply::Reply { result, side_effect, .. } = reply;
            let next = match &result {
                Ok(outcome) => service::outcome::respond(&mut self.reactor, &mut proposal, outcome),
                Err(Error::NoSpace) if call.rpc == Rpc::KvCompact => {
                    Err(service::maintenance::compaction_not_persisted())
                }
                Err(error) => Err((*error).into()),
            };
            let reply = Reply { outcome: result.ok(), side_effect, has_response: next.is_ok() };
            let reactor = &mut self.reactor;
            reactor.observer.end_proposal(&call, &proposal.data, reply, apply_time, &reactor.frame);
            let request = Some(RetainedMessage::Entry(proposal.data));
            self.complete(call.key, next, request);
        }
        self.reactor.link.metrics.server_proposals_pending.sub(completed_count);
        self.reactor.pending.proposals.reset_orphan_flag();
    }

    /// Has a worker thread read the long ranges of an applied transaction, for as long as its
    /// client waits. The client is charged for the time.
    #[cold]
    fn on_unfinished(&mut self, reply: apply::UnfinishedReply) {
        let call = self.reactor.pending.proposals.call_of_unfinished(&reply);
        let Some(call) = call.filter(|call| self.is_open(*call)) else {
            return self.on_replies(vec![reply.abandon()]);
        };
        let next = service::outcome::finish_on_worker(&self.reactor, reply);
        self.complete(call, Ok(next), None);
    }

    #[cold]
    fn on_unawaited_reply(&mut self, mut reply: apply::Reply) {
        let was_pinned = self.reactor.pending.proposals.on_unawaited_reply(&reply);
        if was_pinned && !pinned::unwrap_reply(&mut reply) {
            reply = apply::Reply::new(reply.id, reply.entry, Err(Error::TooManyRequests));
        }
        self.reactor.observer.on_late_result(reply.id, reply.result, reply.side_effect);
    }

    /// Continues a call whose write has had no effect because of a choice of this member.
    #[cold]
    fn retry(
        &mut self,
        proposal: PendingProposal,
        handler: fn(&mut ReactorState, PendingProposal) -> service::Result<Next>,
    ) {
        let call = proposal.call;
        self.reactor.observer.fail_proposal(&call, &proposal.data, ProposalFailure::Withdrawn);
        if self.is_open(call.key) {
            let request = Some(RetainedMessage::Entry(proposal.data.clone()));
            let result = if call.is_expired(self.reactor.now) {
                Err(Error::ContextDeadlineExceeded.into())
            } else {
                handler(&mut self.reactor, proposal)
            };
            self.complete(call.key, result, request);
        }
    }

    /// Retries the writes that were waiting for earlier writes to their prefixes.
    #[cold]
    pub(super) fn resume_quota_waiters(&mut self) {
        let now = self.reactor.now;
        for prefix in self.reactor.pending.quota_queue.due_prefixes() {
            while let Some((call, request)) = self.reactor.pending.quota_queue.resume(&prefix) {
                if call.is_expired(now) {
                    self.complete(call.key, Err(Error::ContextDeadlineExceeded.into()), None);
                } else if self.reactor.is_draining && !self.reactor.link.state.has_leader() {
                    self.complete(call.key, Err(Error::Stopped.into()), None);
                } else if self.is_open(call.key) {
                    let result = service::handle(&mut self.reactor, &call, &request);
                    self.complete(call.key, result, None);
                }
            }
        }
    }

    /// Whether a call has not ended yet.
    fn is_open(&mut self, call: CallKey) -> bool {
        if is_internal(call) {
            return self.internal_calls.call(call).is_some();
        }
        let http2 = self.connections.get(call.connection).and_then(|connection| connection.http2());
        http2.is_some_and(|http2| http2.call(call.stream).is_some())
    }

    /// Ends the calls whose proposals did not enter the Raft log.
    fn on_rejected(&mut self, ids: &[u64], error: Error) {
        let cause = "the writes that consensus holds back have reached their limit";
        let error = self.reactor.observer.log_overload(error, cause);
        for id in ids {
            match self.reactor.pending.proposals.take(*id) {
                Some(proposal) if error == Error::AuthOldRevision => {
                    self.reactor.link.metrics.server_proposals_pending.dec();
                    self.retry(proposal, service::outcome::check_again);
                }
                Some(proposal) => self.reject(proposal, error),
                None => self.reactor.observer.on_late_result(*id, Err(error), None),
            }
        }
    }

    fn reject(&mut self, proposal: PendingProposal, error: Error) {
        proposal.report(ProposalFailure::Rejected, &self.reactor.link, &mut self.reactor.observer);
        let call = proposal.call;
        self.complete(call.key, Err(error.into()), Some(RetainedMessage::Entry(proposal.data)));
    }

    /// Re-proposes the proposals that a former leader lost, if their calls are still waiting.
    fn on_lost(&mut self, ids: &[u64]) {
        let error = Error::ContextDeadlineExceeded;
        for &id in ids {
            let Some(call) = self.reactor.pending.proposals.call_of(id) else {
                self.reactor.observer.on_late_result(id, Err(error), None);
                continue;
            };
            let is_open = self.is_open(call);
            let reactor = &mut self.reactor;
            if let Some(ended) =
                reactor.pending.proposals.on_lost(id, is_open, &reactor.link, reactor.now)
            {
                self.reject(ended, error);
            }
        }
    }

    /// Frees the admission slots of proposals that will most likely get no reply.
    fn on_in_doubt(&mut self, ids: &[u64]) {
        for &id in ids {
            let Some(call) = self.reactor.pending.proposals.call_of(id) else { continue };
            let is_open = self.is_open(call);
            let reactor = &mut self.reactor;
            reactor.pending.proposals.on_in_doubt(
                id,
                is_open,
                &reactor.link,
                &mut reactor.observer,
            );
        }
    }

    /// Serves the reads that have waited for this read index.
    fn on_read_index(&mut self, id: u64, result: Result<(), Error>) {
        let Some(mut batch) = self.reactor.pending.reads.take(id) else { return };
        if let Err(error) = result {
            return self.reactor.pending.reject_reads(batch, error, &mut self.reactor.observer);
        }
        // The first read of a batch has waited longest.
        if batch
            .waiters
            .first()
            .is_some_and(|waiter| self.reactor.observer.has_waited_long(&waiter.call))
        {
            self.report_late_read_index(&batch);
        }
        let ReadBatch { arena, waiters, http_waiters, .. } = &mut batch;
        for sender in http_waiters.drain(..) {
            let _ = sender.send(Ok(()));
        }
        for read in waiters.drain(..) {
            self.continue_call(read.call.key, CallEvent::ReadReady(read, arena));
        }
        self.reactor.pending.reads.recycle(batch);
    }

    /// Serves the calls that need their read index only while the member can catch up.
    #[cold]
    pub(super) fn serve_rescues(&mut self) {
        for (read, request) in self.reactor.pending.reads.take_rescues() {
            self.continue_call(read.call.key, CallEvent::ReadReady(read, &request));
        }
    }

    /// Tells the observer that the wait for the read index is over, since a read may then wait for
    /// other things.
    #[cold]
    fn report_late_read_index(&mut self, batch: &ReadBatch) {
        for read in &batch.waiters {
            if matches!(read.op, ReadOp::Range(_) | ReadOp::Txn(_)) && self.is_open(read.call.key) {
                self.reactor.observer.on_late_read_index(&read.call);
            }
        }
    }

    /// Passes the apply thread's response to a command on to the handler.
    fn on_apply_response(&mut self, token: u64, response: apply::Answer) {
        let Some(waiter) = self.reactor.pending.commands.take(token) else { return };
        let PendingCommand { call, attachment, .. } = waiter;
        let is_open = self.is_open(call.key);
        let reactor = &mut self.reactor;
        let result = match response {
            apply::Answer::View(view) => {
                service::maintenance::on_contents(reactor, &call, view.tx.into(), view.revision)
            }
            apply::Answer::Uncommitted { contents, revision } => {
                service::maintenance::on_contents(reactor, &call, contents, revision)
            }
            apply::Answer::DiskFull => Err(service::maintenance::disk_full()),
            apply::Answer::Defragmented(result) => {
                service::maintenance::on_defragmented(reactor, result)
            }
            apply::Answer::Leases(ids) => service::lease::on_listed(reactor, &call, ids),
            // The client has cancelled the call, and the access log has already recorded it as
            // having no effect.
            apply::Answer::Prepared(_) if !is_open => return,
            apply::Answer::Prepared(draft) => {
                service::on_prepared(reactor, &call, draft, attachment)
            }
            apply::Answer::Tables { .. } | apply::Answer::KeysOfLease(_) => {
                unreachable!("no reactor asks for these")
            }
        };
        self.complete(call.key, result, None);
    }

    /// The same for the response of the leader.
    fn on_leader_response(&mut self, token: u64, result: Result<LeaderAnswer, Error>) {
        let Some(waiter) = self.reactor.pending.commands.take(token) else { return };
        let PendingCommand { call, lease: id, keep_alive_position, .. } = waiter;
        let reactor = &mut self.reactor;
        let result = match (result, keep_alive_position) {
            (Ok(LeaderAnswer::Renewed(ttl)), Some(position)) => {
                Ok(Next::KeepAliveDone(position, Ok(ttl)))
            }
            (Ok(LeaderAnswer::OutdatedUsers), Some(position)) => {
                Ok(Next::KeepAliveDone(position, Err(Error::AuthOldRevision)))
            }
            (Ok(LeaderAnswer::Renewed(_) | LeaderAnswer::OutdatedUsers), None) => {
                unreachable!("a renewal has a position")
            }
            (Ok(LeaderAnswer::LeaseTtl { lease, users_changed_at }), _) => {
                service::lease::on_time_to_live(reactor, &call, id, lease, users_changed_at)
            }
            (Ok(LeaderAnswer::Leases(ids)), _) => service::lease::on_sorted(reactor, ids),
            (Ok(LeaderAnswer::Members(members)), _) => {
                service::cluster::on_promoted(reactor, &members)
            }
            (Err(error), Some(position)) => Ok(Next::KeepAliveDone(position, Err(error))),
            (Err(error), None) => Err(error.into()),
        };
        self.complete(call.key, result, None);
    }

    /// Handles a message from a task or a worker thread of this reactor.
    pub(super) fn on_task_message(&mut self, message: TaskMessage) {
        match message {
            TaskMessage::HttpRead(sender) => self.reactor.pending.reads.add_http_read(sender),
            TaskMessage::WorkerResult(result) => self.on_worker_result(result),
            TaskMessage::LargeResponse { call, request, bytes } => {
                if self.is_open(call.key) {
                    let next =
                        service::defer_large_response(&mut self.reactor, &call, request, bytes);
                    self.complete(call.key, next, None);
                }
            }
            TaskMessage::Finished(reply) => self.on_replies(vec![*reply]),
            TaskMessage::Password(password) => {
                let call = password.call.key;
                let result = service::auth::on_password(&mut self.reactor, *password);
                self.complete(call, result, None);
            }
            TaskMessage::Snapshot(call, result) => {
                self.continue_call(call, CallEvent::Snapshot(result));
            }
            TaskMessage::TaskResult(call, result) => {
                let result = result.map(|frame| self.respond_with(frame));
                self.complete(call, result, None);
            }
            TaskMessage::StreamReady(call) => self.continue_call(call, CallEvent::StreamReady),
            TaskMessage::InternalCall(command) => {
                self.internal_calls.on_command(command, &mut self.reactor);
            }
            TaskMessage::HandshakeDone(transport, port) => self.add(transport, port),
            TaskMessage::TaskReservation(report) => {
                self.reactor.load.on_reservation_update(report, self.reactor.now)
            }
            TaskMessage::HttpResponsePart(key, part) => {
                let http2 = self.connections.get(key).and_then(Connection::http2);
                if let Some(http2) = http2 {
                    http2.on_http_part(part, &mut self.reactor);
                    self.mark_dirty(key);
                }
            }
        }
    }

    /// Sends the response that a worker thread has computed.
    fn on_worker_result(&mut self, worker_result: WorkerResult) {
        let call = worker_result.call;
        let result = match call.rpc {
            _ if matches!(call.measurement, Measurement::Tentative | Measurement::Final) => {
                // A write is not proposed after its call has ended.
                if !self.is_open(call.key) {
                    return;
                }
                service::read_limits::on_measured(&mut self.reactor, worker_result)
            }
            Rpc::KvRange => service::kv::on_worker_result(&mut self.reactor, worker_result),
            Rpc::KvTxn => service::txn::on_worker_result(&mut self.reactor, worker_result),
            _ => worker_result.result.map(|frame| self.respond_with(frame)),
        };
        self.complete(call.key, result, None);
    }

    /// Installs a response that was encoded elsewhere as the reactor's frame.
    fn respond_with(&mut self, frame: Frame) -> Next {
        self.reactor.frame = frame;
        Next::Respond
    }

    /// Continues an RPC with a handler's decision, or with the response that it has waited for.
    /// `request` is the RPC's request if that has just left its
    /// [location](crate::observe::RequestLocation).
    pub(super) fn complete(
        &mut self,
        call: CallKey,
        result: Result<Next, Status>,
        request: Option<RetainedMessage>,
    ) {
        match &result {
            Ok(Next::Respond) => self.reactor.observer.on_result(call, Ok(&self.reactor.frame)),
            Err(status) => self.reactor.observer.on_result(call, Err(status)),
            Ok(_) => {}
        }
        self.continue_call(call, CallEvent::Result(result, request));
    }

    /// Passes an event to the owner of a call: its connection, or the internal calls.
    fn continue_call(&mut self, call: CallKey, event: CallEvent<'_>) {
        if is_internal(call) {
            return self.internal_calls.on_event(call, event, &mut self.reactor);
        }
        let Some(connection) = self.connections.get(call.connection) else { return };
        let Some(http2) = connection.http2() else { return };
        http2.on_event(call.stream, event, &mut self.reactor);
        self.mark_dirty(call.connection);
    }
}

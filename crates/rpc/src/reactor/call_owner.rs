//! Drives a call to completion, whether it came from an HTTP/2 client or from a task of this
//! reactor.

use api::Status;
use mvcc::watch::Response;

use crate::call::CallInfo;
use crate::observe::RetainedMessage;
use crate::reactor_state::{PendingRead, ReactorState};
use crate::service::keep_alive::KeepAliveResult;
use crate::service::maintenance::respond_with_snapshot;
use crate::service::{CallState, CallStream, Next, StreamProgress};
use crate::task::Job;
use crate::task::snapshot::SnapshotCursor;
use crate::transport::Remote;

/// An event that a call was waiting for.
#[derive(Debug)]
pub(crate) enum CallEvent<'a> {
    /// The response of another part of the member, as a handler has processed it. The request comes
    /// with it if the reactor has held that until now.
    Result(Result<Next, Status>, Option<RetainedMessage>),
    /// This member's state is now fresh enough for a linearizable read. Its request is in the
    /// batch's arena.
    ReadReady(PendingRead, &'a [u8]),
    /// Another thread has read more of a snapshot.
    Snapshot(Result<Box<SnapshotCursor>, Status>),
    /// The watch hub has responses for a watch stream.
    Watch(&'a [Response]),
    /// A task has responses for a stream.
    StreamReady,
}

/// An owner of calls. Nothing happens if the call that a method names has ended.
pub(crate) trait CallOwner {
    /// Identifies a call among those of this owner.
    type Id: Copy;

    /// An open call.
    fn call(&mut self, id: Self::Id) -> Option<(&CallInfo, &mut CallState)>;

    /// The client of an open call.
    fn remote(&self, id: Self::Id) -> Option<&Remote>;

    /// Sends the reactor's frame as the response of a unary call, which ends with it.
    fn send_unary_response(&mut self, id: Self::Id, reactor: &mut ReactorState);

    /// Sends the reactor's frame as a response of a stream.
    fn send(&mut self, id: Self::Id, reactor: &mut ReactorState);

    /// Ends a call with a status.
    fn finish(&mut self, id: Self::Id, status: Status, reactor: &mut ReactorState);

    /// Whether the client keeps up with the responses of a stream, so that it gets more.
    fn can_send(&self, id: Self::Id) -> bool;

    /// Lets the client of a stream send more requests, unless too many requests or responses are
    /// pending.
    fn allow_requests(&mut self, id: Self::Id, reactor: &mut ReactorState);

    /// Serves a linearizable read.
    fn on_read_ready(
        &mut self,
        id: Self::Id,
        read: PendingRead,
        arena: &[u8],
        reactor: &mut ReactorState,
    );

    /// Sends responses of the watch hub on a watch stream.
    fn on_watch_responses(
        &mut self,
        id: Self::Id,
        responses: &[Response],
        reactor: &mut ReactorState,
    );

    /// Like [`CallOwner::on_result`], for a unary call whose request the reactor has held until
    /// now.
    fn on_outcome(
        &mut self,
        id: Self::Id,
        result: Result<Next, Status>,
        _request: impl AsRef<[u8]>,
        reactor: &mut ReactorState,
    ) {
        self.on_result(id, result, reactor);
    }

    /// Starts the job that computes a call's response, now or when there is capacity for the
    /// response.
    fn start_job(&mut self, id: Self::Id, job: Job, reactor: &mut ReactorState);

    /// Resumes a [paused](StreamProgress::Paused) stream when there is capacity. Only streams with
    /// [`CallInfo::is_congested`] pause, which internal ones never have.
    fn on_stream_paused(&mut self, _id: Self::Id, _reactor: &mut ReactorState) {}

    /// Continues a call with what it has waited for.
    fn on_event(&mut self, id: Self::Id, event: CallEvent<'_>, reactor: &mut ReactorState) {
        match event {
            CallEvent::Result(result, None) => self.on_result(id, result, reactor),
            CallEvent::Result(result, Some(request)) => {
                self.on_outcome(id, result, request, reactor)
            }
            CallEvent::ReadReady(read, arena) => self.on_read_ready(id, read, arena, reactor),
            CallEvent::Snapshot(result) => self.on_snapshot(id, result, reactor),
            CallEvent::Watch(responses) => self.on_watch_responses(id, responses, reactor),
            CallEvent::StreamReady => self.send_stream(id, reactor),
        }
    }

    /// Continues a call as its handler has decided.
    fn on_result(
        &mut self,
        id: Self::Id,
        result: Result<Next, Status>,
        reactor: &mut ReactorState,
    ) {
        let Some((info, state)) = self.call(id) else { return };
        match result {
            Err(status) => self.finish(id, status, reactor),
            Ok(Next::Wait) => {
                if matches!(state, CallState::Request) {
                    *state = CallState::Waiting;
                }
            }
            Ok(Next::Task(task)) => {
                *state = CallState::Task(task);
                let info = *info;
                if let Some(remote) = self.remote(id) {
                    reactor.observer.on_task_started(&info, remote);
                }
            }
            Ok(Next::Worker(work)) => *state = CallState::Worker(work),
            Ok(Next::Job(flag, job)) => {
                *state = CallState::Worker(flag);
                self.start_job(id, job, reactor);
            }
            Ok(Next::Respond) if info.is_unary() => self.send_unary_response(id, reactor),
            Ok(Next::Respond) => self.send(id, reactor),
            Ok(Next::KeepAliveDone(position, result)) => {
                self.continue_keep_alives(id, Some((position, result)), reactor);
            }
            Ok(Next::Resumed) => self.continue_keep_alives(id, None, reactor),
            Ok(Next::CaughtUp) => {
                let CallState::Stream(CallStream::Watch(watch)) = state else { return };
                match watch.on_caught_up(reactor, info) {
                    Ok(()) => self.allow_requests(id, reactor),
                    Err(status) => self.finish(id, status, reactor),
                }
            }
            Ok(Next::Stream(stream)) => {
                *state = CallState::Stream(stream);
                self.send_stream(id, reactor);
            }
        }
    }

    /// Records a keep-alive's position and result, or resumes a paused stream, and then sends the
    /// responses that are next in order.
    fn continue_keep_alives(
        &mut self,
        id: Self::Id,
        result: Option<(u64, KeepAliveResult)>,
        reactor: &mut ReactorState,
    ) {
        if let Some((info, CallState::Stream(CallStream::LeaseKeepAlive(stream)))) = self.call(id) {
            match result {
                Some((position, result)) => stream.on_result(reactor, info, position, result),
                None => stream.resume(),
            }
            if let Err(status) = stream.start_queued(reactor, info) {
                return self.finish(id, status, reactor);
            }
        }
        while let Some((info, CallState::Stream(CallStream::LeaseKeepAlive(stream)))) =
            self.call(id)
        {
            match stream.respond(reactor, info) {
                Ok(true) => self.send(id, reactor),
                Ok(false) if stream.is_finished() => return self.finish(id, Status::OK, reactor),
                Ok(false) => return self.allow_requests(id, reactor),
                Err(status) => return self.finish(id, status, reactor),
            }
        }
    }

    /// Sends the snapshot chunks that a worker thread has read.
    fn on_snapshot(
        &mut self,
        id: Self::Id,
        result: Result<Box<SnapshotCursor>, Status>,
        reactor: &mut ReactorState,
    ) {
        let mut cursor = match result {
            Ok(cursor) => cursor,
            Err(status) => return self.finish(id, status, reactor),
        };
        if respond_with_snapshot(reactor, &mut cursor, |reactor| self.send(id, reactor)) {
            return self.finish(id, Status::OK, reactor);
        }
        if let Some((_, CallState::Stream(CallStream::Snapshot(snapshot)))) = self.call(id) {
            snapshot.resume(cursor);
        }
        self.send_stream(id, reactor);
    }

    /// Sends the next responses of a stream until it has none for now, or the client does not keep
    /// up.
    fn send_stream(&mut self, id: Self::Id, reactor: &mut ReactorState) {
        while self.can_send(id) {
            let Some((info, CallState::Stream(stream))) = self.call(id) else { return };
            let progress = match stream.advance(reactor, info.key) {
                Ok(progress) => progress,
                Err(status) => return self.finish(id, status, reactor),
            };
            if progress.has_message() {
                self.send(id, reactor);
            }
            if progress.is_last() {
                return self.finish(id, Status::OK, reactor);
            }
            if progress == StreamProgress::Idle {
                return self.allow_requests(id, reactor);
            }
            if progress == StreamProgress::Paused {
                return self.on_stream_paused(id, reactor);
            }
        }
    }
}

//! How a call continues, whether a client has made it over HTTP/2 or a task of this core.

use api::Status;
use mvcc::watch::Response;

use crate::call::CallInfo;
use crate::core_state::{CoreState, PendingRead};
use crate::observe::KeptMessage;
use crate::service::keep_alive::Renewed;
use crate::service::maintenance::respond_with_snapshot;
use crate::service::{CallState, CallStream, Next, StreamProgress};
use crate::task::Job;
use crate::task::snapshot::SnapshotCursor;
use crate::transport::Remote;

/// What a call has waited for.
#[derive(Debug)]
pub(crate) enum CallEvent<'a> {
    /// The answer of another part of the member, as a handler has processed it. The request comes with it if the core has
    /// held that until now.
    Result(Result<Next, Status>, Option<KeptMessage>),
    /// This member's state is now fresh enough for a linearizable read. Its request is in the batch's arena.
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

    /// Sends the core's frame as the response of a unary call, which ends with it.
    fn answer(&mut self, id: Self::Id, core: &mut CoreState);

    /// Sends the core's frame as a response of a stream.
    fn send(&mut self, id: Self::Id, core: &mut CoreState);

    /// Ends a call with a status.
    fn finish(&mut self, id: Self::Id, status: Status, core: &mut CoreState);

    /// Whether the client keeps up with the responses of a stream, so that it gets more.
    fn takes_responses(&self, id: Self::Id) -> bool;

    /// Lets the client of a stream send more requests, unless too many requests or responses are pending.
    fn allow_requests(&mut self, id: Self::Id, core: &mut CoreState);

    /// Serves a linearizable read.
    fn on_read_ready(
        &mut self,
        id: Self::Id,
        read: PendingRead,
        arena: &[u8],
        core: &mut CoreState,
    );

    /// Sends responses of the watch hub on a watch stream.
    fn on_watch_responses(&mut self, id: Self::Id, responses: &[Response], core: &mut CoreState);

    /// Like [`CallOwner::on_result`], for a unary call whose request the core has held until now.
    fn on_outcome(
        &mut self,
        id: Self::Id,
        result: Result<Next, Status>,
        _request: impl AsRef<[u8]>,
        core: &mut CoreState,
    ) {
        self.on_result(id, result, core);
    }

    /// Starts the job that computes a call's response, now or when there is room for the response.
    fn start_job(&mut self, id: Self::Id, job: Job, core: &mut CoreState);

    /// Resumes a [paused](StreamProgress::Paused) stream when there is room. Only streams with
    /// [`CallInfo::is_congested`] pause, which internal ones never have.
    fn on_stream_paused(&mut self, _id: Self::Id, _core: &mut CoreState) {}

    /// Continues a call with what it has waited for.
    fn on_event(&mut self, id: Self::Id, event: CallEvent<'_>, core: &mut CoreState) {
        match event {
            CallEvent::Result(result, None) => self.on_result(id, result, core),
            CallEvent::Result(result, Some(request)) => self.on_outcome(id, result, request, core),
            CallEvent::ReadReady(read, arena) => self.on_read_ready(id, read, arena, core),
            CallEvent::Snapshot(result) => self.on_snapshot(id, result, core),
            CallEvent::Watch(responses) => self.on_watch_responses(id, responses, core),
            CallEvent::StreamReady => self.send_stream(id, core),
        }
    }

    /// Continues a call as its handler has decided.
    fn on_result(&mut self, id: Self::Id, result: Result<Next, Status>, core: &mut CoreState) {
        let Some((info, state)) = self.call(id) else { return };
        match result {
            Err(status) => self.finish(id, status, core),
            Ok(Next::Wait) => {
                if matches!(state, CallState::Request) {
                    *state = CallState::Waiting;
                }
            }
            Ok(Next::Task(task)) => {
                *state = CallState::Task(task);
                let info = *info;
                if let Some(remote) = self.remote(id) {
                    core.observer.on_task_started(&info, remote);
                }
            }
            Ok(Next::Work(work)) => *state = CallState::Work(work),
            Ok(Next::Job(flag, job)) => {
                *state = CallState::Work(flag);
                self.start_job(id, job, core);
            }
            Ok(Next::Answer) if info.is_unary() => self.answer(id, core),
            Ok(Next::Answer) => self.send(id, core),
            Ok(Next::Renewed(position, result)) => self.on_renewed(id, position, result, core),
            Ok(Next::Stream(stream)) => {
                *state = CallState::Stream(stream);
                self.send_stream(id, core);
            }
        }
    }

    /// Takes the result of a renewal, and sends the responses whose turn has come.
    fn on_renewed(&mut self, id: Self::Id, position: u64, result: Renewed, core: &mut CoreState) {
        let mut result = Some(result);
        while let Some((info, CallState::Stream(CallStream::LeaseKeepAlive(stream)))) =
            self.call(id)
        {
            if let Some(result) = result.take()
                && let Err(status) = stream.on_result(core, info, position, result)
            {
                return self.finish(id, status, core);
            }
            match stream.respond(core, info) {
                Ok(true) => self.send(id, core),
                Ok(false) if stream.is_over() => return self.finish(id, Status::OK, core),
                Ok(false) => return self.allow_requests(id, core),
                Err(status) => return self.finish(id, status, core),
            }
        }
    }

    /// Sends what another thread has read of a snapshot.
    fn on_snapshot(
        &mut self,
        id: Self::Id,
        result: Result<Box<SnapshotCursor>, Status>,
        core: &mut CoreState,
    ) {
        let mut cursor = match result {
            Ok(cursor) => cursor,
            Err(status) => return self.finish(id, status, core),
        };
        if respond_with_snapshot(core, &mut cursor, |core| self.send(id, core)) {
            return self.finish(id, Status::OK, core);
        }
        if let Some((_, CallState::Stream(CallStream::Snapshot(snapshot)))) = self.call(id) {
            snapshot.resume(cursor);
        }
        self.send_stream(id, core);
    }

    /// Sends the next responses of a stream until it has none for now, or the client does not keep up.
    fn send_stream(&mut self, id: Self::Id, core: &mut CoreState) {
        while self.takes_responses(id) {
            let Some((info, CallState::Stream(stream))) = self.call(id) else { return };
            let progress = match stream.advance(core, info.key) {
                Ok(progress) => progress,
                Err(status) => return self.finish(id, status, core),
            };
            if progress.has_message() {
                self.send(id, core);
            }
            if progress.is_last() {
                return self.finish(id, Status::OK, core);
            }
            if progress == StreamProgress::Idle {
                return self.allow_requests(id, core);
            }
            if progress == StreamProgress::Paused {
                return self.on_stream_paused(id, core);
            }
        }
    }
}

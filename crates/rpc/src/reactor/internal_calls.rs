//! Internal calls, which tasks of this reactor make for requests of the JSON gateway and for the
//! steps of locks and elections. They go to the same handlers as the calls of connections.

use api::service::Rpc;
use api::{Code, Error, Status};
use bytes::Bytes;
use grpc::server::Head;
use mvcc::watch::{Response, Unsent};
use rustc_hash::FxHashMap;
use tokio::sync::{mpsc, oneshot};

use super::call_owner::CallOwner;
use crate::call::users::CredentialsId;
use crate::call::{CANCELED, CallInfo, CallKey};
use crate::message::Frame;
use crate::observe::{EndedCall, Retained, Source, Stage};
use crate::reactor_state::{PendingRead, ReactorState};
use crate::service::{self, CallState, CallStream, Next, watch};
use crate::task::Job;
use crate::task::internal_client::{InternalCallCommand, Origin, Pause};
use crate::transport::Remote;

/// The backpressure threshold: a call produces no new responses while its task has more unconsumed
/// bytes than this.
const UNCONSUMED_BYTES_MAX: usize = 64 << 10;

/// The internal calls of one reactor.
#[derive(Debug, Default)]
pub(crate) struct InternalCalls {
    calls: FxHashMap<CallKey, InternalCall>,
    /// Watch streams with responses that were not acknowledged to the watch hub yet.
    unacked_watch_streams: Vec<CallKey>,
}

#[derive(Debug)]
struct InternalCall {
    info: CallInfo,
    state: CallState,
    responses: mpsc::UnboundedSender<Result<Bytes, Status>>,
    remote: Remote,
    source: Source,
    /// The method of the client's call of which this is a step, if the access log is on.
    step_of: Option<Rpc>,
    /// What is recorded when the call ends; `None` until the one request has arrived.
    retained: Option<Retained>,
    /// Bytes of responses that the task has not taken.
    unconsumed_bytes: usize,
    /// Tells the task that there is capacity for another request.
    ready_for_more: Option<oneshot::Sender<()>>,
    /// Reports to a task that must reserve capacity for the response before the store is read.
    pauses: Option<mpsc::UnboundedSender<Pause>>,
    paused_work: Option<PausedWork>,
}

/// What a call continues with when its task has capacity for the response.
#[derive(Debug)]
enum PausedWork {
    /// A linearizable read that may be served, and its request.
    Read(Box<PendingRead>, Vec<u8>),
    /// A range that has turned out large.
    Job(Job),
}

impl InternalCall {
    fn report_pause(&self, pause: Pause) {
        if let Some(pauses) = &self.pauses {
            let _ = pauses.send(pause);
        }
    }

    /// Gives the message in the frame to the task.
    fn deliver_response(&mut self, frame: &mut Frame) {
        self.unconsumed_bytes += frame.message_len();
        if self.source == Source::Gateway && self.info.rpc == Rpc::KvRange {
            // See `InternalClient::range`.
            for chunk in frame.take_message_chunks() {
                let _ = self.responses.send(Ok(chunk));
            }
        } else {
            let _ = self.responses.send(Ok(frame.take_message()));
        }
    }

    /// The state of a watch stream, and what its task has not taken.
    fn watch(&mut self) -> Option<(&mut watch::WatchStream, Unsent)> {
        let CallState::Stream(CallStream::Watch(watch)) = &mut self.state else { return None };
        Some((watch, Unsent { stream: self.unconsumed_bytes, connection: 0 }))
    }

    /// What the observer needs to end the call.
    fn end(&mut self) -> EndedCall<'_> {
        EndedCall {
            info: &self.info,
            remote: &self.remote,
            source: self.source,
            stage: self.state.stage(),
            retained: self.retained.take(),
        }
    }

    /// Releases the reactor resources of a finished call.
    fn release(self, reactor: &mut ReactorState) {
        reactor.pending.proposals.withdraw(self.info.key, &reactor.link, &mut reactor.observer);
        reactor.users.release(self.info.credentials);
        if let CallState::Stream(CallStream::Watch(watch)) = &self.state {
            reactor.pending.watches.close(watch.outbox.stream());
        }
    }
}

impl InternalCalls {
    /// Executes a command from a task.
    pub(crate) fn on_command(&mut self, command: InternalCallCommand, reactor: &mut ReactorState) {
        match command {
            InternalCallCommand::Open {
                call,
                origin,
                credentials,
                step_of,
                request,
                responses,
            } => {
                let parent_call =
                    step_of.and_then(|parent| reactor.observer.start_step(call, parent));
                let credentials =
                    credentials.map_or(CredentialsId::NONE, |provided| reactor.users.add(provided));
                self.open(call, *origin, parent_call, credentials, responses, reactor);
                if let Some(request) = request {
                    self.on_request(call, &request, reactor);
                }
            }
            InternalCallCommand::Start { call: key, request, is_speculative, pauses } => {
                let Some(call) = self.calls.get_mut(&key) else { return };
                call.info.is_congested = is_speculative;
                call.pauses = Some(pauses);
                self.on_request(key, &request, reactor);
            }
            InternalCallCommand::Write { call, request, listener } => {
                if self.calls.contains_key(&call) {
                    reactor.pending.proposals.late_results.listen(call, listener);
                    self.on_request(call, &request, reactor);
                }
            }
            InternalCallCommand::Resume { call, is_speculative } => {
                self.resume(call, is_speculative, reactor)
            }
            InternalCallCommand::Request { call: key, request, ready_for_more } => {
                let Some(call) = self.calls.get_mut(&key) else { return };
                call.ready_for_more = Some(ready_for_more);
                self.on_request(key, &request, reactor);
                self.allow_requests(key, reactor);
            }
            InternalCallCommand::HalfClose { call } => self.on_half_close(call, reactor),
            InternalCallCommand::Fail { call, status } => self.finish(call, status, reactor),
            InternalCallCommand::Consumed { call: key, bytes } => {
                let Some(call) = self.calls.get_mut(&key) else { return };
                call.unconsumed_bytes = call.unconsumed_bytes.saturating_sub(bytes);
                self.send_queued_events(key, reactor);
                self.send_stream(key, reactor);
                self.allow_requests(key, reactor);
            }
            InternalCallCommand::Close { call } => self.remove_call(call, &CANCELED, reactor),
        }
    }

    /// Starts a call. `parent_call` is the method and the client of the call of which it is a step,
    /// if the access log is on.
    fn open(
        &mut self,
        key: CallKey,
        origin: Origin,
        parent_call: Option<(Rpc, Remote)>,
        credentials: CredentialsId,
        responses: mpsc::UnboundedSender<Result<Bytes, Status>>,
        reactor: &mut ReactorState,
    ) {
        let source = match origin {
            Origin::Client { .. } => Source::Gateway,
            Origin::Internal(_) => Source::Server,
        };
        let (step_of, client) = parent_call.unzip();
        let (head, remote, admission) = match origin {
            Origin::Client { head, api_version, remote, trace_parent, .. } => {
                reactor.observer.start_call(key, head.rpc, None, || trace_parent);
                let admission = reactor.admit(&head, api_version.as_deref());
                (head, remote, admission)
            }
            Origin::Internal(rpc) => (Head::new(rpc), client.unwrap_or_default(), Ok(())),
        };
        let call = InternalCall {
            info: CallInfo::new(key, &head, credentials, remote.flow(), reactor.now),
            state: CallState::new(reactor, key, head.rpc),
            responses,
            remote,
            source,
            step_of,
            retained: None,
            unconsumed_bytes: 0,
            ready_for_more: None,
            pauses: None,
            paused_work: None,
        };
        self.calls.insert(key, call);
        if let Err(error) = admission {
            self.finish(key, error.into(), reactor);
        }
    }

    fn on_request(&mut self, key: CallKey, request: &[u8], reactor: &mut ReactorState) {
        let max_message_bytes = reactor.link.limits.max_receive_bytes();
        let Some(call) = self.calls.get_mut(&key) else { return };
        if request.len() > max_message_bytes {
            let len = request.len() as u64;
            let max_message_bytes = max_message_bytes as u64;
            let status =
                api::error::transport::received_message_larger_than_max(len, max_message_bytes);
            return self.finish(key, status, reactor);
        }
        let ReactorState { observer, users, pending, .. } = reactor;
        if call.source == Source::Gateway {
            let stage = call.state.stage();
            observer.on_received(&call.info, &call.remote, stage, request, users);
            if stage == Stage::Opened {
                call.retained = observer.retain(&call.info, request, users, pending);
            }
        } else if let Some(parent_rpc) = call.step_of {
            call.retained = observer.retain_step(&call.info, request, parent_rpc, users);
        }
        let result = match &mut call.state {
            CallState::Request => Some(service::dispatch(reactor, &call.info, request)),
            CallState::Stream(stream) => stream.on_request(reactor, &call.info, request),
            CallState::Waiting | CallState::Task(_) | CallState::Worker(_) => None,
        };
        if let Some(result) = result {
            self.on_handled(key, result, reactor);
        }
    }

    fn resume(&mut self, key: CallKey, is_speculative: bool, reactor: &mut ReactorState) {
        let Some(call) = self.calls.get_mut(&key) else { return };
        call.info.is_congested = is_speculative;
        match call.paused_work.take() {
            Some(PausedWork::Read(mut read, request)) => {
                read.call.is_congested = is_speculative;
                let result = service::read_ready(reactor, *read, &request);
                self.on_handled(key, result, reactor);
            }
            Some(PausedWork::Job(job)) => job.start(),
            None => {}
        }
    }

    /// Continues a call as its handler has decided, and tells the task if it waits for consensus.
    fn on_handled(
        &mut self,
        key: CallKey,
        result: service::Result<Next>,
        reactor: &mut ReactorState,
    ) {
        if let (Ok(Next::Wait), Some(call)) = (&result, self.calls.get(&key)) {
            call.report_pause(Pause::Consensus);
        }
        self.on_result(key, result, reactor);
    }

    fn on_half_close(&mut self, key: CallKey, reactor: &mut ReactorState) {
        if let Some((_, CallState::Stream(stream))) = self.call(key)
            && stream.on_half_close()
        {
            self.finish(key, Status::OK, reactor);
        }
    }

    fn remove_call(&mut self, key: CallKey, status: &Status, reactor: &mut ReactorState) {
        let Some(mut call) = self.calls.remove(&key) else { return };
        reactor.observer.end_with_status(call.end(), status, &mut reactor.users, &reactor.pending);
        call.release(reactor);
    }

    fn watch(&mut self, key: CallKey) -> Option<(&mut watch::WatchStream, Unsent)> {
        self.calls.get_mut(&key)?.watch()
    }

    /// Encodes the responses of the watch hub that have waited, as far as the task has capacity.
    /// Until then all watchers share their events, so a client that does not read costs little
    /// memory.
    fn send_queued_events(&mut self, key: CallKey, reactor: &mut ReactorState) {
        while let Some((watch, unsent)) = self.watch(key)
            && let Some(response) = watch.outbox.pop(unsent)
        {
            self.send_event(key, &response, reactor);
        }
    }

    fn send_event(&mut self, key: CallKey, response: &Response, reactor: &mut ReactorState) {
        let Some((watch, _)) = self.watch(key) else { return };
        if !std::mem::replace(&mut watch.is_scheduled, true) {
            self.unacked_watch_streams.push(key);
        }
        reactor.frame.clear();
        if let Err(status) = watch::respond(reactor, response, |reactor| self.send(key, reactor)) {
            self.finish(key, status, reactor);
        }
    }

    /// Acknowledges responses to the watch hub, for streams whose task keeps up.
    pub(crate) fn acknowledge(&mut self, reactor: &mut ReactorState) {
        let calls = &mut self.calls;
        self.unacked_watch_streams.retain(|key| {
            let watch = calls.get_mut(key).and_then(InternalCall::watch);
            let Some((watch, unsent)) = watch else { return false };
            watch.is_scheduled =
                !watch.outbox.acknowledge(unsent, &mut reactor.pending.watches.commands);
            watch.is_scheduled
        });
    }

    /// Checks deadlines and whether the leader is lost. Called about once a second.
    pub(crate) fn tick(&mut self, reactor: &mut ReactorState) {
        let ended = |(key, call): (&CallKey, &InternalCall)| {
            Some((*key, reactor.termination_status(&call.info)?))
        };
        let ended: Vec<(CallKey, Status)> = self.calls.iter().filter_map(ended).collect();
        for (key, status) in ended {
            self.finish(key, status, reactor);
        }
        let keys: Vec<CallKey> = self.calls.keys().copied().collect();
        for key in keys {
            self.allow_requests(key, reactor);
        }
    }

    /// Ends streams, which would never end by themselves.
    pub(crate) fn drain(&mut self, reactor: &mut ReactorState) {
        let is_streaming = |call: &&InternalCall| !call.info.is_unary();
        let keys: Vec<CallKey> =
            self.calls.values().filter(is_streaming).map(|call| call.info.key).collect();
        for key in keys {
            self.finish(key, Error::Stopped.into(), reactor);
        }
    }

    /// Drops all calls, because the reactor is shutting down.
    pub(crate) fn abandon(&mut self, reactor: &mut ReactorState) {
        for key in self.calls.keys().copied().collect::<Vec<_>>() {
            self.remove_call(key, &CANCELED, reactor);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }
}

impl CallOwner for InternalCalls {
    type Id = CallKey;

    fn call(&mut self, key: CallKey) -> Option<(&CallInfo, &mut CallState)> {
        let call = self.calls.get_mut(&key)?;
        Some((&call.info, &mut call.state))
    }

    fn remote(&self, key: CallKey) -> Option<&Remote> {
        self.calls.get(&key).map(|call| &call.remote)
    }

    fn send_unary_response(&mut self, key: CallKey, reactor: &mut ReactorState) {
        let Some(mut call) = self.calls.remove(&key) else { return };
        reactor.observer.end_with_response(call.end(), &[][..], &reactor.frame, &mut reactor.users);
        call.deliver_response(&mut reactor.frame);
        call.release(reactor);
    }

    fn send(&mut self, key: CallKey, reactor: &mut ReactorState) {
        let Some(call) = self.calls.get_mut(&key) else { return };
        if call.source == Source::Gateway {
            reactor.observer.on_sent(call.info.rpc, &reactor.frame, call.retained.as_mut());
        }
        call.deliver_response(&mut reactor.frame);
    }

    fn finish(&mut self, key: CallKey, mut status: Status, reactor: &mut ReactorState) {
        let Some(call) = self.calls.get(&key) else { return };
        // Only the gateway's calls have deadlines here. They end with 504 as in etcd, because a 503
        // would invite a retry.
        if call.info.is_expired(reactor.now) && status == Error::Timeout.into() {
            status = Error::ContextDeadlineExceeded.into();
        }
        if status.code != Code::Ok {
            let _ = call.responses.send(Err(status.clone()));
        }
        self.remove_call(key, &status, reactor);
    }

    fn can_send(&self, key: CallKey) -> bool {
        self.calls.get(&key).is_some_and(|call| call.unconsumed_bytes <= UNCONSUMED_BYTES_MAX)
    }

    fn allow_requests(&mut self, key: CallKey, reactor: &mut ReactorState) {
        let Some(call) = self.calls.get_mut(&key) else { return };
        let has_capacity = match &call.state {
            CallState::Stream(CallStream::Watch(watch)) => {
                !watch.is_backlogged() && reactor.pending.watches.has_capacity()
            }
            CallState::Stream(CallStream::LeaseKeepAlive(keep_alive)) => {
                !keep_alive.is_backlogged()
            }
            _ => true,
        };
        if has_capacity
            && call.unconsumed_bytes <= UNCONSUMED_BYTES_MAX
            && let Some(ready_for_more) = call.ready_for_more.take()
        {
            let _ = ready_for_more.send(());
        }
    }

    fn on_read_ready(
        &mut self,
        key: CallKey,
        read: PendingRead,
        arena: &[u8],
        reactor: &mut ReactorState,
    ) {
        let Some(call) = self.calls.get_mut(&key) else { return };
        if call.pauses.is_some() && !read.precedes_write() {
            let (read, request) = read.detach(arena);
            call.paused_work = Some(PausedWork::Read(Box::new(read), request));
            return call.report_pause(Pause::ReadReady);
        }
        let result = service::read_ready(reactor, read, arena);
        self.on_result(key, result, reactor);
    }

    fn start_job(&mut self, key: CallKey, job: Job, _: &mut ReactorState) {
        let Some(call) = self.calls.get_mut(&key) else { return };
        if !call.info.is_congested {
            job.start();
        } else if job.min_response_bytes.is_none() {
            job.start_speculative();
        } else {
            call.paused_work = Some(PausedWork::Job(job));
            call.report_pause(Pause::Large);
        }
    }

    fn on_watch_responses(
        &mut self,
        key: CallKey,
        responses: &[Response],
        reactor: &mut ReactorState,
    ) {
        for response in responses {
            let Some((watch, unsent)) = self.watch(key) else { return };
            if watch.outbox.offer(response, unsent) {
                self.send_event(key, response, reactor);
            }
        }
    }
}

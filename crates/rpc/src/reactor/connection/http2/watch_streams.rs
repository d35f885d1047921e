//! Watch streams: sends the events of the watch hub as fast as the client reads them, and
//! acknowledges them to the hub.

use api::service::Rpc;
use http2::{Account, StreamId};
use mvcc::watch::{Kind, Response, Unsent};

use super::Http2;
use crate::reactor::call_owner::CallOwner as _;
use crate::reactor_state::ReactorState;
use crate::service::{CallState, CallStream, watch};

impl Http2 {
    /// Sends the watch hub's responses after those already queued, and queues any that the client
    /// has no capacity for.
    pub(super) fn send_or_queue_events(
        &mut self,
        stream: StreamId,
        responses: &[Response],
        reactor: &mut ReactorState,
    ) {
        self.mark_watch_ready(stream);
        self.send_events(stream, responses, reactor);
    }

    /// Sends waiting responses on watch streams whose client keeps up, and acknowledges to the
    /// watch hub what was sent.
    pub(super) fn continue_watch_streams(&mut self, reactor: &mut ReactorState) {
        let connection = self.engine.unsent_up_to(Account::Events);
        if (Unsent { stream: 0, connection }).is_connection_full() {
            return;
        }
        for stream in std::mem::take(&mut self.ready_watch_streams) {
            self.send_events(stream, &[], reactor);
            let unsent = self.unsent_events(stream);
            let Some(watch) = self.watch(stream) else { continue };
            let has_capacity =
                watch.outbox.acknowledge(unsent, &mut reactor.pending.watches.commands);
            // The engine reports when a stream is below its own limit again, but not when the
            // connection is.
            watch.is_scheduled = !has_capacity && unsent.stream <= Unsent::STREAM_MAX;
            if watch.is_scheduled {
                self.ready_watch_streams.push(stream);
            }
        }
    }

    fn watch(&mut self, stream: StreamId) -> Option<&mut watch::WatchStream> {
        self.watch_and_encoding(stream).map(|(watch, _)| watch)
    }

    /// A watch stream, and whether its responses are compressed.
    fn watch_and_encoding(&mut self, stream: StreamId) -> Option<(&mut watch::WatchStream, bool)> {
        let call = self.calls.get_mut(&stream)?;
        match &mut call.state {
            CallState::Stream(CallStream::Watch(watch)) => {
                Some((watch, call.response.compresses()))
            }
            _ => None,
        }
    }

    /// Puts a watch stream on the list for [`Self::continue_watch_streams`]. Returns whether it is
    /// one.
    pub(super) fn mark_watch_ready(&mut self, stream: StreamId) -> bool {
        let Some(watch) = self.watch(stream) else { return false };
        if !std::mem::replace(&mut watch.is_scheduled, true) {
            self.ready_watch_streams.push(stream);
        }
        true
    }

    fn unsent_events(&self, stream: StreamId) -> Unsent {
        let connection = self.engine.unsent_up_to(Account::Events);
        Unsent { stream: self.engine.unsent(stream), connection }
    }

    /// Encodes the queued responses and then the new ones, and sends them in batches as far as the
    /// outbox allows.
    fn send_events(
        &mut self,
        stream: StreamId,
        new_responses: &[Response],
        reactor: &mut ReactorState,
    ) {
        reactor.frame.clear();
        let mut new_responses = new_responses.iter();
        let mut unsent = self.unsent_events(stream);
        while let Some((watch, compresses)) = self.watch_and_encoding(stream) {
            let queued = watch.outbox.pop(unsent);
            let next_new = || new_responses.find(|response| watch.outbox.offer(response, unsent));
            let Some(response) = queued.as_ref().or_else(next_new) else { break };
            let send = |reactor: &mut _| self.add_to_batch(stream, compresses, reactor);
            if let Err(status) = watch::respond(reactor, response, send) {
                self.flush_batch(stream, reactor);
                return self.finish(stream, status, reactor);
            }
            // The frame is empty after it was sent. Fragments may have been sent before those that
            // it holds.
            if reactor.frame.len() == 0
                || matches!(response.kind, Kind::Events { fragment: true, .. })
            {
                unsent = self.unsent_events(stream);
            }
        }
        self.flush_batch(stream, reactor);
    }

    /// Counts the last response in the reactor's frame, and sends the frame if it holds enough.
    /// A response that is compressed, or has long key-value pairs, ends the batch.
    fn add_to_batch(&mut self, stream: StreamId, compresses: bool, reactor: &mut ReactorState) {
        reactor.observer.on_sent(Rpc::Watch, &reactor.frame, None);
        if compresses
            || reactor
                .frame
                .small()
                .is_none_or(|batch| batch.len() >= knobs::WATCH_FRAME_BYTES_MAX.get())
        {
            self.send_frame(stream, reactor);
            reactor.frame.clear();
        }
    }

    fn flush_batch(&mut self, stream: StreamId, reactor: &mut ReactorState) {
        if reactor.frame.len() > 0 {
            self.send_frame(stream, reactor);
        }
    }
}

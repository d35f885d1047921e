//! Watch streams: sends the events of the watch hub as fast as the client reads them, and acknowledges them to the hub.

use std::borrow::Borrow;

use http2::{Account, StreamId};
use mvcc::watch::Response;

use super::{Http2, UNSENT_MAX};
use crate::core::call_owner::CallOwner as _;
use crate::core_state::CoreState;
use crate::service::{CallState, CallStream, watch};

/// With more unsent bytes than this on all watch streams of a connection, they get no events. The watch hub then gets no
/// acknowledgements and stops sending, too. Other responses do not count, or a large range would stop the events.
const UNSENT_TOTAL_MAX: usize = 4 << 20;

/// Watch responses of a stream are gathered up to this many bytes and sent together. With one more response they
/// usually still fit into one DATA frame.
const GATHERED_MAX: usize = 15 << 10;

impl Http2 {
    /// Sends responses of the watch hub, after those that wait already. What the client has no room for waits, too.
    pub(super) fn send_or_keep_events(
        &mut self,
        stream: StreamId,
        responses: &[Response],
        core: &mut CoreState,
    ) {
        self.mark_watch_ready(stream);
        self.send_waiting_events(stream, core);
        let mut rest = responses.iter();
        if self.watch(stream).is_some_and(|watch| watch.waiting.is_empty()) {
            self.send_events(stream, core, |_| rest.next());
        }
        if let Some(watch) = self.watch(stream) {
            watch.waiting.extend(rest.cloned());
        }
    }

    /// Sends waiting responses on watch streams whose client keeps up, and acknowledges to the watch hub what was sent.
    pub(super) fn continue_watch_streams(&mut self, core: &mut CoreState) {
        if self.has_too_many_events() {
            return;
        }
        for stream in std::mem::take(&mut self.ready_watch_streams) {
            self.send_waiting_events(stream, core);
            let is_full = self.has_too_many_events();
            let unsent = self.engine.unsent(stream);
            let Some(watch) = self.watch(stream) else { continue };
            if is_full {
                self.ready_watch_streams.push(stream);
                continue;
            }
            watch.is_listed = false;
            if unsent <= UNSENT_MAX {
                watch.acknowledge(core);
            }
        }
    }

    fn watch(&mut self, stream: StreamId) -> Option<&mut watch::WatchStream> {
        match &mut self.calls.get_mut(&stream)?.state {
            CallState::Stream(CallStream::Watch(watch)) => Some(watch),
            _ => None,
        }
    }

    /// Puts a watch stream on the list for [`Self::continue_watch_streams`]. Returns whether it is one.
    pub(super) fn mark_watch_ready(&mut self, stream: StreamId) -> bool {
        let Some(watch) = self.watch(stream) else { return false };
        if !std::mem::replace(&mut watch.is_listed, true) {
            self.ready_watch_streams.push(stream);
        }
        true
    }

    fn has_room_for_events(&self, stream: StreamId) -> bool {
        self.engine.unsent(stream) <= UNSENT_MAX && !self.has_too_many_events()
    }

    fn has_too_many_events(&self) -> bool {
        self.engine.unsent_up_to(Account::Events) > UNSENT_TOTAL_MAX
    }

    /// Sends the responses that wait on a watch stream, as far as there is room.
    fn send_waiting_events(&mut self, stream: StreamId, core: &mut CoreState) {
        self.send_events(stream, core, |http2| http2.watch(stream)?.waiting.pop_front());
    }

    /// Encodes responses of the watch hub and sends them in groups, as long as there is room.
    fn send_events<R: Borrow<Response>>(
        &mut self,
        stream: StreamId,
        core: &mut CoreState,
        mut next: impl FnMut(&mut Self) -> Option<R>,
    ) {
        core.frame.clear();
        while (core.frame.len() > 0 || self.has_room_for_events(stream))
            && let Some(response) = next(self)
        {
            let response = response.borrow();
            if let Some(watch) = self.watch(stream) {
                watch.count(response);
            }
            if let Err(status) = watch::respond(core, response, |core| self.gather(stream, core)) {
                self.send_gathered(stream, core);
                return self.finish(stream, status, core);
            }
        }
        self.send_gathered(stream, core);
    }

    /// Counts the last response in the core's frame, and sends the frame if it holds enough. Compressed responses are
    /// sent one by one.
    fn gather(&mut self, stream: StreamId, core: &mut CoreState) {
        let Some(call) = self.calls.get(&stream) else { return };
        core.observer.on_sent(call.info.rpc, &core.frame, None);
        if call.response.compresses() || core.frame.len() >= GATHERED_MAX {
            self.send_frame(stream, core);
            core.frame.clear();
        }
    }

    fn send_gathered(&mut self, stream: StreamId, core: &mut CoreState) {
        if core.frame.len() > 0 {
            self.send_frame(stream, core);
        }
    }
}

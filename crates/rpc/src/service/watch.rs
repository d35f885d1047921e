//! `etcdserverpb.Watch`: passes requests to the watch hub, and encodes its responses.

use std::collections::VecDeque;

use api::error::transport;
use api::etcdserverpb as pb;
use api::frame::{MESSAGE_BYTES_MAX, TooLarge};
use api::mvccpb::event::EventType;
use api::response::{EventRef, WatchResponseRef};
use api::service::Rpc;
use api::wire::Encode as _;
use api::{Error, Status};
use mvcc::watch::{Command, Create, Kind, Outbox, Response};
use mvcc::{Event, EventKind};
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;

use super::{Direction, Next, Result, decode, gate, stream_failed};
use crate::call::CallInfo;
use crate::observe::operation;
use crate::reactor_state::{ReactorState, ReadOp};

/// Fragments stay below this size even if larger requests are allowed, because gRPC's clients
/// receive 4 MiB by default.
const FRAGMENT_BYTES_MAX: usize = 2 << 20;

/// The state of a watch stream.
#[derive(Debug)]
pub(crate) struct WatchStream {
    pub(crate) outbox: Outbox,
    /// Whether the stream is on its owner's list of watch streams that need attention.
    pub(crate) is_scheduled: bool,
    /// A creation for which this member must catch up, and the requests after it. They wait for as
    /// long as that takes, while the stream's watchers go on.
    held: VecDeque<RequestUnion>,
    /// How many of them had arrived when the member began to catch up.
    covered: usize,
    /// Whether a watcher was created on the stream.
    has_watchers: bool,
}

impl WatchStream {
    pub(crate) fn new(hub_stream: u64) -> Self {
        Self {
            outbox: Outbox::new(hub_stream),
            is_scheduled: false,
            held: VecDeque::new(),
            covered: 0,
            has_watchers: false,
        }
    }

    /// Handles a request. All responses come from the hub, so they have the order of the requests.
    pub(crate) fn request(
        &mut self,
        reactor: &mut ReactorState,
        call: &CallInfo,
        request: &[u8],
    ) -> Result<Next> {
        let request: pb::WatchRequest = decode(request)
            .inspect_err(|error| stream_failed(reactor, Rpc::Watch, Direction::Receive, error))?;
        let Some(request) = request.request_union else { return Ok(Next::Wait) };
        if self.is_backlogged() {
            self.held.push_back(request);
        } else if self.must_catch_up(reactor, call, &request)? {
            self.held.push_back(request);
            self.catch_up(reactor, call);
        } else {
            self.pass_to_hub(reactor, call, request);
        }
        Ok(Next::Wait)
    }

    /// Continues with the requests that have waited.
    pub(crate) fn on_caught_up(
        &mut self,
        reactor: &mut ReactorState,
        call: &CallInfo,
    ) -> Result<()> {
        while let Some(request) = self.held.pop_front() {
            if self.covered == 0 && self.must_catch_up(reactor, call, &request)? {
                self.held.push_front(request);
                self.catch_up(reactor, call);
                return Ok(());
            }
            self.covered = self.covered.saturating_sub(1);
            self.pass_to_hub(reactor, call, request);
        }
        self.held.shrink_to_fit();
        Ok(())
    }

    /// Whether requests wait, so that the client must not send more.
    pub(crate) fn is_backlogged(&self) -> bool {
        !self.held.is_empty()
    }

    /// Whether a request needs a linearizable read first. A member that lags behind a revocation
    /// needs none: it has only older events, and ends the watcher when it catches up.
    fn must_catch_up(
        &self,
        reactor: &mut ReactorState,
        call: &CallInfo,
        request: &RequestUnion,
    ) -> Result<bool> {
        if !matches!(request, RequestUnion::CreateRequest(_)) {
            return Ok(false);
        }
        match gate::must_catch_up(reactor, call, &[]) {
            Ok(must_catch_up) => {
                Ok(must_catch_up || reactor.users.is_behind_token(call.credentials))
            }
            // A lagging standby keeps its watchers. Without any, the client tries another member.
            Err(_) if self.has_watchers => Ok(true),
            Err(denial) => Err(denial),
        }
    }

    fn catch_up(&mut self, reactor: &mut ReactorState, call: &CallInfo) {
        self.covered = self.held.len();
        reactor.pending.reads.add(call, ReadOp::Watch(self.outbox.stream()));
    }

    fn pass_to_hub(&mut self, reactor: &mut ReactorState, call: &CallInfo, request: RequestUnion) {
        let stream = self.outbox.stream();
        let command = match request {
            RequestUnion::CreateRequest(create) => match check(reactor, call, &create) {
                Ok(()) => {
                    self.has_watchers = true;
                    reactor.observer.start_request(call, || operation::watch(&create));
                    Command::Create(creation(
                        stream,
                        create,
                        reactor.users.watcher(call.credentials),
                    ))
                }
                Err(error) => Command::Deny { stream, error },
            },
            RequestUnion::CancelRequest(cancel) => {
                Command::Cancel { stream, watch_id: cancel.watch_id }
            }
            RequestUnion::ProgressRequest(_) => Command::Progress { stream },
        };
        reactor.pending.watches.commands.push(command);
    }
}

fn creation(stream: u64, create: pb::WatchCreateRequest, user: auth::Identity) -> Create {
    let has = |filter: FilterType| create.filters.contains(&filter.into());
    Create {
        stream,
        watch_id: create.watch_id,
        no_put: has(FilterType::Noput),
        no_delete: has(FilterType::Nodelete),
        key: create.key,
        range_end: create.range_end,
        start_revision: create.start_revision,
        progress_notify: create.progress_notify,
        prev_kv: create.prev_kv,
        fragment: create.fragment,
        user: Some(user),
    }
}

/// Whether the user may watch these keys. The end of the range is taken as the client has sent it:
/// a single zero byte means all keys from `key` on.
fn check(
    reactor: &mut ReactorState,
    call: &CallInfo,
    create: &pb::WatchCreateRequest,
) -> std::result::Result<(), Error> {
    if create.start_revision < 0 {
        // The hub rejects this request in any case.
        return Ok(());
    }
    let key: &[u8] = if create.key.is_empty() { b"\0" } else { &create.key };
    reactor.users.check_range(call.credentials, key, &create.range_end)
}

/// Encodes the messages of a response one after another into the reactor's frame, and calls `send`
/// after each of them.
pub(crate) fn respond(
    reactor: &mut ReactorState,
    response: &Response,
    mut send: impl FnMut(&mut ReactorState),
) -> Result<()> {
    let mut message = Message {
        header: Some(reactor.header(response.revision)),
        watch_id: response.watch_id,
        ..Message::default()
    };
    let reason;
    match &response.kind {
        Kind::Created => message.created = true,
        Kind::Refused(rejection) => {
            message.created = true;
            message.canceled = true;
            reason = rejection.to_string();
            message.cancel_reason = &reason;
        }
        Kind::Canceled => message.canceled = true,
        Kind::Compacted { compact_revision } => {
            message.canceled = true;
            message.compact_revision = *compact_revision;
        }
        Kind::Denied(error) => {
            message.canceled = true;
            reason = Status::from(*error).to_string();
            message.cancel_reason = &reason;
        }
        Kind::Corrupted => return Err(super::corruption_status()),
        // DIFF(etcd): etcd sends progress however long it has applied nothing. Clients take it for
        // a sign that the member is healthy.
        Kind::Progress if reactor.link.state.is_stalled() => return Ok(()),
        Kind::Progress => {}
        Kind::Events { events, prev_kv, fragment } => {
            let max_fragment_bytes =
                reactor.link.limits.max_receive_bytes().min(FRAGMENT_BYTES_MAX);
            if !*fragment || events.len() < 2 {
                let message =
                    Message { events: event_refs(events, *prev_kv), ..message_head(&message) };
                reactor.frame.add(&message).map_err(|error| too_large(reactor, error))?;
                send(reactor);
                return Ok(());
            }
            for chunk in fragments(&message, events, *prev_kv, max_fragment_bytes) {
                let message = Message {
                    fragment: chunk.end < events.len(),
                    events: event_refs(&events[chunk], *prev_kv),
                    ..message_head(&message)
                };
                reactor.frame.add(&message).map_err(|error| too_large(reactor, error))?;
                send(reactor);
            }
            return Ok(());
        }
    }
    reactor.frame.add(&message).map_err(|error| too_large(reactor, error))?;
    send(reactor);
    Ok(())
}

type Message<'a, Events = std::iter::Empty<EventRef<'a>>> = WatchResponseRef<'a, Events>;

fn message_head<'a, Events: Default>(message: &Message<'a>) -> Message<'a, Events>
where
{
    WatchResponseRef {
        header: message.header,
        watch_id: message.watch_id,
        created: message.created,
        canceled: message.canceled,
        compact_revision: message.compact_revision,
        cancel_reason: message.cancel_reason,
        fragment: message.fragment,
        events: Events::default(),
    }
}

fn event_refs(events: &[Event], prev_kv: bool) -> EventRefs<'_> {
    EventRefs { events: events.iter(), prev_kv }
}

/// Events in the form in which they are encoded.
#[derive(Clone, Debug, Default)]
struct EventRefs<'a> {
    events: std::slice::Iter<'a, Event>,
    prev_kv: bool,
}

impl<'a> Iterator for EventRefs<'a> {
    type Item = EventRef<'a>;

    fn next(&mut self) -> Option<EventRef<'a>> {
        let event = self.events.next()?;
        Some(EventRef {
            event_type: match event.kind {
                EventKind::Put => EventType::Put,
                EventKind::Delete => EventType::Delete,
            },
            kv: &event.kv,
            prev_kv: if self.prev_kv { event.prev_kv.as_ref() } else { None },
        })
    }
}

/// Cuts a response into messages of less than `max_bytes` bytes, as etcd does: a single one if it
/// is small enough, else as many events as fit into each message, but at least one.
fn fragments(
    message: &Message<'_>,
    events: &[Event],
    prev_kv: bool,
    max_bytes: usize,
) -> Vec<std::ops::Range<usize>> {
    // The field `fragment` takes two bytes. All fragments but the last have it, but it is counted
    // for all of them.
    let empty_len = message.encoded_len();
    let empty_fragment_len = empty_len + 2;
    let sizes: Vec<usize> = event_refs(events, prev_kv)
        .map(|event| {
            let len = event.encoded_len();
            1 + varint_len(len) + len
        })
        .collect();
    if empty_len + sizes.iter().sum::<usize>() < max_bytes {
        return std::iter::once(0..events.len()).collect();
    }
    let mut fragments = Vec::new();
    let mut start = 0;
    let mut size = empty_fragment_len;
    for (index, event_size) in sizes.iter().enumerate() {
        if index > start && size + event_size >= max_bytes {
            fragments.push(start..index);
            start = index;
            size = empty_fragment_len;
        }
        size += event_size;
    }
    fragments.push(start..events.len());
    fragments
}

fn varint_len(value: usize) -> usize {
    let bits = usize::BITS - (value | 1).leading_zeros();
    usize::try_from(bits.div_ceil(7)).unwrap_or(1)
}

fn too_large(reactor: &ReactorState, error: TooLarge) -> Status {
    let max = MESSAGE_BYTES_MAX as u64;
    let status = transport::streaming_message_larger_than_max(error.len as u64, max);
    stream_failed(reactor, Rpc::Watch, Direction::Send, &status);
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn events(sizes: &[usize]) -> Vec<Event> {
        sizes
            .iter()
            .map(|size| Event {
                kind: EventKind::Put,
                kv: Bytes::from(vec![0; *size]),
                prev_kv: None,
            })
            .collect()
    }

    fn cut(sizes: &[usize], max: usize) -> String {
        let fragments = fragments(&Message::default(), &events(sizes), false, max);
        fragments.iter().map(|chunk| format!("{}..{} ", chunk.start, chunk.end)).collect()
    }

    #[test]
    fn responses_are_cut_where_the_next_event_would_reach_the_limit() {
        // An event of n bytes takes n + 4 in a message of less than 128; the flag takes 2.
        assert_eq!(cut(&[10, 10, 10], 43), "0..3 ");
        assert_eq!(cut(&[10, 10, 10], 42), "0..2 2..3 ");
        assert_eq!(cut(&[10, 10, 10], 31), "0..2 2..3 ");
        assert_eq!(cut(&[10, 10, 10], 30), "0..1 1..2 2..3 ");
        assert_eq!(cut(&[10, 10, 10], 1), "0..1 1..2 2..3 ");
        assert_eq!(cut(&[100], 1), "0..1 ");
        assert_eq!(cut(&[50, 1, 1, 50], 60), "0..1 1..3 3..4 ");
        assert_eq!(cut(&[50, 1, 1, 50], 62), "0..2 2..4 ");
    }

    #[test]
    fn varints_are_counted() {
        let counted = [0, 1, 127, 128, 16383, 16384, usize::MAX].map(varint_len);
        assert_eq!(counted, [1, 1, 1, 2, 2, 3, 10]);
    }
}

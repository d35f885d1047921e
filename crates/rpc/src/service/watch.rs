//! `etcdserverpb.Watch`: passes requests to the watch hub, and encodes its responses.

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

use super::{Direction, Next, Result, decode, standby, stream_failed, submit};
use crate::call::CallInfo;
use crate::observe::operation;
use crate::reactor_state::{ReactorState, ReadOp};

/// Fragments stay below this size even if larger requests are allowed, because gRPC's clients
/// receive 4 MiB by default.
const FRAGMENT_BYTES_MAX: usize = 2 << 20;
/// The watch ID in the response to a rejected create request: etcd's `InvalidWatchID`.
const INVALID_WATCH_ID: i64 = -1;

/// The state of a watch stream.
#[derive(Debug)]
pub(crate) struct WatchStream {
    pub(crate) outbox: Outbox,
    /// Whether the stream is on its owner's list of watch streams that need attention.
    pub(crate) is_scheduled: bool,
}

impl WatchStream {
    pub(crate) fn new(hub_stream: u64) -> Self {
        Self { outbox: Outbox::new(hub_stream), is_scheduled: false }
    }
}

/// Handles a request on a watch stream. `stream` is the stream's ID at the hub.
pub(crate) fn request(
    reactor: &mut ReactorState,
    call: &CallInfo,
    stream: u64,
    request: &[u8],
) -> Result<Next> {
    // A lagging standby keeps its existing watchers, so only new ones are checked against the gate.
    let must_catch_up =
        reactor.has_gate() && is_create(request) && standby::must_catch_up(reactor, call, request)?;
    // A watcher outlives its token, so a new password must not be overlooked at its creation.
    let may_be_revoked = reactor.users.presents_token(call.credentials) && is_create(request);
    if must_catch_up || may_be_revoked || reactor.users.is_behind_token(call.credentials) {
        return submit::read_request(reactor, call, request, |range| {
            ReadOp::WatchRetry(stream, range)
        });
    }
    handle_request(reactor, call, stream, request)
}

fn is_create(request: &[u8]) -> bool {
    let request = decode::<pb::WatchRequest>(request);
    request
        .is_ok_and(|decoded| matches!(decoded.request_union, Some(RequestUnion::CreateRequest(_))))
}

/// Handles a request after this member has caught up, if that was necessary.
pub(crate) fn handle_request(
    reactor: &mut ReactorState,
    call: &CallInfo,
    stream: u64,
    request: &[u8],
) -> Result<Next> {
    let request: pb::WatchRequest = decode(request)
        .inspect_err(|error| stream_failed(reactor, Rpc::Watch, Direction::Receive, error))?;
    match request.request_union {
        Some(RequestUnion::CreateRequest(create)) => {
            if let Err(error) = check(reactor, call, &create) {
                return reject_create(reactor, error);
            }
            reactor.observer.start_request(call, || operation::watch(&create));
            let user = Some(reactor.users.watcher_name(call.credentials));
            let has = |filter: FilterType| create.filters.contains(&filter.into());
            reactor.pending.watches.commands.push(Command::Create(Create {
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
                user,
            }));
        }
        Some(RequestUnion::CancelRequest(cancel)) => {
            reactor
                .pending
                .watches
                .commands
                .push(Command::Cancel { stream, watch_id: cancel.watch_id });
        }
        Some(RequestUnion::ProgressRequest(_)) => {
            reactor.pending.watches.commands.push(Command::Progress { stream })
        }
        None => {}
    }
    Ok(Next::Wait)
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

/// Rejects a watch create request, with the reason. The stream stays open.
fn reject_create(reactor: &mut ReactorState, error: Error) -> Result<Next> {
    let reason = Status::from(error).to_string();
    let message: Message<'_> = Message {
        header: Some(reactor.header(reactor.link.reader.current_revision())),
        watch_id: INVALID_WATCH_ID,
        created: true,
        canceled: true,
        cancel_reason: &reason,
        ..Message::default()
    };
    reactor.frame.clear();
    reactor.frame.add(&message).map_err(|error| too_large(reactor, error))?;
    Ok(Next::Respond)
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

use std::fmt::Write as _;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use api::mvccpb::{Event, KeyValue};

use super::super::Command;
use super::super::queue::Queue;
use super::Watches;
use crate::error::Error;

/// A simulated stream. Records as text what the client sends and delivers.
#[derive(Default)]
struct SimulatedStream {
    watches: Watches,
    queues: Vec<Arc<Queue>>,
    log: String,
    /// The requests to create a watcher that [`SimulatedStream::serve`] has not handled.
    in_flight: Vec<WatchCreateRequest>,
}

/// How a server treats an ID in a request.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ChosenId {
    Accepted,
    Ignored,
    Rejected,
    /// The test fails.
    Unexpected,
}

impl SimulatedStream {
    /// Responds to all requests, those of each round trip in reverse order. The key `denied` is
    /// rejected. Other watchers get an event at their start revision. Returns the number of round
    /// trips.
    fn serve(&mut self, first_id: i64, chosen: ChosenId) -> usize {
        let mut server_ids = first_id..;
        let mut round_trips = 0;
        while !self.in_flight.is_empty() {
            round_trips += 1;
            assert!(round_trips < 10_000, "the client does not stop sending requests");
            for request in std::mem::take(&mut self.in_flight).into_iter().rev() {
                let treatment = if request.watch_id == 0 { ChosenId::Ignored } else { chosen };
                assert_ne!(treatment, ChosenId::Unexpected);
                if treatment == ChosenId::Rejected || request.key == "denied" {
                    self.response(WatchResponse {
                        created: true,
                        canceled: true,
                        ..response(-1, 1)
                    });
                    continue;
                }
                let id = match treatment {
                    ChosenId::Accepted => request.watch_id,
                    _ => server_ids.next().expect("an id"),
                };
                self.created(id, 1);
                self.events(id, false, &[request.start_revision]);
            }
        }
        round_trips
    }

    fn watch(&mut self, key: &'static str, start_revision: i64) {
        let queue = Arc::new(Queue::new(self.queues.len() as u64, false, Arc::default()));
        let request =
            WatchCreateRequest { key: key.into(), start_revision, ..WatchCreateRequest::default() };
        self.queues.push(Arc::clone(&queue));
        self.command(Command::Create(queue, request));
    }

    fn command(&mut self, command: Command) {
        self.watches.handle_command(command);
        self.requests();
    }

    fn requests(&mut self) {
        while let Some(request) = self.watches.next_request() {
            let text = match request.request_union.expect("a request") {
                RequestUnion::CreateRequest(create) => {
                    let key = String::from_utf8_lossy(&create.key).into_owned();
                    self.in_flight.push(create.clone());
                    format!("create {key} from {}", create.start_revision)
                }
                RequestUnion::CancelRequest(cancel) => format!("cancel {}", cancel.watch_id),
                RequestUnion::ProgressRequest(_) => "progress".to_owned(),
            };
            writeln!(self.log, "{text}").expect("a string");
        }
    }

    fn response(&mut self, response: WatchResponse) {
        let should_refresh_token = |error: &Error| error.is(api::Error::InvalidAuthToken);
        if let Err(error) = self.watches.handle_response(response, should_refresh_token) {
            writeln!(self.log, "again: {error}").expect("a string");
        }
        self.requests();
        self.deliveries();
    }

    fn created(&mut self, watch_id: i64, revision: i64) {
        self.response(WatchResponse { created: true, ..response(watch_id, revision) });
    }

    fn events(&mut self, watch_id: i64, fragment: bool, revisions: &[i64]) {
        let event = |&mod_revision: &i64| Event {
            kv: Some(KeyValue { mod_revision, ..KeyValue::default() }),
            ..Event::default()
        };
        let events = revisions.iter().map(event).collect();
        let revision = revisions.last().copied().unwrap_or(0);
        self.response(WatchResponse { events, fragment, ..response(watch_id, revision) });
    }

    fn broken(&mut self) {
        self.watches.on_stream_end();
        writeln!(self.log, "--").expect("a string");
        self.requests();
    }

    /// Records what the owners of the watchers receive.
    fn deliveries(&mut self) {
        let context = Context::from_waker(Waker::noop());
        for (number, queue) in self.queues.iter().enumerate() {
            while let Poll::Ready(Some(popped)) = queue.poll_pop(&context) {
                let text = match popped.response {
                    Ok(response) if response.events.is_empty() => {
                        format!("progress {}", response.header.revision)
                    }
                    Ok(response) => {
                        let revisions =
                            response.events.iter().filter_map(|event| event.kv.as_ref());
                        format!("{:?}", revisions.map(|kv| kv.mod_revision).collect::<Vec<_>>())
                    }
                    Err(error) => error.to_string(),
                };
                writeln!(self.log, "  {number}: {text}").expect("a string");
            }
        }
    }

    #[track_caller]
    fn expect(&mut self, expected: &str) {
        let lines = |text: &str| text.lines().map(str::trim_end).collect::<Vec<_>>().join("\n");
        assert_eq!(lines(&std::mem::take(&mut self.log)), expected);
    }
}

fn response(watch_id: i64, revision: i64) -> WatchResponse {
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    WatchResponse { header, watch_id, ..WatchResponse::default() }
}

#[test]
fn watchers_are_created_in_order_and_resume_after_their_last_event() {
    let mut simulated = SimulatedStream::default();
    simulated.watch("a", 0);
    simulated.watch("b", 0);
    simulated.watch("c", 100);
    simulated.expect("create a from 0");
    simulated.created(7, 10);
    simulated.created(8, 11);
    simulated.created(9, 11);
    simulated.expect("create b from 0\ncreate c from 100");
    simulated.events(7, false, &[12, 12, 14]);
    simulated.response(response(8, 20));
    simulated.response(response(9, 20));
    simulated.expect("  0: [12, 12, 14]\n  1: progress 20\n  2: progress 20");
    // The first watcher has received events up to 14. The second has missed nothing up to 20.
    simulated.broken();
    simulated.created(1, 30);
    simulated.created(2, 30);
    simulated.created(3, 30);
    simulated.expect("--\ncreate a from 15\ncreate b from 21\ncreate c from 100");
    // Events that were already delivered are not delivered again.
    simulated.events(1, false, &[14, 15]);
    simulated.events(3, false, &[99]);
    simulated.expect("  0: [15]");
    // The first watcher continues after its last event.
    simulated.broken();
    simulated.expect("--\ncreate a from 16");
}

/// etcd registers a watcher first, and then reads the revision for its response. The writes in
/// between precede that response, and so the return of `watch`.
#[test]
fn a_watch_of_new_events_begins_after_the_revision_of_its_creation() {
    for is_broken in [false, true] {
        let mut simulated = SimulatedStream::default();
        simulated.watch("a", 0);
        simulated.created(0, 10);
        simulated.expect("create a from 0");
        if is_broken {
            simulated.broken();
            simulated.created(0, 12);
            simulated.expect("--\ncreate a from 11");
        } else {
            simulated.events(0, false, &[9, 10]);
        }
        simulated.events(0, false, &[11, 12]);
        simulated.expect("  0: [11, 12]");
    }
}

#[test]
fn fragments_are_delivered_only_when_complete() {
    let mut simulated = SimulatedStream::default();
    simulated.watch("a", 1);
    simulated.created(0, 10);
    simulated.events(0, true, &[3, 4]);
    simulated.events(0, true, &[4]);
    simulated.broken();
    simulated.created(0, 10);
    simulated.events(0, true, &[3, 4]);
    simulated.events(0, false, &[4, 5]);
    simulated.broken();
    simulated
        .expect("create a from 1\n--\ncreate a from 1\n  0: [3, 4, 4, 5]\n--\ncreate a from 6");
}

#[test]
fn stream_progress_reaches_established_watchers() {
    let mut simulated = SimulatedStream::default();
    simulated.command(Command::Progress);
    simulated.watch("a", 0);
    simulated.watch("b", 0);
    simulated.created(0, 10);
    simulated.command(Command::Progress);
    simulated.response(response(-1, 15));
    simulated.created(1, 16);
    simulated.broken();
    simulated.created(0, 20);
    simulated.expect(
        "create a from 0\ncreate b from 0\nprogress\n  0: progress 15\n--\ncreate a from 16\n\
         create b from 17",
    );
}

#[test]
fn dropped_watchers_are_cancelled() {
    let mut simulated = SimulatedStream::default();
    simulated.watch("a", 0);
    simulated.watch("b", 0);
    simulated.watch("c", 0);
    // The first watcher is being created, the second exists by the time it is cancelled, and the
    // third was not requested yet.
    simulated.command(Command::Cancel(2));
    simulated.command(Command::Cancel(0));
    simulated.created(5, 10);
    simulated.created(6, 10);
    simulated.command(Command::Cancel(1));
    simulated.expect("create a from 0\ncancel 5\ncreate b from 0\ncancel 6");
    assert!(simulated.watches.is_empty());
    simulated.events(6, false, &[11]);
    simulated.expect("cancel 6");
    let canceled = WatchResponse { canceled: true, ..response(6, 11) };
    simulated.response(canceled);
    simulated.broken();
    simulated.expect("--");
}

#[test]
fn the_server_says_why_it_ends_a_watcher() {
    let mut simulated = SimulatedStream::default();
    let reasons = [
        ("", 5),
        ("rpc error: code = PermissionDenied desc = etcdserver: permission denied", 0),
        ("etcdserver: permission denied", 0),
        ("mvcc: watcher range is empty", 0),
    ];
    for (number, (cancel_reason, compact_revision)) in reasons.into_iter().enumerate() {
        simulated.watch("a", 1);
        let watch_id = number as i64;
        let cancel_reason = cancel_reason.to_owned();
        if number == 0 {
            simulated.created(watch_id, 10);
        }
        let end = WatchResponse {
            // Watchers that were never created have no ID.
            watch_id: if number == 0 { watch_id } else { -1 },
            created: number != 0,
            canceled: true,
            compact_revision,
            cancel_reason,
            ..response(watch_id, 10)
        };
        simulated.response(end);
    }
    simulated.expect(
        "create a from 1\n  0: etcdserver: mvcc: required revision has been compacted\n\
         create a from 1\n  1: etcdserver: permission denied\n\
         create a from 1\n  2: etcdserver: permission denied\n\
         create a from 1\n  3: etcdserver: watch canceled: mvcc: watcher range is empty",
    );
    assert!(simulated.watches.is_empty());
    simulated.watch("a", 1);
    let old = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token".to_owned();
    let end = WatchResponse { created: true, canceled: true, ..response(-1, 10) };
    simulated.response(WatchResponse { cancel_reason: old, ..end });
    simulated.broken();
    simulated.expect("create a from 1\nagain: etcdserver: invalid auth token\n--\ncreate a from 1");
}

#[test]
fn a_slow_watcher_is_suspended_and_resumed() {
    let mut simulated = SimulatedStream::default();
    simulated.watch("a", 1);
    simulated.created(0, 10);
    // Each response has 130 MiB.
    let value = bytes::Bytes::from(vec![0; 65 << 20]);
    let large = |mod_revision| WatchResponse {
        events: vec![Event {
            kv: Some(KeyValue { mod_revision, value: value.clone(), ..KeyValue::default() }),
            prev_kv: Some(KeyValue { value: value.clone(), ..KeyValue::default() }),
            ..Event::default()
        }],
        ..response(0, mod_revision)
    };
    let never_refresh = |_: &Error| false;
    simulated.watches.handle_response(large(2), never_refresh).expect("taken");
    simulated.requests();
    simulated.expect("create a from 1");
    simulated.watches.handle_response(large(3), never_refresh).expect("taken");
    simulated.requests();
    simulated.expect("cancel 0");
    // A new stream does not bring a paused watcher back.
    simulated.broken();
    simulated.expect("--");
    simulated.deliveries();
    simulated.expect("  0: [2]\n  0: [3]");
    simulated.command(Command::Resume(0));
    simulated.expect("create a from 4");
    // If `Resume` comes twice, because a stream broke at the same time, the watcher is created only
    // once.
    simulated.command(Command::Resume(0));
    simulated.created(1, 10);
    simulated.expect("");
}

#[test]
fn each_watcher_gets_its_own_events_from_every_kind_of_server() {
    let mut simulated = SimulatedStream::default();
    for number in 0..100 {
        simulated.watch("a", number + 1);
    }
    // Each stream may lead to another kind of server.
    let servers = [
        ("etcd", 0, ChosenId::Accepted, 3),
        ("kine", 1, ChosenId::Unexpected, 100),
        ("etcd's proxy", 0, ChosenId::Ignored, 100),
        ("one that counts like etcd and refuses like kine", 0, ChosenId::Rejected, 101),
        ("etcd again", 0, ChosenId::Accepted, 3),
    ];
    for (stream, (name, first_id, chosen, round_trips)) in servers.into_iter().enumerate() {
        assert_eq!(simulated.serve(first_id, chosen), round_trips, "{name}");
        let log = std::mem::take(&mut simulated.log);
        for number in 0..100 {
            let event = format!("  {number}: [{}]", number + 1 + stream);
            assert!(log.contains(&event), "{name}: {log}");
        }
        simulated.broken();
    }
}

#[test]
fn the_server_chooses_all_ids_unless_watchers_queue_up() {
    let mut simulated = SimulatedStream::default();
    for id in 0..5 {
        simulated.watch("a", 1);
        assert_eq!(simulated.serve(id, ChosenId::Unexpected), 1);
    }
}

#[test]
fn a_denied_watcher_does_not_cost_the_others_a_round_trip_each() {
    let mut simulated = SimulatedStream::default();
    for number in 0..100 {
        simulated.watch(if number == 1 { "denied" } else { "a" }, 1);
    }
    assert_eq!(simulated.serve(0, ChosenId::Accepted), 5);
    assert_eq!(simulated.log.matches(": [1]").count(), 99);
    assert!(simulated.log.contains("  1: etcdserver: watch canceled"), "{}", simulated.log);
}

#[test]
fn a_watcher_that_was_created_without_a_revision_does_not_replay_the_history() {
    let mut simulated = SimulatedStream::default();
    simulated.watch("a", 0);
    simulated.created(1, 0);
    simulated.broken();
    simulated.expect("create a from 0\n--\ncreate a from 0");
}

#[test]
fn a_rejection_ends_the_right_watcher_even_if_it_overtakes_other_responses() {
    let mut simulated = SimulatedStream::default();
    for key in ["a", "a", "b", "c", "d"] {
        simulated.watch(key, 1);
    }
    simulated.created(0, 10);
    simulated.expect("create a from 1\ncreate a from 1");
    simulated.created(2, 10);
    simulated.expect("create b from 1\ncreate c from 1\ncreate d from 1");
    let cancel_reason = "etcdserver: permission denied".to_owned();
    let rejection = WatchResponse { created: true, canceled: true, ..response(-1, 10) };
    simulated.response(WatchResponse { cancel_reason, ..rejection });
    simulated.watch("e", 1);
    simulated.created(3, 10);
    simulated.expect("");
    simulated.created(5, 10);
    simulated.events(5, false, &[11]);
    simulated.expect("create e from 1\n  3: etcdserver: permission denied\n  4: [11]");
}

/// A stream with one watcher, on which progress is requested before a watcher of the past.
fn progress_before_second_watcher() -> SimulatedStream {
    let mut simulated = SimulatedStream::default();
    simulated.watch("a", 0);
    simulated.created(0, 10);
    simulated.command(Command::Progress);
    simulated.watch("b", 1);
    simulated.created(1, 10);
    simulated.expect("create a from 0\nprogress\ncreate b from 1");
    simulated
}

#[test]
fn progress_that_was_requested_before_a_watcher_does_not_cover_it() {
    let mut simulated = progress_before_second_watcher();
    simulated.response(response(-1, 10));
    simulated.events(1, false, &[2, 3]);
    simulated.expect("  0: progress 10\n  1: [2, 3]");
    simulated.command(Command::Progress);
    simulated.response(response(-1, 10));
    simulated.expect("progress\n  0: progress 10\n  1: progress 10");

    let mut simulated = progress_before_second_watcher();
    simulated.response(response(-1, 10));
    simulated.broken();
    simulated.created(0, 10);
    simulated.expect("  0: progress 10\n--\ncreate a from 11\ncreate b from 1");
}

#[test]
fn progress_reaches_a_watcher_although_the_server_has_ignored_an_earlier_request() {
    // The response could be that to the first request, so the client asks again.
    let mut simulated = progress_before_second_watcher();
    simulated.command(Command::Progress);
    simulated.response(response(-1, 10));
    simulated.expect("progress\nprogress\n  0: progress 10");
    simulated.response(response(-1, 10));
    simulated.expect("  0: progress 10\n  1: progress 10");

    // A response to the first request would have come before these events.
    let mut simulated = progress_before_second_watcher();
    simulated.events(1, false, &[2]);
    simulated.command(Command::Progress);
    simulated.response(response(-1, 10));
    simulated.expect("  1: [2]\nprogress\n  0: progress 10\n  1: progress 10");

    // It would not have a later revision than the watcher's creation.
    let mut simulated = progress_before_second_watcher();
    simulated.command(Command::Progress);
    simulated.response(response(-1, 11));
    simulated.expect("progress\n  0: progress 11\n  1: progress 11");
}

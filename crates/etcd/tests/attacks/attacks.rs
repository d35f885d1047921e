//! Attacks on the client port of a real server. Their cost is read from /proc, and a well-behaved
//! client must get responses while they go on. Nothing here depends on how fast anything is.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use pb::watch_request::RequestUnion;
use testkit::etcd::{Client, Server};
use testkit::process::{Signal, signal_id};
use testkit::{Scratch, eventually, kv};

use crate::frames::{
    ACK, Attacker, CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, INITIAL_WINDOW_SIZE,
    PADDED, PING, PREFACE, PRIORITY, Received, SETTINGS, block, call, frame, head, message, reset,
    settings, window_update,
};
use crate::measure::{
    SetOnDrop, cpu_budget, idle_usage, launch, run_well_behaved_client, usage, wait_until_released,
};
use crate::processors::Processor;

/// The number of RPCs that the well-behaved client sends during each attack.
const WELL_BEHAVED_CALLS: usize = 6;
/// The number of connections that attack at the same time.
const ATTACKERS: usize = 2;
/// The CPU time that the server may need for well-behaved RPCs, new connections and the HTTP
/// endpoints.
pub(crate) const CPU_BASE: Duration = Duration::from_secs(2);
/// The CPU time for each frame of an attacker, in a debug build.
const CPU_PER_FRAME: Duration = Duration::from_micros(60);
/// The CPU time for an RPC that scans a whole database of 4 MiB.
const CPU_PER_PASS: Duration = Duration::from_millis(20);
const CPU_PER_BYTE: Duration = Duration::from_nanos(500);
const LARGE_BYTES: usize = 256 << 10;
/// The memory that an attack may cost, unless its row says more.
const MEMORY_MIB: u64 = 32;

/// How the server ends an attacker's connection.
#[derive(Clone, Copy)]
enum ConnectionEnd {
    /// It sends a GOAWAY with this code, and this in its debug data.
    GoAway(u32, &'static str),
    /// It keeps the connection open. It may reset streams, but only with these codes.
    StaysOpen(&'static [u32]),
}

struct Attack {
    name: &'static str,
    memory_mib: u64,
    /// The CPU time that one frame may cost.
    frame_cpu: Duration,
    end: ConnectionEnd,
    /// What each attacking connection does.
    run: fn(&str) -> Attacker,
}

/// An attack that does not end the connection.
fn row(name: &'static str, memory_mib: u64, run: fn(&str) -> Attacker) -> Attack {
    Attack { name, memory_mib, frame_cpu: CPU_PER_FRAME, end: ConnectionEnd::StaysOpen(&[]), run }
}

const PROTOCOL_ERROR: u32 = 1;
const FLOW_CONTROL_ERROR: u32 = 3;
const STREAM_CLOSED: u32 = 5;
const FRAME_SIZE_ERROR: u32 = 6;
const ENHANCE_YOUR_CALM: u32 = 11;

const RESETS: ConnectionEnd = ConnectionEnd::GoAway(ENHANCE_YOUR_CALM, "too many resets");
const IDLE: ConnectionEnd =
    ConnectionEnd::GoAway(ENHANCE_YOUR_CALM, "too many frames that make no progress");

/// Runs an attack until the well-behaved client has completed its RPCs and each attacker has
/// finished at least one pass.
fn run_attack(server: &Server, attack: &Attack) {
    let name = attack.name;
    let address = &*server.address;
    let before = idle_usage(server.pid());
    let started_at = Instant::now();
    let calls_done = AtomicUsize::new(0);
    let has_ended = AtomicBool::new(false);
    let frames = AtomicUsize::new(0);
    let bytes = AtomicUsize::new(0);
    let mut peak_mib = before.memory_mib;
    thread::scope(|scope| {
        let _end = SetOnDrop(&has_ended);
        let well_behaved =
            scope.spawn(|| run_well_behaved_client(address, &calls_done, &has_ended));
        let attackers: Vec<_> = (0..ATTACKERS)
            .map(|_| {
                scope.spawn(|| {
                    loop {
                        let attacker = (attack.run)(address);
                        frames.fetch_add(attacker.frames as usize, Ordering::Relaxed);
                        bytes.fetch_add(attacker.bytes as usize, Ordering::Relaxed);
                        check_outcome(attack, &attacker.close());
                        if calls_done.load(Ordering::Relaxed) >= WELL_BEHAVED_CALLS
                            || has_ended.load(Ordering::Relaxed)
                        {
                            return;
                        }
                    }
                })
            })
            .collect();
        eventually(&format!("the attackers and the honest client of {name:?}"), || {
            peak_mib = peak_mib.max(usage(server.pid()).memory_mib);
            let is_done = calls_done.load(Ordering::Relaxed) >= WELL_BEHAVED_CALLS;
            well_behaved.is_finished()
                || (is_done && attackers.iter().all(|thread| thread.is_finished()))
        });
    });
    wait_until_released(server, &before, name);
    let frames = frames.into_inner() as u32;
    let bytes = bytes.into_inner() as u32;
    let cpu = usage(server.pid()).cpu.saturating_sub(before.cpu);
    let grown_mib = peak_mib - before.memory_mib;
    let took = started_at.elapsed();
    eprintln!("{name}: {frames} frames, {bytes} bytes, {cpu:?} of {took:.1?}, +{grown_mib} MiB");
    assert!(grown_mib <= attack.memory_mib, "{name}: {grown_mib} MiB");
    let allowed = cpu_budget(CPU_BASE + attack.frame_cpu * frames + CPU_PER_BYTE * bytes);
    assert!(cpu <= allowed, "{name}: {cpu:?} for {frames} frames and {bytes} bytes");
}

fn check_outcome(attack: &Attack, received: &Received) {
    let name = attack.name;
    match (attack.end, &received.go_away) {
        (ConnectionEnd::GoAway(code, text), Some((actual_code, reason))) => {
            assert!(
                *actual_code == code && reason.contains(text),
                "{name}: {actual_code} {reason}"
            );
        }
        (ConnectionEnd::StaysOpen(codes), None) => {
            assert!(
                received.resets.iter().all(|code| codes.contains(code)),
                "{name}: {received:?}"
            );
        }
        _ => panic!("{name}: {received:?}"),
    }
}

pub(crate) fn range(key: &[u8]) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_vec().into(), serializable: true, ..Default::default() }
}

/// A complete RPC that gets an immediate response.
fn complete_call(stream: u32) -> Vec<u8> {
    [call(stream, "KV/Range"), message(stream, &range(b"a"), END_STREAM)].concat()
}

/// An RPC whose response has [`LARGE_BYTES`].
fn request_large(stream: u32) -> Vec<u8> {
    [call(stream, "KV/Range"), message(stream, &range(b"large"), END_STREAM)].concat()
}

/// Starts a server that has values of 1 MiB whose keys begin with `large`. It is restarted after
/// the puts: the commit that follows them needs tens of MiB, which would count as the cost of
/// whatever a test does next.
pub(crate) fn start_with_large_values(scratch: &Scratch, rows: u64) -> Server {
    let launch = launch(scratch);
    let server = launch.start();
    let client = server.client();
    for row in 0..rows {
        client.put(format!("large {row:02}").as_bytes(), &vec![b'x'; 1 << 20]).expect("a put");
    }
    drop(client);
    server.terminate();
    launch.start()
}

fn run_attacks(name: &str, attacks: &[Attack]) {
    let _processor = Processor::reserve();
    let scratch = Scratch::new(name);
    let server = launch(&scratch).start();
    server.client().put(b"large", &vec![b'x'; LARGE_BYTES]).expect("a put");
    for attack in attacks {
        run_attack(&server, attack);
    }
    server.terminate();
}

/// Makes an attack that floods a connection on which stream 1 is open.
macro_rules! flood {
    ($name:literal, $end:expr, $bytes:expr) => {
        flood!($name, 40_000, $end, $bytes)
    };
    ($name:literal, $times:expr, $end:expr, $bytes:expr) => {
        Attack {
            name: $name,
            memory_mib: MEMORY_MIB,
            frame_cpu: CPU_PER_FRAME,
            end: $end,
            run: |address| {
                let mut attacker = Attacker::with_preface(address, &[]);
                // All frames must arrive, however long a busy machine takes.
                if matches!($end, ConnectionEnd::GoAway(..)) {
                    attacker.extend_timeout();
                }
                attacker.send(&call(1, "KV/Range"));
                attacker.flood($times, $bytes);
                attacker
            },
        }
    };
}

#[test]
fn streams_that_come_and_go() {
    run_attacks(
        "resets",
        &[
            flood!("rapid reset", RESETS, |iteration| {
                let stream = 2 * iteration + 3;
                [call(stream, "KV/Range"), reset(stream)].concat()
            }),
            flood!("rapid reset of watches", RESETS, |iteration| {
                let stream = 2 * iteration + 3;
                [call(stream, "Watch/Watch"), reset(stream)].concat()
            }),
            flood!(
                "resets that the server is made to send: window of nothing",
                RESETS,
                |iteration| {
                    let stream = 2 * iteration + 3;
                    [call(stream, "KV/Range"), window_update(stream, 0)].concat()
                }
            ),
            flood!(
                "resets that the server is made to send: window too large",
                RESETS,
                |iteration| {
                    let stream = 2 * iteration + 3;
                    [call(stream, "KV/Range"), window_update(stream, 0x7fff_ffff)].concat()
                }
            ),
            flood!("resets that the server is made to send: a head twice", RESETS, |iteration| {
                let stream = 2 * iteration + 3;
                [call(stream, "KV/Range"), call(stream, "KV/Range")].concat()
            }),
            flood!("heads with nothing in them", RESETS, |iteration| {
                frame(HEADERS, END_HEADERS, 2 * iteration + 3, &[])
            }),
            flood!("data on closed streams", RESETS, |iteration| {
                [complete_call(2 * iteration + 3), frame(DATA, 0, 2 * iteration + 3, b"late")]
                    .concat()
            }),
            flood!("trailers before data", 4000, ConnectionEnd::StaysOpen(&[]), |iteration| {
                let stream = 2 * iteration + 3;
                let trailers = frame(HEADERS, END_HEADERS | END_STREAM, stream, &[]);
                [call(stream, "KV/Range"), trailers].concat()
            }),
            flood!(
                "data behind trailers",
                4000,
                ConnectionEnd::StaysOpen(&[STREAM_CLOSED]),
                |iteration| {
                    let stream = 2 * iteration + 3;
                    let trailers = frame(HEADERS, END_HEADERS | END_STREAM, stream, &[]);
                    let late = message(stream, &range(b"a"), END_STREAM);
                    [call(stream, "KV/Range"), trailers, late].concat()
                }
            ),
        ],
    );
}

#[test]
fn floods_of_frames_that_make_no_progress() {
    run_attacks(
        "floods",
        &[
            flood!("PING", ConnectionEnd::GoAway(ENHANCE_YOUR_CALM, "too_many_pings"), |_| {
                frame(PING, 0, 0, b"12345678")
            }),
            flood!("answers to no PING", IDLE, |_| frame(PING, ACK, 0, b"12345678")),
            flood!("SETTINGS", IDLE, |_| settings(&[])),
            flood!("SETTINGS that move the windows of all streams", IDLE, |iteration| {
                settings(&[(INITIAL_WINDOW_SIZE, iteration % 2 * 1000)])
            }),
            flood!("answers to no SETTINGS", IDLE, |_| frame(SETTINGS, ACK, 0, &[])),
            flood!("PRIORITY of streams that depend on each other", IDLE, |iteration| {
                let stream = iteration % 3 * 2 + 1;
                let parent = (iteration + 1) % 3 * 2 + 1;
                frame(PRIORITY, 0, stream, &[&parent.to_be_bytes()[..], &[255]].concat())
            }),
            flood!("PRIORITY of a stream that depends on itself", IDLE, |_| {
                frame(PRIORITY, 0, 1, &[0, 0, 0, 1, 255])
            }),
            flood!("WINDOW_UPDATE", IDLE, |_| window_update(1, 1)),
            flood!("WINDOW_UPDATE of the connection", IDLE, |_| window_update(0, 1)),
            flood!("DATA without data", IDLE, |_| frame(DATA, 0, 1, &[])),
            flood!("DATA of padding", IDLE, |_| frame(DATA, PADDED, 1, &[255; 256])),
            flood!("frames of no known kind", IDLE, |_| frame(0xbe, 0, 0, &[0; 8])),
            flood!("resets of a stream that is closed", IDLE, |iteration| {
                if iteration == 0 { [call(3, "KV/Range"), reset(3)].concat() } else { reset(3) }
            }),
        ],
    );
}

#[test]
fn oversized_request_headers() {
    run_attacks(
        "heads",
        &[
            // As with grpc-go, a header list may have 16 MiB, encoded in at most twice as many
            // bytes.
            Attack {
                memory_mib: 100,
                ..flood!(
                    "CONTINUATION without end",
                    ConnectionEnd::GoAway(ENHANCE_YOUR_CALM, "header block too long"),
                    |iteration| {
                        let kind = if iteration == 0 { HEADERS } else { CONTINUATION };
                        frame(kind, 0, 3, &block(&[("name", &[b'x'; 16_000])]))
                    }
                )
            },
            flood!("CONTINUATION of little", IDLE, |iteration| {
                frame(
                    if iteration == 0 { HEADERS } else { CONTINUATION },
                    0,
                    3,
                    &block(&[("a", b"b")]),
                )
            }),
            flood!("CONTINUATION of nothing", IDLE, |iteration| {
                frame(if iteration == 0 { HEADERS } else { CONTINUATION }, 0, 3, &[])
            }),
            flood!(
                "an HPACK bomb",
                150,
                ConnectionEnd::StaysOpen(&[PROTOCOL_ERROR, FRAME_SIZE_ERROR]),
                |iteration| {
                    // A value of 4 kB is stored in the HPACK table once, and each header block
                    // refers to it 16,000 times.
                    let bomb = frame(HEADERS, END_HEADERS, 2 * iteration + 3, &[0xbe; 16_000]);
                    if iteration > 0 {
                        return bomb;
                    }
                    let entry =
                        [&[0x40, 1, b'a', 0x7f, 0x80, 0x1e][..], &[b'x'; 127 + 3840]].concat();
                    frame(HEADERS, END_HEADERS, 3, &entry)
                }
            ),
            flood!("heads of 9,000 fields", 100, ConnectionEnd::StaysOpen(&[]), |iteration| {
                let fields = block(&[("a", b"")]).repeat(3000);
                let stream = 2 * iteration + 3;
                let first = [head("KV/Range", &[]), fields.clone()].concat();
                let parts = [
                    frame(HEADERS, END_STREAM, stream, &first),
                    frame(CONTINUATION, 0, stream, &fields),
                    frame(CONTINUATION, END_HEADERS, stream, &fields),
                ];
                parts.concat()
            }),
            flood!("paths of 15 kB", 500, ConnectionEnd::StaysOpen(&[]), |iteration| {
                let path = [b'/'; 15 << 10];
                let stream = 2 * iteration + 3;
                let fields: [(&str, &[u8]); 5] = [
                    (":method", b"POST"),
                    (":scheme", b"http"),
                    (":authority", b"etcd"),
                    (":path", &path),
                    ("content-type", b"application/grpc"),
                ];
                frame(HEADERS, END_HEADERS | END_STREAM, stream, &block(&fields))
            }),
        ],
    );
}

#[test]
fn windows_that_overflow_or_stay_shut() {
    run_attacks(
        "windows",
        &[
            row("windows of nothing, and large answers", 200, |address| {
                let mut attacker = Attacker::with_preface(address, &[(INITIAL_WINDOW_SIZE, 0)]);
                attacker.flood(500, |iteration| request_large(2 * iteration + 1));
                attacker
            }),
            row("nothing is read of large answers", 200, |address| {
                let mut attacker =
                    Attacker::without_reading(address, &[(INITIAL_WINDOW_SIZE, 0x7fff_ffff)]);
                attacker.send(&window_update(0, 0x7fff_0000));
                attacker.flood(500, |iteration| request_large(2 * iteration + 1));
                attacker
            }),
            row("requests that wait for room, and are reset", 200, |address| {
                let mut attacker = Attacker::with_preface(address, &[(INITIAL_WINDOW_SIZE, 0)]);
                attacker.flood(100, |iteration| request_large(2 * iteration + 1));
                attacker.flood(4000, |iteration| {
                    let stream = 2 * (iteration + 100) + 1;
                    let message = message(stream, &range(&[b'k'; 48_000]), 0);
                    // The same payload, split into frames of a permitted size.
                    let parts = message[9..].chunks(16_000);
                    let parts: Vec<_> = parts.map(|part| frame(DATA, 0, stream, part)).collect();
                    [call(stream, "KV/Range"), parts.concat(), reset(stream)].concat()
                });
                attacker
            }),
            row("a byte at a time is taken of a large answer", MEMORY_MIB, |address| {
                let mut attacker = Attacker::with_preface(address, &[(INITIAL_WINDOW_SIZE, 0)]);
                attacker.send(&request_large(1));
                attacker.flood(3000, |_| window_update(1, 1));
                attacker
            }),
            row("a byte at a time is read of a large answer", MEMORY_MIB, |address| {
                let mut attacker =
                    Attacker::without_reading(address, &[(INITIAL_WINDOW_SIZE, 1 << 20)]);
                attacker.send(&window_update(0, 1 << 20));
                attacker.send(&request_large(1));
                for _ in 0..5000 {
                    attacker.read_exact(&mut [0]);
                }
                attacker
            }),
            flood!(
                "the connection's window overflows",
                ConnectionEnd::GoAway(FLOW_CONTROL_ERROR, "the connection's window overflows"),
                |_| window_update(0, 0x7fff_ffff)
            ),
            flood!(
                "all windows overflow",
                ConnectionEnd::GoAway(FLOW_CONTROL_ERROR, "a stream's window overflows"),
                |iteration| match iteration {
                    0 => window_update(1, 0x7fff_0000),
                    _ => settings(&[(INITIAL_WINDOW_SIZE, 0x7fff_ffff)]),
                }
            ),
        ],
    );
}

#[test]
fn abandoned_incomplete_requests() {
    run_attacks(
        "left",
        &[
            row("100,000 streams opened and left", 400, |address| {
                let mut attacker = Attacker::with_preface(address, &[]);
                attacker.flood(100_000, |iteration| call(2 * iteration + 1, "KV/Range"));
                attacker
            }),
            row("10,000 watches opened and left", 100, |address| {
                let mut attacker = Attacker::with_preface(address, &[]);
                attacker.flood(10_000, |iteration| {
                    let stream = 2 * iteration + 1;
                    [call(stream, "Watch/Watch"), message(stream, &watch_create(0), 0)].concat()
                });
                attacker
            }),
            row("100 watches of large values, which nobody reads", 150, |address| {
                let mut attacker = Attacker::with_preface(address, &[(INITIAL_WINDOW_SIZE, 0)]);
                attacker.flood(100, |iteration| {
                    let stream = 2 * iteration + 1;
                    [call(stream, "Watch/Watch"), message(stream, &watch_create(0), 0)].concat()
                });
                let writer = Client::connect(address);
                for _ in 0..20 {
                    writer.put(b"w", &vec![b'x'; LARGE_BYTES]).expect("a put is answered");
                }
                attacker
            }),
            row("requests that are not finished", 200, |address| {
                let mut attacker = Attacker::with_preface(address, &[]);
                for stream in (1..80).step_by(2) {
                    attacker.send(&call(stream, "KV/Put"));
                    attacker.send(&frame(DATA, 0, stream, &[0, 0, 0x1f, 0xff, 0xff]));
                    attacker.flood(60, |_| frame(DATA, 0, stream, &[b'x'; 16_000]));
                }
                attacker
            }),
            row("everything in pieces of a byte", MEMORY_MIB, |address| {
                let mut attacker = Attacker::without_preface(address);
                let greeting = [PREFACE, &settings(&[])].concat();
                let all = [greeting, complete_call(1), complete_call(3)].concat();
                all.iter().for_each(|byte| attacker.send(&[*byte]));
                attacker
            }),
            row("half a preface, and silence", MEMORY_MIB, |address| {
                let mut unresponsive: Vec<_> = (0..100)
                    .map(|count| {
                        let mut attacker = Attacker::without_preface(address);
                        attacker.send(&PREFACE[..count % PREFACE.len()]);
                        attacker
                    })
                    .collect();
                unresponsive.pop().expect("a hundred")
            }),
        ],
    );
}

pub(crate) fn watch_create(watch_id: i64) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: "w".into(), watch_id, ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

fn watch_cancel(watch_id: i64) -> pb::WatchRequest {
    let cancel = pb::WatchCancelRequest { watch_id };
    pb::WatchRequest { request_union: Some(RequestUnion::CancelRequest(cancel)) }
}

fn watch_progress() -> pb::WatchRequest {
    let progress = pb::WatchProgressRequest {};
    pb::WatchRequest { request_union: Some(RequestUnion::ProgressRequest(progress)) }
}

/// Makes an attack that sends endless requests on one stream and does not read the responses.
macro_rules! endless {
    ($name:literal, $method:literal, $request:expr) => {
        Attack {
            name: $name,
            // A watch that was created takes some memory.
            memory_mib: 2 * MEMORY_MIB,
            frame_cpu: CPU_PER_FRAME,
            end: ConnectionEnd::StaysOpen(&[]),
            run: |address| {
                let mut attacker = Attacker::without_reading(address, &[]);
                attacker.send(&call(1, $method));
                attacker.flood(20_000, |turn| message(1, &$request(i64::from(turn)), 0));
                attacker
            },
        }
    };
}

#[test]
fn streams_of_requests_without_end() {
    run_attacks(
        "streams",
        &[
            endless!("watches are created", "Watch/Watch", |_| watch_create(0)),
            endless!("watches are created and cancelled", "Watch/Watch", |iteration| {
                if iteration % 2 == 0 { watch_create(7) } else { watch_cancel(7) }
            }),
            endless!("watches are cancelled that are not there", "Watch/Watch", watch_cancel),
            endless!("progress is asked for", "Watch/Watch", |_| watch_progress()),
            endless!("leases are renewed that are not there", "Lease/LeaseKeepAlive", |id| {
                pb::LeaseKeepAliveRequest { id: id + 1 }
            }),
        ],
    );
}

/// Makes an attack of 20 concurrent RPCs that read or rewrite the whole database. It goes on when
/// each of them has at least a partial response.
macro_rules! full_database_attack {
    ($name:literal, $method:literal, $request:expr, $memory_mib:expr, $parameters:expr) => {
        Attack {
            name: $name,
            memory_mib: $memory_mib,
            frame_cpu: CPU_PER_PASS,
            end: ConnectionEnd::StaysOpen(&[]),
            run: |address| {
                const CALLS: u32 = 20;
                let mut attacker = Attacker::without_reading(address, $parameters);
                attacker.flood(CALLS, |turn| {
                    let stream = 2 * turn + 1;
                    [call(stream, $method), message(stream, &$request, END_STREAM)].concat()
                });
                let mut answered = BTreeSet::new();
                while answered.len() < CALLS as usize {
                    if let (HEADERS, stream, _) = attacker.next_frame() {
                        answered.insert(stream);
                    }
                }
                attacker
            },
        }
    };
}

#[test]
fn calls_that_go_through_all_of_the_database() {
    let _processor = Processor::reserve();
    let scratch = Scratch::new("all");
    let server = launch(&scratch).start();
    let client = server.client();
    for row in 0..16 {
        client.put(format!("row {row}").as_bytes(), &vec![b'x'; LARGE_BYTES]).expect("a put");
    }
    drop(client);
    for attack in [
        full_database_attack!(
            "HashKV",
            "Maintenance/HashKV",
            pb::HashKvRequest::default(),
            MEMORY_MIB,
            &[]
        ),
        full_database_attack!("Hash", "Maintenance/Hash", pb::HashRequest {}, MEMORY_MIB, &[]),
        full_database_attack!(
            "Defragment",
            "Maintenance/Defragment",
            pb::DefragmentRequest {},
            2 * MEMORY_MIB,
            &[]
        ),
        full_database_attack!(
            "Snapshot",
            "Maintenance/Snapshot",
            pb::SnapshotRequest {},
            MEMORY_MIB,
            &[]
        ),
        full_database_attack!(
            "snapshots that nobody takes",
            "Maintenance/Snapshot",
            pb::SnapshotRequest {},
            MEMORY_MIB,
            &[(INITIAL_WINDOW_SIZE, 0)]
        ),
    ] {
        run_attack(&server, &attack);
    }
    server.terminate();
}

/// A large response has used up the connection's window when a put completes on the same
/// connection. When the window opens again, the large response must not take all of it.
#[test]
fn a_small_response_does_not_wait_for_a_large_one() {
    const KEYS: usize = 100;
    const WINDOW: usize = 65_535;
    let _processor = Processor::reserve();
    let scratch = Scratch::new("fair");
    let server = start_with_large_values(&scratch, KEYS as u64);
    let mut requester =
        Attacker::without_reading(&server.address, &[(INITIAL_WINDOW_SIZE, 0x7fff_ffff)]);
    let all = pb::RangeRequest { range_end: "largf".into(), ..range(b"large") };
    requester.send(&[call(1, "KV/Range"), message(1, &all, END_STREAM)].concat());
    let mut received = 0;
    while received < WINDOW {
        let (kind, _, payload) = requester.next_frame();
        received += if kind == DATA { payload.len() } else { 0 };
    }
    let put = kv::put("small", "");
    requester.send(&[call(3, "KV/Put"), message(3, &put, END_STREAM)].concat());
    // HEADERS frames need no window.
    while !matches!(requester.next_frame(), (HEADERS, 3, _)) {}
    requester.send(&window_update(0, WINDOW as u32));
    let mut before = 0;
    loop {
        match requester.next_frame() {
            (DATA, 3, _) => break,
            (DATA, _, payload) => before += payload.len(),
            _ => {}
        }
        assert!(before < WINDOW, "the large answer has taken all of the window");
    }
    drop(requester);
    server.terminate();
}

/// The server is stopped while the clients send, so it finds their frames and EOF in one event loop
/// iteration.
#[test]
fn frames_that_arrive_with_the_end_of_the_input_are_answered() {
    let scratch = Scratch::new("half-closed");
    let server = launch(&scratch).start();
    let pid = server.pid();
    signal_id(pid, Signal::STOP).expect("the server lives");
    let frames =
        [window_update(0, 0x7fff_ffff), frame(HEADERS, END_HEADERS, 1, &[]), complete_call(1)];
    let clients = frames.map(|frames| {
        let mut client = Attacker::with_preface(&server.address, &[]);
        client.send(&frames);
        client.end_input();
        client
    });
    signal_id(pid, Signal::CONT).expect("the server lives");
    let [connection_error, stream_error, read] = clients.map(Attacker::close);
    assert_eq!(connection_error.go_away.map(|(code, _)| code), Some(FLOW_CONTROL_ERROR));
    assert_eq!(stream_error.resets, [PROTOCOL_ERROR]);
    assert!(read.data > 0, "{read:?}");
    server.terminate();
}

/// The server runs for ten milliseconds out of every two hundred.
#[test]
fn a_twentieth_of_a_processor_is_enough() {
    let _processor = Processor::reserve();
    let scratch = Scratch::new("starved");
    let server = launch(&scratch).start();
    let calls_done = AtomicUsize::new(0);
    let has_ended = AtomicBool::new(false);
    let pid = server.pid();
    let address = &*server.address;
    thread::scope(|scope| {
        let well_behaved =
            scope.spawn(|| run_well_behaved_client(address, &calls_done, &has_ended));
        while !well_behaved.is_finished() {
            signal_id(pid, Signal::STOP).expect("the server lives");
            thread::sleep(Duration::from_millis(190));
            signal_id(pid, Signal::CONT).expect("the server lives");
            thread::sleep(Duration::from_millis(10));
            has_ended
                .store(calls_done.load(Ordering::Relaxed) >= WELL_BEHAVED_CALLS, Ordering::Relaxed);
        }
    });
    server.terminate();
}

//! `--only disks`: the latency of three members whose fsyncs and links are as slow as real ones.
//!
//! strace delays each fsync. The delays do not wait for each other, as those of a real disk may.
//! Puts and gets arrive at random times, at the leader and at one follower. Only responses of the
//! first term count, because leadership leaves a slow disk.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use api::etcdserverpb::ResponseHeader;
use client::{Client, Watcher};
use harness::Outcome;
use harness::server::write_wrapper;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::cluster::MeasuredCluster;
use crate::pace::{block_on, on_schedule};
use crate::rounds::{Measurement, Result, Setup, measurement};
use crate::steady::percentiles;
use crate::{Row, Side};

const LEADER: usize = 0;
const FOLLOWER: usize = 1;
/// The requests of each kind in a second.
const RATE: f64 = 75.0;
const VALUE: [u8; 256] = [b'v'; 256];
const READ_KEY: &str = "/read";
/// The leader's puts have this prefix, and the nanoseconds at which they were due.
const WATCHED: &str = "/watched/";
/// How long the last events may take.
const EVENT_WAIT: Duration = Duration::from_millis(500);

struct Case {
    title: &'static str,
    /// What is added to each fsync, for each member.
    fsync_ms: &'static [u64],
    round_trip_ms: u64,
}

const CASES: [Case; 5] = [
    Case { title: "10 ms disks", fsync_ms: &[10, 10, 10], round_trip_ms: 0 },
    Case { title: "10 ms disks, 2 ms RTT", fsync_ms: &[10, 10, 10], round_trip_ms: 2 },
    Case { title: "100 ms follower", fsync_ms: &[0, 100, 0], round_trip_ms: 0 },
    Case { title: "100 ms leader", fsync_ms: &[100, 0, 0], round_trip_ms: 0 },
    Case { title: "one member", fsync_ms: &[10], round_trip_ms: 0 },
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Put(usize),
    Get(usize),
    /// From the time at which a put at the leader is due to its event at the follower.
    Event,
}

const KINDS: [(&str, Kind); 5] = [
    ("put at the leader", Kind::Put(LEADER)),
    ("get at the leader", Kind::Get(LEADER)),
    ("put at the follower", Kind::Put(FOLLOWER)),
    ("get at the follower", Kind::Get(FOLLOWER)),
    ("watch lag at the follower", Kind::Event),
];

/// The latencies of a run.
struct Samples {
    term: u64,
    started_at: Instant,
    latencies: RefCell<Vec<(Kind, Duration)>>,
}

impl Samples {
    fn record(&self, kind: Kind, due: Instant, header: &ResponseHeader) {
        if header.raft_term == self.term {
            self.latencies.borrow_mut().push((kind, due.elapsed()));
        }
    }
}

pub(crate) fn run(setup: &Setup, _: &mut Outcome) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for case in &CASES {
        rows.extend(setup.alternate(case.title, |side| measure(setup, side, case))?);
    }
    Ok(rows)
}

fn measure(setup: &Setup, side: &Side, case: &Case) -> Result<Vec<Measurement>> {
    std::fs::create_dir_all(&setup.work)?;
    let mut binaries = Vec::new();
    for (number, ms) in case.fsync_ms.iter().enumerate() {
        // With -D, the member keeps the ID of the process. strace stops a new thread at each system
        // call until it makes a traced one, so the calls with which threads begin are traced, too.
        let strace = format!(
            "strace -D -f --seccomp-bpf -qq -o /dev/null -e signal=none \
             -e trace=fdatasync,fsync,sigaltstack,set_robust_list \
             -e inject=fdatasync,fsync:delay_enter={} {}",
            (ms * 1000).max(1),
            shell::path(&side.binary),
        );
        let path = setup.work.join(format!("delayed-{number}"));
        write_wrapper(&path, &strace)?;
        binaries.push(path);
    }
    let (cluster, _network) =
        MeasuredCluster::of_binaries(side, &setup.work, binaries, case.round_trip_ms)?;
    let kinds = if cluster.len() == 1 { &KINDS[..2] } else { &KINDS[..] };
    let (latencies, failed) = block_on(drive(&cluster, kinds, setup.duration))?;
    let mut measurements = Vec::new();
    for (name, kind) in kinds {
        let of_kind = latencies.iter().filter(|(other, _)| other == kind).map(|(_, took)| *took);
        let [p50, p99, ..] = percentiles(&mut Vec::from_iter(of_kind));
        measurements.push(measurement(format!("{}: p50 {name}", case.title), "ms", p50));
        measurements.push(measurement(format!("{}: p99 {name}", case.title), "ms", p99));
    }
    let failed = measurement(format!("{}: failed requests", case.title), "count", failed as f64);
    Ok([measurements, vec![failed]].concat())
}

/// Returns the latencies, and the number of requests that have failed.
async fn drive(
    cluster: &MeasuredCluster,
    kinds: &[(&str, Kind)],
    duration: Duration,
) -> Result<(Vec<(Kind, Duration)>, usize)> {
    let mut clients = Vec::new();
    for member in 0..cluster.len() {
        clients.push(cluster.connect(member).await?);
    }
    let id = clients[LEADER].put(READ_KEY, VALUE).await?.header.ok_or("no header")?.member_id;
    clients[cluster.leader().await?].move_leader(id).await?;
    let term = cluster.term().await?;
    let samples =
        Rc::new(Samples { term, started_at: Instant::now(), latencies: RefCell::default() });
    if let Some(follower) = clients.get(FOLLOWER) {
        spawn_local(record_events(follower.watch(WATCHED).prefix().await?, Rc::clone(&samples)));
    }
    let clients: Rc<[Client]> = clients.into();
    let start = |due, kind| request(Rc::clone(&clients), Rc::clone(&samples), due, kind);
    let results = on_schedule(schedule(kinds, duration), start).await;
    sleep(EVENT_WAIT).await;
    Ok((samples.latencies.take(), results.iter().filter(|result| result.is_err()).count()))
}

/// Poisson arrivals, which are the same in each run.
fn schedule(
    kinds: &[(&str, Kind)],
    duration: Duration,
) -> impl Iterator<Item = (Duration, Kind)> + use<> {
    let kinds = kinds.iter().map(|(_, kind)| *kind).filter(|kind| *kind != Kind::Event);
    let kinds = Vec::from_iter(kinds);
    let mut random = fastrand::Rng::with_seed(1);
    let mut time = Duration::ZERO;
    std::iter::from_fn(move || {
        time +=
            Duration::from_secs_f64((1.0 - random.f64()).recip().ln() / RATE / kinds.len() as f64);
        (time < duration).then(|| (time, kinds[random.usize(..kinds.len())]))
    })
}

async fn request(clients: Rc<[Client]>, samples: Rc<Samples>, due: Instant, kind: Kind) -> Result {
    let header = match kind {
        Kind::Put(member) => {
            let prefix = if member == LEADER { WATCHED } else { "/other/" };
            let key = format!("{prefix}{}", (due - samples.started_at).as_nanos());
            clients[member].put(key, VALUE).await?.header
        }
        Kind::Get(member) => clients[member].get(READ_KEY).await?.header,
        Kind::Event => unreachable!("events are not scheduled"),
    };
    samples.record(kind, due, &header.ok_or("no header")?);
    Ok(())
}

async fn record_events(mut watcher: Watcher, samples: Rc<Samples>) {
    while let Some(Ok(response)) = watcher.next().await {
        for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
            let nanos = String::from_utf8_lossy(&kv.key[WATCHED.len()..]).parse();
            let due = samples.started_at + Duration::from_nanos(nanos.expect("a key of this run"));
            samples.record(Kind::Event, due, &response.header);
        }
    }
}

//! `--only links`: the throughput of 1,000 clients against three members connected by high-latency
//! links.
//!
//! The clients are spread evenly over the members, and each sends its next request when it has the
//! response to the last.

use std::rc::Rc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::service::Rpc;
use bytes::Bytes;
use harness::Outcome;
use harness::grpc::{Call, Channel, Failure, lock_request};
use harness::usage::cpu_seconds;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use workload::PATIENCE;

use crate::cluster::MeasuredCluster;
use crate::pace::block_on;
use crate::rounds::{Measurement, Result, Setup, measurement};
use crate::{Row, Side};

const MEMBERS: usize = 3;
/// etcd's default heartbeat interval and election timeout suit all of them.
const ROUND_TRIPS_MS: [u64; 3] = [2, 20, 100];
const CLIENTS: usize = 1000;
const CONNECTIONS: usize = 33 * MEMBERS;
/// The warm-up period of each workload, which is not measured.
const WARM_UP: Duration = Duration::from_secs(1);
const ERROR_BACKOFF: Duration = Duration::from_millis(100);
/// The leases outlast any run.
const TTL_SECONDS: i64 = 86_400;
const RATE: &str = "1/s";

/// What each client does repeatedly.
#[derive(Clone, Copy)]
enum Load {
    /// It renews its lease on a stream of its own.
    KeepAlives,
    /// It takes a lock of its own as clientv3 does, and releases it.
    Locks,
    /// It writes this many bytes to a key of its own.
    Puts(usize),
}

/// The large puts come last, because the members' disks are still busy after them.
const LOADS: [(&str, Load); 4] = [
    ("renewals", Load::KeepAlives),
    ("locks", Load::Locks),
    ("puts of 256 bytes", Load::Puts(256)),
    ("puts of 10 kB", Load::Puts(10_000)),
];

pub(crate) fn run(setup: &Setup, outcome: &mut Outcome) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for round_trip_ms in ROUND_TRIPS_MS {
        let title = format!("round trip of {round_trip_ms} ms");
        rows.extend(setup.alternate(&title, |side| measure(setup, side, round_trip_ms, &title))?);
    }
    for Row { what, baseline: etcd, candidate: quorate, .. } in
        rows.iter().filter(|row| row.unit == RATE)
    {
        let result = if quorate >= etcd { Ok(()) } else { Err(format!("{:.2}", quorate / etcd)) };
        outcome.case(&format!("{what}: at least etcd's rate"), result);
    }
    Ok(rows)
}

fn measure(
    setup: &Setup,
    side: &Side,
    round_trip_ms: u64,
    title: &str,
) -> Result<Vec<Measurement>> {
    let (cluster, network) = MeasuredCluster::behind_network(side, &setup.work, MEMBERS)?;
    network.set(round_trip_ms, None);
    block_on(async {
        let mut channels = Vec::new();
        for number in 0..CONNECTIONS {
            channels.push(Rc::new(Channel::connect_to(&cluster.address(number % MEMBERS)).await?));
        }
        let client = |number: usize| Client {
            channel: Rc::clone(&channels[number % CONNECTIONS]),
            id: number as i64 + 1,
            keep_alive_stream: None,
        };
        let mut grants = JoinSet::new();
        for number in 0..CLIENTS {
            grants.spawn_local(client(number).grant());
        }
        for granted in timeout(PATIENCE, grants.join_all()).await? {
            granted.map_err(|err| format!("a grant: {err}"))?;
        }
        let mut measurements = Vec::new();
        let mut failed = 0.0;
        for (name, load) in LOADS {
            let started_at = Instant::now();
            let cpu_before = cpu_seconds(std::process::id())?;
            let mut clients = JoinSet::new();
            for number in 0..CLIENTS {
                clients.spawn_local(client(number).repeat(load, setup.duration));
            }
            let ended = timeout(setup.duration + 2 * PATIENCE, clients.join_all()).await;
            let results = ended.map_err(|_| format!("{name} get no answer"))?;
            let share = (cpu_seconds(std::process::id())? - cpu_before)
                / started_at.elapsed().as_secs_f64();
            eprintln!("bench:   {name}: the clients and the network take {share:.2} processors");
            let rate: f64 = results.iter().map(|(rate, _)| rate).sum();
            measurements.push(measurement(format!("{title}: {name}"), RATE, rate));
            failed += results.iter().map(|(_, failed)| f64::from(*failed)).sum::<f64>();
        }
        measurements.push(measurement(format!("{title}: failed requests"), "count", failed));
        Ok(measurements)
    })
}

struct Client {
    channel: Rc<Channel>,
    /// The ID of its lease, which is also in its keys.
    id: i64,
    keep_alive_stream: Option<Call>,
}

impl Client {
    async fn grant(self) -> std::result::Result<(), Failure> {
        let request = pb::LeaseGrantRequest { id: self.id, ttl: TTL_SECONDS };
        self.channel.unary(Rpc::LeaseGrant.method().path, &request).await
    }

    /// Returns the client's throughput and its error count. Throughput is measured between two
    /// request completions, because responses arrive in waves, and a fixed interval would split
    /// one.
    async fn repeat(mut self, load: Load, duration: Duration) -> (f64, u32) {
        let value = Bytes::from(vec![b'v'; if let Load::Puts(bytes) = load { bytes } else { 0 }]);
        let mut started_at = Instant::now();
        let warm_up_end = started_at + WARM_UP;
        let mut done = 0_u32;
        let mut failed = 0;
        while Instant::now() < warm_up_end + duration {
            let result = self.send_one(load, &value).await;
            if result.is_err() {
                failed += 1;
                sleep(ERROR_BACKOFF).await;
            }
            if started_at < warm_up_end {
                started_at = Instant::now();
            } else if result.is_ok() {
                done += 1;
            }
        }
        (f64::from(done) / started_at.elapsed().as_secs_f64(), failed)
    }

    async fn send_one(&mut self, load: Load, value: &Bytes) -> std::result::Result<(), Failure> {
        let id = self.id;
        match load {
            Load::KeepAlives => {
                // After a failure the stream is gone, and the next keep-alive opens another.
                let mut stream = match self.keep_alive_stream.take() {
                    Some(stream) => stream,
                    None => self.channel.stream(Rpc::LeaseKeepAlive.method().path).await?,
                };
                stream.send(&pb::LeaseKeepAliveRequest { id }, false)?;
                let is_alive = stream.next::<pb::LeaseKeepAliveResponse>().await?.ttl > 0;
                self.keep_alive_stream = Some(stream);
                if is_alive { Ok(()) } else { Err(Failure::broken("the lease is lost")) }
            }
            Load::Locks => {
                let lock = lock_request(&format!("/locks/{id}/"), id);
                let _: pb::TxnResponse =
                    self.channel.unary(Rpc::KvTxn.method().path, &lock).await?;
                let key = lock.compare[0].key.clone();
                let unlock = pb::DeleteRangeRequest { key, ..Default::default() };
                self.channel.unary(Rpc::KvDeleteRange.method().path, &unlock).await
            }
            Load::Puts(_) => {
                let key = format!("/keys/{id}").into();
                let put = pb::PutRequest { key, value: value.clone(), ..Default::default() };
                self.channel.unary(Rpc::KvPut.method().path, &put).await
            }
        }
    }
}

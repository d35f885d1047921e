//! `--only leases`: three members with mTLS keep many leases alive, also while their leader is
//! killed.
//!
//! Streams to all members renew each lease at a third of its TTL, as etcd's client does. The
//! keep-alives are spread evenly. A stream that breaks moves to the next member, and renews all its
//! leases at once.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use api::etcdserverpb as pb;
use harness::Outcome;
use harness::grpc::{Address, Channel, Failure};
use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until, timeout};
use workload::PATIENCE;

use crate::cluster::MeasuredCluster;
use crate::pace::block_on;
use crate::rounds::{Measurement, Result, Setup, measurement};
use crate::{Row, Side};

const MEMBERS: usize = 3;
/// etcd handles the keep-alives of a stream one after another, so it needs many streams.
const STREAMS: u32 = 24;
/// The time between two sends of a stream.
const TICK: Duration = Duration::from_millis(50);
const GRANTS_IN_FLIGHT: i64 = 512;
const TTL: Duration = Duration::from_secs(60);
const TTL_QUICK: Duration = Duration::from_secs(12);
/// The timeout for all leases to expire. etcd revokes 1,000 per second.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(300);

const EXPIRED: &str = "leases that expired while they were renewed";
const CPU: &str = "CPU of all members for a renewal, whole run";
const EXPIRY_LAG: &str = "last lease gone after its end";
/// The maximum CPU time for a keep-alive, as a fraction of etcd's.
const CPU_MAX: f64 = 0.5;
const EXPIRY_LAG_SECONDS_MAX: f64 = 10.0;

/// What all streams share. The leases have the IDs from 1 on.
struct KeepAlives {
    addresses: Vec<Address>,
    leases: i64,
    ttl: Duration,
    started_at: Instant,
    /// The leases up to this ID exist.
    granted: Cell<i64>,
    is_stopped: Cell<bool>,
    responses: Cell<u64>,
    last_response_at: Cell<Instant>,
    broken_streams: Cell<u32>,
}

pub(crate) fn run(setup: &Setup, outcome: &mut Outcome) -> Result<Vec<Row>> {
    // A median would hide a lease that expires in only one round.
    let mut expired = 0.0;
    let rows = setup.alternate("leases", |side| {
        let measurements = measure(setup, side)?;
        if side.name == setup.sides[1].name {
            expired += measurements
                .iter()
                .filter(|measurement| measurement.0 == EXPIRED)
                .map(|measurement| measurement.2)
                .sum::<f64>();
        }
        Ok(measurements)
    })?;
    let row = |what: &str| rows.iter().find(|row| row.what == what).ok_or("no such figure");
    let mut check_max = |name: &str, value: f64, max: f64| {
        let too_high = || Err(format!("{value:.2}, and the bound is {max}"));
        outcome.case(name, if value <= max { Ok(()) } else { too_high() });
    };
    check_max("no renewed lease expires", expired, 0.0);
    check_max(
        "abandoned leases are gone in time",
        row(EXPIRY_LAG)?.candidate,
        EXPIRY_LAG_SECONDS_MAX,
    );
    // In a quick run, most of the CPU time is that of an idle cluster.
    if !setup.quick {
        check_max(
            "a renewal costs little of etcd's CPU",
            row(CPU)?.candidate / row(CPU)?.baseline,
            CPU_MAX,
        );
    }
    Ok(rows)
}

fn measure(setup: &Setup, side: &Side) -> Result<Vec<Measurement>> {
    let cluster = MeasuredCluster::secured(side, &setup.work, MEMBERS, &[])?;
    let keep_alives = Rc::new(KeepAlives {
        addresses: (0..MEMBERS).map(|member| cluster.address(member)).collect(),
        leases: i64::try_from(setup.leases)?,
        ttl: if setup.quick { TTL_QUICK } else { TTL },
        started_at: Instant::now(),
        granted: Cell::new(0),
        is_stopped: Cell::new(false),
        responses: Cell::new(0),
        last_response_at: Cell::new(Instant::now()),
        broken_streams: Cell::new(0),
    });
    block_on(async {
        // The streams begin at once, because the grants may take longer than a TTL.
        let mut streams = JoinSet::new();
        for number in 0..STREAMS {
            streams.spawn_local(Rc::clone(&keep_alives).keep_alive(number));
        }
        keep_alives.grant_all().await?;
        eprintln!("bench:   {} leases granted", keep_alives.leases);

        let sample = || cluster.cpu_seconds().map(|cpu| (cpu, keep_alives.responses.get() as f64));
        let (first_cpu, first_count) = sample()?;
        sleep(setup.duration / 2).await;
        let leader = cluster.leader().await?;
        let (middle_cpu, middle_count) = sample()?;
        eprintln!("bench:   the leader is killed");
        // The process is not waited for, so its CPU time can still be read.
        cluster.signal(leader, Signal::KILL)?;
        sleep(setup.duration / 2).await;
        let (last_cpu, last_count) = sample()?;

        keep_alives.is_stopped.set(true);
        timeout(PATIENCE, streams.join_all()).await.map_err(|_| "renewals get no answer")?;
        let survivor = &keep_alives.addresses[(leader + 1) % MEMBERS];
        let channel = Channel::connect_to(survivor).await?;
        let expired = keep_alives.leases - count_leases(&channel).await?;
        eprintln!("bench:   the renewals have stopped");
        let expiry_lag =
            wait_for_expiry(&channel, keep_alives.last_response_at.get() + keep_alives.ttl).await?;

        let cost = |cpu: f64, count: f64| (cpu - first_cpu) * 1e6 / (count - first_count);
        Ok(vec![
            measurement(
                "renewals",
                "1/s",
                (last_count - first_count) / setup.duration.as_secs_f64(),
            ),
            measurement(CPU, "us", cost(last_cpu, last_count)),
            measurement(
                "the same until the leader is killed",
                "us",
                cost(middle_cpu, middle_count),
            ),
            measurement("streams that broke", "", keep_alives.broken_streams.get().into()),
            measurement(EXPIRED, "", expired as f64),
            measurement(EXPIRY_LAG, "s", expiry_lag),
        ])
    })
}

impl KeepAlives {
    async fn grant_all(&self) -> Result {
        let channel = Rc::new(Channel::connect_to(&self.addresses[0]).await?);
        let ttl = self.ttl.as_secs() as i64;
        while self.granted.get() < self.leases {
            let last = self.leases.min(self.granted.get() + GRANTS_IN_FLIGHT);
            let mut grants = JoinSet::new();
            for id in self.granted.get() + 1..=last {
                let channel = Rc::clone(&channel);
                grants.spawn_local(async move {
                    let request = pb::LeaseGrantRequest { id, ttl };
                    channel.unary("/etcdserverpb.Lease/LeaseGrant", &request).await
                });
            }
            for result in grants.join_all().await {
                let _: pb::LeaseGrantResponse = result.map_err(|err| format!("a grant: {err}"))?;
            }
            self.granted.set(last);
        }
        Ok(())
    }

    /// Renews the leases of the stream `number` until the run is over.
    async fn keep_alive(self: Rc<Self>, number: u32) {
        for failovers in 0.. {
            let address = &self.addresses[(number as usize + failovers) % MEMBERS];
            let Err(failure) = self.renew(number, address, failovers > 0).await else { return };
            eprintln!("bench:   stream {number} leaves {}: {failure}", address.place);
            self.broken_streams.update(|count| count + 1);
            sleep(TICK).await;
        }
    }

    /// Renews over one stream, until the run is over and all keep-alives are answered.
    async fn renew(
        &self,
        number: u32,
        address: &Address,
        is_failover: bool,
    ) -> std::result::Result<(), Failure> {
        let channel = Channel::connect_to(address).await?;
        let mut stream = channel.stream("/etcdserverpb.Lease/LeaseKeepAlive").await?;
        let ids: Vec<i64> =
            (i64::from(number) + 1..=self.leases).step_by(STREAMS as usize).collect();
        let mut ticks = interval_at(Instant::now() + TICK * number / STREAMS, TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        // Counts the keep-alives since the beginning, with one round ahead for the burst after
        // switching members.
        let due = || {
            let rounds = 1.0 + self.started_at.elapsed().div_duration_f64(self.ttl / 3);
            (rounds * ids.len() as f64) as usize
        };
        let mut next = if is_failover { due() - ids.len() } else { due() };
        let mut in_flight = 0_usize;
        while in_flight > 0 || !self.is_stopped.get() {
            tokio::select! {
                response = stream.next::<pb::LeaseKeepAliveResponse>() => {
                    response?;
                    in_flight = in_flight.saturating_sub(1);
                    self.responses.update(|count| count + 1);
                    self.last_response_at.set(Instant::now());
                }
                _ = ticks.tick(), if !self.is_stopped.get() => {
                    let end = due();
                    for id in (next..end).map(|sequence| ids[sequence % ids.len()]) {
                        if id <= self.granted.get() {
                            stream.send(&pb::LeaseKeepAliveRequest { id }, false)?;
                            in_flight += 1;
                        }
                    }
                    next = end;
                }
            }
        }
        Ok(())
    }
}

async fn count_leases(channel: &Channel) -> Result<i64> {
    let request = pb::LeaseLeasesRequest::default();
    let response = timeout(PATIENCE, channel.unary("/etcdserverpb.Lease/LeaseLeases", &request));
    let response: pb::LeaseLeasesResponse = response.await??;
    Ok(response.leases.len() as i64)
}

/// How many seconds after `end` no lease is left; NaN if some remain.
async fn wait_for_expiry(channel: &Channel, end: Instant) -> Result<f64> {
    sleep_until(end).await;
    while count_leases(channel).await? > 0 {
        if end.elapsed() > EXPIRY_TIMEOUT {
            return Ok(f64::NAN);
        }
        sleep(5 * TICK).await;
    }
    Ok(end.elapsed().as_secs_f64())
}

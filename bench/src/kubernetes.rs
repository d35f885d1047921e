//! `--only kubernetes`: the resource usage and latency of three members under a Kubernetes
//! workload.
//!
//! The workload comes from the `workload` crate. `floor` measures a lower bound on the cost of its
//! writes.

mod floor;
mod tail;

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use client::Client;
use harness::Outcome;
use harness::usage::cpu_seconds;
use workload::{Action, COMPACTION_KEY, ControlPlane, Model, PERIODS, schedule};

use self::floor::Floor;
use self::tail::Tail;
pub(crate) use self::tail::TooSlow;
use crate::cluster::{MEMBERS, MeasuredCluster};
use crate::memory::Sampler;
use crate::pace::{block_on, on_schedule};
use crate::rounds::{Measurement, Result, Setup, measurement};
use crate::steady::percentiles;
use crate::{Row, Side, device, settle};

/// The sizes of a cluster for which there is a load. The largest stays below the quota.
pub(crate) const NODES: RangeInclusive<u64> = 100..=100_000;
const SEED: u64 = 1;
/// The load lasts this many times as long as the floor, whose work is the same at all times.
const FLOOR_DURATION_DIVISOR: u32 = 4;

/// The result of one run.
pub(crate) struct Run {
    pub(crate) measurements: Vec<Measurement>,
    /// The CPU time of all members, and the number of writes that it was for.
    cpu_seconds: f64,
    writes: usize,
    pub(crate) write_p99_ms: f64,
    pub(crate) lag_p99_ms: f64,
    /// Whether the server has done all work, and done it right.
    pub(crate) verified: std::result::Result<(), String>,
    /// Whether all requests have succeeded.
    pub(crate) all_succeeded: std::result::Result<(), String>,
}

pub(crate) fn run(setup: &Setup, outcome: &mut Outcome) -> Result<Vec<Row>> {
    compare(setup, outcome, |side| measure(setup, side, setup.nodes, Duration::MAX))
}

/// Calls `measure` for both servers in each round. The floor runs between them, and both are
/// compared with it.
fn compare(
    setup: &Setup,
    outcome: &mut Outcome,
    mut measure: impl FnMut(&Side) -> Result<Run>,
) -> Result<Vec<Row>> {
    let mut floor_of_round = None;
    setup.alternate(&format!("Kubernetes with {} nodes", setup.nodes), |side| {
        let mut run = measure(side)?;
        let floor = match floor_of_round.take() {
            Some(floor) => floor,
            None => *floor_of_round.insert(measure_floor(setup, &run)?),
        };
        let measurements = floor_measurements(setup, &run, floor);
        run.measurements.splice(1..1, measurements);
        let advice = |reason| format!("{reason}; if the server is overloaded, try fewer --nodes");
        outcome.case(&format!("{} does all work", side.name), run.verified.map_err(advice));
        outcome.case(
            &format!("{} answers all requests", side.name),
            run.all_succeeded.map_err(advice),
        );
        Ok(run.measurements)
    })
}

impl Run {
    fn writes_per_second(&self, setup: &Setup) -> f64 {
        self.writes as f64 / setup.duration.as_secs_f64()
    }
}

/// Runs the floor at the rate of writes of `run`, on the members' file system.
fn measure_floor(setup: &Setup, run: &Run) -> Result<Floor> {
    let rate = run.writes_per_second(setup);
    eprintln!("bench:   the floor at {rate:.0} writes a second");
    let floor = floor::measure(&setup.work, rate, setup.duration / FLOOR_DURATION_DIVISOR);
    Ok(floor.map_err(|err| format!("the floor: {err}"))?)
}

fn floor_measurements(setup: &Setup, run: &Run, floor: Floor) -> [Measurement; 5] {
    let cpu_us = run.cpu_seconds * 1e6 / run.writes as f64;
    let row = |what: &str, unit, value| {
        measurement(format!("{} nodes: {what}", setup.nodes), unit, value)
    };
    [
        row("CPU time per write", "us", cpu_us),
        row("CPU time per write over the floor's", "times", cpu_us / floor.cpu_us),
        row("the floor's CPU time per write", "us", floor.cpu_us),
        row("writes", "1/s", run.writes_per_second(setup)),
        row("the floor's writes", "1/s", floor.rate),
    ]
}

/// Removes what a run has left.
pub(crate) async fn clear(client: &Client) -> Result {
    client.delete("/registry/").prefix().await?;
    client.delete(COMPACTION_KEY).await?;
    Ok(())
}

/// Runs the load once, on a new cluster. It ends with [`TooSlow`] as soon as its p99 of writes must
/// exceed `p99_max`.
pub(crate) fn measure(setup: &Setup, side: &Side, nodes: u64, p99_max: Duration) -> Result<Run> {
    let cluster = MeasuredCluster::secured(side, &setup.work, MEMBERS, &[])?;
    drive(setup, &cluster, nodes, &format!("{nodes} nodes"), p99_max)
}

/// Runs the load once, on a cluster that has no keys of Kubernetes. The names of the results begin
/// with `title`.
pub(crate) fn drive(
    setup: &Setup,
    cluster: &MeasuredCluster,
    nodes: u64,
    title: &str,
    p99_max: Duration,
) -> Result<Run> {
    let model = Model::small(nodes);
    let requests = schedule(model, setup.duration, SEED);
    let planned = requests.iter().filter(|(_, (_, action))| matches!(action, Action::Write(..)));
    let tail = Rc::new(Tail::new(planned.count(), p99_max));
    block_on(async {
        eprintln!("bench:   storing the objects, and starting {} API servers", model.api_servers());
        let connect = async |server| cluster.connect(server % cluster.len()).await;
        let plane = ControlPlane::start(connect, setup.kubernetes, model, setup.duration / PERIODS);
        let plane = Rc::new(plane.await?);
        settle();
        let written_before = device::written_bytes(&setup.work)?;
        let cpu_before = cluster.cpu_seconds()?;
        let generator_cpu_before = cpu_seconds(std::process::id())?;
        let memory = Sampler::start(cluster.pids());

        let start = |due, request| {
            let plane = Rc::clone(&plane);
            let tail = Rc::clone(&tail);
            async move {
                let response = plane.perform(due, request).await;
                if let Some(took) = response.write_took {
                    tail.record(took);
                }
                response
            }
        };
        let responses = tokio::select! {
            too_slow = tail.exceeded() => return Err(too_slow.into()),
            responses = on_schedule(requests.into_iter(), start) => responses,
        };
        plane.await_watches().await;
        settle();

        let cpu = cluster.cpu_seconds()? - cpu_before;
        let generator_cpu = cpu_seconds(std::process::id())? - generator_cpu_before;
        let memory = memory.finish(title)?;
        let written = match written_before.zip(device::written_bytes(&setup.work)?) {
            Some((before, after)) => (after - before) as f64,
            None => {
                let dir = setup.work.display();
                eprintln!("bench:   to count written bytes, put {dir} on ext4 or XFS");
                f64::NAN
            }
        };
        let database = cluster.database_bytes().await? as f64;
        let (mut lags, verified) = plane.verify().await;
        let mut writes: Vec<_> =
            responses.iter().filter_map(|response| response.write_took).collect();
        let [write_p50_ms, write_p99_ms, write_p999_ms, _] = percentiles(&mut writes);
        let mut gets: Vec<_> = responses.iter().filter_map(|response| response.get_took).collect();
        let [get_p50_ms, get_p99_ms, ..] = percentiles(&mut gets);
        let [_, lag_p99_ms, ..] = percentiles(&mut lags);
        let errors: Vec<_> =
            responses.iter().filter_map(|response| response.error.as_ref()).collect();
        let all_succeeded = errors.first().map_or(Ok(()), |first| {
            Err(format!("{} requests have failed, the first with: {first}", errors.len()))
        });

        let row = |what: &str, unit, value| measurement(format!("{title}: {what}"), unit, value);
        let mut measurements = vec![row("CPU time of all members", "s", cpu)];
        measurements.extend(memory);
        measurements.extend([
            row("disk writes", "MB", written / 1e6),
            row("values written", "MB", plane.value_bytes() as f64 / 1e6),
            row("database size", "MB", database / 1e6),
            row("p50 write latency", "ms", write_p50_ms),
            row("p99 write latency", "ms", write_p99_ms),
            row("p99.9 write latency", "ms", write_p999_ms),
            row("p50 get latency", "ms", get_p50_ms),
            row("p99 get latency", "ms", get_p99_ms),
            row("p99 watch lag", "ms", lag_p99_ms),
            row("failed requests", "count", errors.len() as f64),
            row("all requests", "count", responses.len() as f64),
            row("events that the watches got", "count", lags.len() as f64),
            row("CPU of the load generator", "s", generator_cpu),
        ]);
        let writes = writes.len();
        Ok(Run {
            measurements,
            cpu_seconds: cpu,
            writes,
            write_p99_ms,
            lag_p99_ms,
            verified,
            all_succeeded,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_servers_of_a_round_are_compared_with_the_same_floor() {
        let setup = Setup {
            sides: ["etcd", "ours"].map(|name| Side { name, binary: name.into() }),
            work: std::env::temp_dir(),
            quick: true,
            rounds: 3,
            nodes: 100,
            duration: Duration::from_millis(40),
            kubernetes: workload::Release::default(),
            large_bytes: 0,
            leases: 0,
            endpoints: Vec::new(),
        };
        let mut times = [4.0, 1.0, 8.0, 2.0, 12.0, 3.0].into_iter();
        let measure = |_: &Side| {
            let cpu_seconds = times.next().ok_or("too many runs")?;
            Ok(Run {
                measurements: vec![measurement("CPU", "s", cpu_seconds)],
                cpu_seconds,
                writes: 20,
                write_p99_ms: 0.0,
                lag_p99_ms: 0.0,
                verified: Ok(()),
                all_succeeded: Ok(()),
            })
        };
        let rows = compare(&setup, &mut Outcome::default(), measure).expect("three rounds");
        let table = crate::table::markdown(["etcd", "ours"], &rows);
        let each = "write, us | 400000 (200000 to 600000) | 100000 (50000 to 150000) | 0.25 |\n";
        assert!(table.contains(each), "{table}");
        let [_, _, ratio, floor, ..] = &rows[..] else { panic!("{table}") };
        assert_eq!(floor.baseline, floor.candidate);
        assert_eq!(ratio.baseline, 4.0 * ratio.candidate);
    }
}

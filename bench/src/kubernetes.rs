//! `--only kubernetes`: what three members cost, and how fast they answer, under the load of a Kubernetes cluster.
//!
//! `resource` says what is stored, and `schedule` what is asked when. `control_plane` sends it as API servers do, `cache`
//! is their watches, and `ledger` checks those against the writes.

mod cache;
mod control_plane;
mod ledger;
mod resource;
mod schedule;

use std::ops::RangeInclusive;
use std::rc::Rc;

use client::Client;
use harness::Outcome;

use self::control_plane::{COMPACTION_KEY, ControlPlane};
use self::schedule::{API_SERVERS, schedule};
use crate::cluster::Cluster;
use crate::memory::Sampler;
use crate::pace::{block_on, on_schedule};
use crate::rounds::{Figure, Result, Setup, figure};
use crate::upkeep::percentiles;
use crate::{Row, Side, cpu_seconds, device, settle};

/// The sizes of a cluster for which there is a load. The largest stays below the quota.
pub(crate) const NODES: RangeInclusive<u64> = 100..=100_000;
const SEED: u64 = 1;

/// The result of one run.
pub(crate) struct Run {
    pub(crate) figures: Vec<Figure>,
    pub(crate) write_p99_ms: f64,
    pub(crate) lag_p99_ms: f64,
    /// Whether the server has done all work, and done it right.
    pub(crate) verified: std::result::Result<(), String>,
    /// Whether all requests have succeeded.
    pub(crate) answered: std::result::Result<(), String>,
}

pub(crate) fn run(setup: &Setup, outcome: &mut Outcome) -> Result<Vec<Row>> {
    setup.alternate(&format!("Kubernetes with {} nodes", setup.nodes), |side| {
        let run = measure(setup, side, setup.nodes)?;
        let advice = |why| format!("{why}; if the server is overloaded, try fewer --nodes");
        outcome.case(&format!("{} does all work", side.name), run.verified.map_err(advice));
        outcome.case(&format!("{} answers all requests", side.name), run.answered.map_err(advice));
        Ok(run.figures)
    })
}

/// Removes what a run has left.
pub(crate) async fn clear(client: &Client) -> Result {
    client.delete("/registry/").prefix().await?;
    client.delete(COMPACTION_KEY).await?;
    Ok(())
}

/// Runs the load once, on a new cluster.
pub(crate) fn measure(setup: &Setup, side: &Side, nodes: u64) -> Result<Run> {
    let cluster = Cluster::secured(side, &setup.work, API_SERVERS, &[])?;
    drive(setup, &cluster, nodes, &format!("{nodes} nodes"))
}

/// Runs the load once, on a cluster that has no keys of Kubernetes. The names of the figures begin with `title`.
pub(crate) fn drive(setup: &Setup, cluster: &Cluster, nodes: u64, title: &str) -> Result<Run> {
    let requests = schedule(nodes, setup.duration, SEED);
    block_on(async {
        let plane = Rc::new(ControlPlane::start(cluster, nodes, setup.duration).await?);
        settle();
        let written_before = device::written_bytes(&setup.work)?;
        let cpu_before = cluster.cpu_seconds()?;
        let own_cpu_before = cpu_seconds(std::process::id())?;
        let memory = Sampler::start(cluster.pids());

        let start = |due, request| Rc::clone(&plane).perform(due, request);
        let answers = on_schedule(requests.into_iter(), start).await;
        plane.await_watches().await;
        settle();

        let cpu = cluster.cpu_seconds()? - cpu_before;
        let own_cpu = cpu_seconds(std::process::id())? - own_cpu_before;
        let memory = memory.finish(title)?;
        let written = match written_before.zip(device::written_bytes(&setup.work)?) {
            Some((before, after)) => (after - before) as f64,
            None => {
                let folder = setup.work.display();
                eprintln!("bench:   to count written bytes, put {folder} on ext4 or XFS");
                f64::NAN
            }
        };
        let database = cluster.database_bytes().await? as f64;
        let (mut lags, verified) = plane.verify().await;
        let mut writes: Vec<_> = answers.iter().filter_map(|answer| answer.write_took).collect();
        let [write_p50_ms, write_p99_ms, ..] = percentiles(&mut writes);
        let [_, lag_p99_ms, ..] = percentiles(&mut lags);
        let errors: Vec<_> = answers.iter().filter_map(|answer| answer.error.as_ref()).collect();
        let answered = errors.first().map_or(Ok(()), |first| {
            Err(format!("{} requests have failed, the first with: {first}", errors.len()))
        });

        let row = |what: &str, unit, value| figure(format!("{title}: {what}"), unit, value);
        let mut figures =
            vec![row(&format!("CPU of all members in {:?}", setup.duration), "s", cpu)];
        figures.extend(memory);
        figures.extend([
            row("written to the device", "MB", written / 1e6),
            row("values written", "MB", plane.value_bytes() as f64 / 1e6),
            row("size of the database", "MB", database / 1e6),
            row("p50 of writes", "ms", write_p50_ms),
            row("p99 of writes", "ms", write_p99_ms),
            row("p99 of the lag of watches", "ms", lag_p99_ms),
            row("failed requests", "count", errors.len() as f64),
            row("all requests", "count", answers.len() as f64),
            row("events that the watches got", "count", lags.len() as f64),
            row("CPU of the load generator", "s", own_cpu),
        ]);
        Ok(Run { figures, write_p99_ms, lag_p99_ms, verified, answered })
    })
}

//! `--only jumps`: the load of three members jumps between idle and full every second, while a modest client goes on.
//!
//! The full load is that with which `overload` measures what the cluster carries.

use std::ops::Range;
use std::time::{Duration, Instant};

use harness::Outcome;
use tokio::time::sleep;

use crate::cluster::MeasuredCluster;
use crate::overload::{connect, saturate, start, without_load};
use crate::pace::block_on;
use crate::rounds::{Figure, Result, Setup, figure};
use crate::steady::{self, Summary};
use crate::{Row, Side};

/// How long the load is off, and how long it is on.
const PHASE: Duration = Duration::from_secs(1);

pub(crate) fn run(setup: &Setup, outcome: &mut Outcome) -> Result<Vec<Row>> {
    setup.ours_alone("jumps", |side| measure(setup, side, outcome))
}

fn measure(setup: &Setup, side: &Side, outcome: &mut Outcome) -> Result<Vec<Figure>> {
    let cluster = start(setup, side)?;
    let term = block_on(cluster.term())?;
    let alone = without_load(&cluster)?;
    let (writes, busy_times) =
        steady::during(&cluster, 0, || block_on(jump(&cluster, setup.duration)))?;
    let (busy, idle): (Vec<_>, Vec<_>) =
        writes.iter().partition(|write| busy_times.iter().any(|time| time.contains(&write.time)));
    let hold = async || saturate(&connect(&cluster).await?, setup.duration / 2).await;
    let (constant, rate) = steady::during(&cluster, 0, || block_on(hold()))?;
    let elections = block_on(cluster.term())? - term;

    let mut figures = vec![figure("constant load: heavy requests done", "1/s", rate)];
    let mut failed = 0.0;
    for (when, writes) in [
        ("without load", alone),
        ("in the idle seconds", Summary::of(idle)),
        ("in the busy seconds", Summary::of(busy)),
        ("under constant load", Summary::of(&constant)),
    ] {
        figures.push(figure(format!("modest client {when}: median"), "ms", writes.median));
        figures.push(figure(format!("modest client {when}: p99"), "ms", writes.p99));
        failed += writes.failed;
    }
    let none = |count, what| if count == 0.0 { Ok(()) } else { Err(format!("{count} {what}")) };
    outcome.case("no leader is lost", none(elections as f64, "new terms"));
    outcome.case("the modest client's writes succeed", none(failed, "have failed"));
    Ok(figures)
}

/// Turns the load off and on, and returns the times since the call in which heavy requests were in flight.
async fn jump(cluster: &MeasuredCluster, duration: Duration) -> Result<Vec<Range<Duration>>> {
    let begun = Instant::now();
    let clients = connect(cluster).await?;
    let mut busy_times = Vec::new();
    while begun.elapsed() < duration {
        sleep(PHASE).await;
        let from = begun.elapsed();
        saturate(&clients, PHASE).await?;
        busy_times.push(from..begun.elapsed());
    }
    Ok(busy_times)
}

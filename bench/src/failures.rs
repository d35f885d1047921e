//! `--only failures`: writes through a follower while the leader is killed or frozen, or runs only
//! a tenth of the time.

use std::thread;
use std::time::{Duration, Instant};

use harness::Outcome;
use rustix::process::Signal;

use crate::Row;
use crate::cluster::MeasuredCluster;
use crate::pace::block_on;
use crate::rounds::{Measurement, Result, Setup, measurement};
use crate::steady::{self, Summary};

const MEMBERS: usize = 3;
/// The duty cycle of a slow leader. Its pause is shorter than the election timeout, so the
/// followers do not replace it.
const STOPPED: Duration = Duration::from_millis(450);
const RUNNING: Duration = Duration::from_millis(50);

pub(crate) fn run(setup: &Setup, _: &mut Outcome) -> Result<Vec<Row>> {
    let duration = Duration::from_secs(if setup.quick { 4 } else { 20 });
    let start = |side: &_| MeasuredCluster::plaintext(side, &setup.work, MEMBERS);
    let mut rows = Vec::new();
    for (title, signal) in [("killed leader", Signal::KILL), ("frozen leader", Signal::STOP)] {
        rows.extend(
            setup.alternate(title, |side| stop(&start(side)?, title, signal, duration / 2))?,
        );
    }
    rows.extend(setup.alternate("slow leader", |side| slow_down(&start(side)?, duration))?);
    Ok(rows)
}

/// Stops the leader for good, and goes on writing for `duration`.
fn stop(
    cluster: &MeasuredCluster,
    title: &str,
    signal: Signal,
    duration: Duration,
) -> Result<Vec<Measurement>> {
    let leader = block_on(cluster.leader())?;
    let (writes, stopped_at) = steady::during(cluster, (leader + 1) % MEMBERS, || {
        thread::sleep(duration / 5);
        cluster.signal(leader, signal)?;
        let stopped_at = Instant::now();
        thread::sleep(duration);
        Ok(stopped_at)
    })?;
    let outage =
        steady::first_success(&writes, stopped_at).ok_or("no later write has succeeded")?;
    let summary = Summary::of(&writes);
    Ok(vec![
        measurement(format!("{title}: first successful write"), "s", outage.as_secs_f64()),
        measurement(format!("{title}: maximum latency"), "s", summary.longest / 1e3),
        measurement(format!("{title}: failed writes"), "count", summary.failed),
        measurement(format!("{title}: all writes"), "count", writes.len() as f64),
    ])
}

/// Writes with a healthy leader, and then for `duration` while that member is stopped repeatedly.
fn slow_down(cluster: &MeasuredCluster, duration: Duration) -> Result<Vec<Measurement>> {
    let leader = block_on(cluster.leader())?;
    let follower = (leader + 1) % MEMBERS;
    let healthy = steady::write_for(cluster, follower, duration / 4)?;
    if block_on(cluster.leader())? != leader {
        return Err("the leader has changed while it was healthy".into());
    }
    let (writes, ()) = steady::during(cluster, follower, || {
        let started_at = Instant::now();
        while started_at.elapsed() < duration {
            cluster.signal(leader, Signal::STOP)?;
            thread::sleep(STOPPED);
            cluster.signal(leader, Signal::CONT)?;
            thread::sleep(RUNNING);
        }
        Ok(())
    })?;
    let half = duration / 2;
    let healthy = Summary::of(&healthy).median;
    let all = Summary::of(&writes);
    let late = Summary::of(writes.iter().filter(|write| write.time >= half)).median;
    Ok(vec![
        measurement("healthy leader: median latency", "ms", healthy),
        measurement(format!("slow leader: median latency over {duration:?}"), "ms", all.median),
        measurement(format!("slow leader: median latency over the last {half:?}"), "ms", late),
        measurement("slow leader: the latter against a healthy leader", "times", late / healthy),
        measurement("slow leader: failed writes", "count", all.failed),
    ])
}

//! Measures the write latency that standbys add in the primary site. Two clusters are measured
//! alternately, one with standbys and one without.
//!
//! Real standbys have machines of their own. So these get the lowest priority, and do not fsync the
//! disk that all members share. The figures are only printed, since they depend on what else the
//! machine does.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use api::etcdserverpb::PutResponse;
use harness::grpc::{Channel, Failure, put_request};
use harness::process;

use super::sites::{SECONDARY, Sites};
use crate::Setup;
use crate::apiserver::TIMEOUT;

const ROUNDS: usize = 21;
const PUTS: usize = 400;
/// The pause after each put, so that the CPUs are not the limit.
const PUT_INTERVAL: Duration = Duration::from_millis(4);

pub(crate) fn run(setup: &Setup, work: &Path) -> Result<(), String> {
    let without = Sites::bootstrap(setup, &setup.quorate, &work.join("without"))?;
    let mut with = Sites::bootstrap(setup, &setup.quorate, &work.join("with"))?;
    with.add_standbys(&["--unsafe-no-fsync"])?;
    for number in SECONDARY {
        lower_priority(with.cluster.try_server(number)?.pid())?;
    }
    let runtime = harness::runtime()?;
    let mut rounds = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        for side in [round % 2, 1 - round % 2] {
            let cluster = &[&without, &with][side].cluster;
            let leader = cluster.endpoint(cluster.leader()?);
            rounds[side].push(runtime.block_on(put_all(&leader))?);
            SECONDARY.into_iter().try_for_each(|number| with.catch_up(number))?;
        }
    }
    [50, 99].into_iter().for_each(|percent| print_figures(percent, &rounds));
    Ok(())
}

/// Each thread has a priority of its own.
fn lower_priority(pid: u32) -> Result<(), String> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).map_err(|e| e.to_string())?;
    let mut renice = Command::new("renice");
    renice.args(["-n", "19", "-p"]).args(threads.flatten().map(|thread| thread.file_name()));
    // It fails for a thread that has ended meanwhile.
    process::run(&mut renice, b"", TIMEOUT).map(drop)
}

/// The milliseconds that each put of a round has taken.
async fn put_all(address: &str) -> Result<Vec<f64>, Failure> {
    let channel = Channel::connect(address).await?;
    let mut times = Vec::new();
    for number in 0..PUTS {
        let put = put_request(&format!("key{number}"), 256);
        let started_at = Instant::now();
        let _: PutResponse = channel.unary("/etcdserverpb.KV/Put", &put).await?;
        times.push(started_at.elapsed().as_secs_f64() * 1e3);
        tokio::time::sleep(PUT_INTERVAL).await;
    }
    Ok(times)
}

fn print_figures(percent: usize, rounds: &[Vec<Vec<f64>>; 2]) {
    let [without, with] = rounds.each_ref().map(|rounds| {
        let figures: Vec<f64> = rounds.iter().map(|times| percentile(times, percent)).collect();
        [25, 50, 75].map(|quartile| percentile(&figures, quartile))
    });
    let text = |[low, median, high]: [f64; 3]| format!("{median:.2} ms ({low:.2} to {high:.2})");
    println!(
        "kube: p{percent} of a put, as median and quartiles of {ROUNDS} rounds: {} without standbys, {} with them: {:+.1} %",
        text(without),
        text(with),
        (with[1] / without[1] - 1.0) * 100.0
    );
}

fn percentile(values: &[f64], percent: usize) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() - 1) * percent / 100]
}

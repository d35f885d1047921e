//! `--only upkeep`: the latency of a steady load while a member compacts, defragments, sends
//! snapshots, lets keys expire, and serves large lists.

mod work;

use std::fmt::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use harness::Outcome;
use harness::server::{Member, Server};
use harness::tools::Tools;

use self::work::{Target, Work};
use crate::keys::connect;
use crate::rounds::Setup;
use crate::steady::{percentiles, puts_and_reads_during};
use crate::{Side, digits, median};

/// How far maintenance may raise the p99.9 of puts above its idle value.
const SLOWDOWN_MAX: f64 = 1.5;

/// The size of a run.
struct Size {
    keys: u64,
    rounds: usize,
    /// Work that ends earlier is repeated.
    duration_min: Duration,
}

/// The result of one kind of work.
#[derive(Clone, Copy)]
struct Measurements {
    /// p50, p99, p99.9 and the maximum, in milliseconds.
    puts: [f64; 4],
    reads: [f64; 4],
    /// How long it took to do the work once.
    seconds: f64,
}

/// Measures both servers, checks quorate, and returns the table as Markdown.
pub(crate) fn run(_: &Tools, setup: &Setup, outcome: &mut Outcome) -> Result<String, String> {
    let Setup { sides: [etcd, quorate], work: dir, quick, .. } = setup;
    // Our results are close to the machine's own pauses, so they need more rounds than etcd's.
    let [etcd_size, our_size] = if *quick { [1, 1] } else { [3, 5] }.map(|rounds| Size {
        keys: 1_000_000,
        rounds,
        duration_min: Duration::from_secs(10),
    });
    let etcd = measure(etcd, dir, &etcd_size)?;
    let quorate = measure(quorate, dir, &our_size)?;
    let etcd_idle = etcd[0].put_tail();
    let our_idle = quorate[0].put_tail();
    let mut table = String::from(
        "| ms | | put p50 | p99 | p99.9 | max | read p50 | p99 | p99.9 | max | put p99.9 / idle | work, s |\n\
         |---|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|\n",
    );
    for (((work, name), etcd), quorate) in Work::ALL.into_iter().zip(etcd).zip(quorate) {
        for (head, measurements, idle) in [(name, etcd, etcd_idle), ("", quorate, our_idle)] {
            let side = if head.is_empty() { "ours" } else { "etcd" };
            let took =
                if work == Work::Idle { "-".to_owned() } else { digits(measurements.seconds) };
            let cells = measurements.cells();
            let slowdown = measurements.put_tail() / idle;
            let _ = writeln!(table, "| {head} | {side} | {cells} | {slowdown:.2} | {took} |");
        }
        if work == Work::Idle {
            continue;
        }
        let idle_bound = format!("{SLOWDOWN_MAX} times its idle value");
        for (what, bound) in
            [(&*idle_bound, SLOWDOWN_MAX * our_idle), ("etcd's idle value", etcd_idle)]
        {
            let tail = quorate.put_tail();
            let result =
                if tail <= bound { Ok(()) } else { Err(format!("{tail:.2} > {bound:.2} ms")) };
            outcome.case(&format!("{name}: p99.9 of puts is below {what}"), result);
        }
    }
    Ok(table)
}

/// Returns the results in the order of [`Work::ALL`].
fn measure(side: &Side, dir: &Path, size: &Size) -> Result<Vec<Measurements>, String> {
    let member = Member::new(dir.join(format!("upkeep-{}", side.name)));
    let _server = Server::start(&side.binary, &member, &[])?;
    let target = Target { binary: &side.binary, member: &member, keys: size.keys };
    let runtime = harness::runtime()?;
    let client = runtime.block_on(connect(&member.endpoint())).map_err(|err| err.to_string())?;
    eprintln!("bench: {} keys in {}", size.keys, side.name);
    runtime.block_on(target.fill(&client)).map_err(|err| err.to_string())?;
    let mut rounds = Work::ALL.map(|_| Vec::new());
    for _ in 0..size.rounds {
        for ((work, name), rounds) in Work::ALL.into_iter().zip(&mut rounds) {
            let failed = |err| format!("{name} in {}: {err}", side.name);
            runtime.block_on(target.prepare(&client, work)).map_err(failed)?;
            let perform = || {
                work::set_idle_priority()?;
                let started_at = Instant::now();
                let mut times = 0;
                while times == 0 || work.is_repeatable() && started_at.elapsed() < size.duration_min
                {
                    runtime.block_on(target.perform(&client, work))?;
                    times += 1;
                }
                Ok(started_at.elapsed().as_secs_f64() / f64::from(times))
            };
            let (latencies, seconds) =
                puts_and_reads_during(&member.endpoint(), size.keys, perform).map_err(failed)?;
            let [puts, reads] = latencies.map(|mut latencies| percentiles(&mut latencies));
            let measurements = Measurements { puts, reads, seconds };
            eprintln!("bench: {name} in {}, {seconds:.1} s: {}", side.name, measurements.cells());
            rounds.push(measurements);
        }
    }
    Ok(rounds.iter().map(|rounds| Measurements::of_rounds(rounds)).collect())
}

impl Measurements {
    /// The median of each percentile, so that one pause of the machine decides nothing, and the
    /// highest maximum.
    fn of_rounds(rounds: &[Self]) -> Self {
        let combine = |pick: fn(&Self) -> [f64; 4]| {
            let [mut p50, mut p99, mut p999, max]: [Vec<f64>; 4] =
                std::array::from_fn(|at| rounds.iter().map(|round| pick(round)[at]).collect());
            let max = max.into_iter().fold(0.0, f64::max);
            [median(&mut p50), median(&mut p99), median(&mut p999), max]
        };
        let seconds = median(&mut rounds.iter().map(|round| round.seconds).collect::<Vec<_>>());
        Self { puts: combine(|round| round.puts), reads: combine(|round| round.reads), seconds }
    }

    /// The p99.9 of puts.
    fn put_tail(&self) -> f64 {
        self.puts[2]
    }

    fn cells(&self) -> String {
        [self.puts, self.reads].map(|measurements| measurements.map(digits).join(" | ")).join(" | ")
    }
}

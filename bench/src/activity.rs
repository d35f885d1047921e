//! `--only activity`: the CPU overhead per request of hot spot tracking and of the access log.
//!
//! The overhead is far smaller than the noise from varying machine speed and request batching. So
//! three servers run side by side, and receive the same request bursts in round-robin order.

mod clients;

use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use harness::Outcome;
use harness::burst::Request;
use harness::server::{Member, Server};
use harness::tools::Tools;
use harness::usage::cpu_seconds;

use self::clients::Clients;
use crate::rounds::Setup;
use crate::{Side, digits, median};

/// The maximum overhead of each feature, as a fraction.
const HOT_SPOTS_MAX: f64 = 0.01;
const ACCESS_LOG_MAX: f64 = 0.03;

const SHORT_PUT: Request = Request::Put { value: &[b'v'; 256] };
/// Each server has this many keys before a load begins.
const KEYS: usize = 10_000;
/// The requests of a burst at full load.
const FULL_BURST: usize = 1000;

/// Bursts of requests.
struct Load {
    title: &'static str,
    request: Request,
    burst_requests: usize,
    bursts: u32,
    /// The time from one burst to the next. With zero, a burst follows as soon as all servers have
    /// answered.
    interval: Duration,
}

const LOADS: [Load; 4] = [
    // A busy cluster in production: a steady rate, and values as large as Kubernetes' objects.
    Load {
        title: "put of 1 KiB, 3,000 a second",
        request: Request::Put { value: &[b'v'; 1024] },
        burst_requests: 12,
        bursts: 500,
        interval: Duration::from_millis(4),
    },
    Load {
        title: "put of 256 bytes, 1,000 at once",
        request: SHORT_PUT,
        burst_requests: FULL_BURST,
        bursts: 100,
        interval: Duration::ZERO,
    },
    Load {
        title: "linearizable range, 1,000 at once",
        request: Request::Range { serializable: false },
        burst_requests: FULL_BURST,
        bursts: 100,
        interval: Duration::ZERO,
    },
    Load {
        title: "serializable range, 1,000 at once",
        request: Request::Range { serializable: true },
        burst_requests: FULL_BURST,
        bursts: 100,
        interval: Duration::ZERO,
    },
];

/// Measures three of our servers under each load, checks the differences, and returns the table as
/// Markdown.
pub(crate) fn run(_: &Tools, setup: &Setup, outcome: &mut Outcome) -> Result<String, String> {
    let Setup { sides: [_, quorate], work, quick, .. } = setup;
    let log = format!("--access-log={}", work.join("access.log").display());
    let flags: [&[&str]; 3] = [&["--enable-hot-spots=false"], &[], &[&log]];
    let rounds = flags.len() * if *quick { 6 } else { 20 };
    let mut table =
        "| server CPU each | neither, us | hot spots | access log |\n|---|---:|---:|---:|\n"
            .to_owned();
    for load in &LOADS {
        let measure = |round| {
            eprintln!("bench: {}, round {} of {rounds}", load.title, round + 1);
            measure(quorate, load, &flags, work, round).map_err(|e| format!("{}: {e}", load.title))
        };
        let costs = (0..rounds).map(measure).collect::<Result<Vec<_>, _>>()?;
        let baseline = median(&mut costs.iter().map(|cost| cost[0]).collect::<Vec<_>>());
        let _ = write!(table, "| {} | {} |", load.title, digits(baseline));
        for (index, name, max) in
            [(1, "hot spots", HOT_SPOTS_MAX), (2, "access log", ACCESS_LOG_MAX)]
        {
            let added: Vec<f64> =
                costs.iter().map(|cost| cost[index] / cost[index - 1] - 1.0).collect();
            let (mean, error) = mean_and_error(&added);
            let summary = format!("{:+.1} ± {:.1} %", mean * 100.0, error * 100.0);
            let _ = write!(table, " {summary} |");
            // The limit of the access log is for production, not for a member that is driven as
            // fast as possible.
            if index == 1 || !load.interval.is_zero() {
                let case = format!("{}: {name} at most {} % more CPU", load.title, max * 100.0);
                outcome.case(&case, if mean <= max { Ok(()) } else { Err(summary) });
            }
        }
        table.push('\n');
    }
    Ok(table)
}

/// The CPU time per request of a new server with each set of flags, in microseconds. Their order
/// changes with `round`.
fn measure(
    quorate: &Side,
    load: &Load,
    flags: &[&[&str]],
    work: &Path,
    round: usize,
) -> Result<Vec<f64>, Box<dyn Error>> {
    let mut servers = Vec::new();
    let mut clients = Vec::new();
    for slot in 0..flags.len() {
        let member = Member::new(work.join(format!("activity-{slot}")));
        servers.push(Server::start(&quorate.binary, &member, flags[(slot + round) % flags.len()])?);
        clients.push(Clients::connect(&member.endpoint(), KEYS)?);
    }
    for clients in &mut clients {
        (0..KEYS / FULL_BURST).try_for_each(|_| clients.burst(SHORT_PUT, FULL_BURST))?;
    }
    // The sampling of the hot spots needs some time to adapt to a load.
    send(&mut clients, load, load.bursts / 4)?;
    let cpu_times =
        || servers.iter().map(|server| cpu_seconds(server.pid())).collect::<Result<Vec<_>, _>>();
    let before = cpu_times()?;
    send(&mut clients, load, load.bursts)?;
    let requests = f64::from(load.bursts) * load.burst_requests as f64;
    let cost = |(after, before): (f64, f64)| (after - before) * 1e6 / requests;
    let mut costs: Vec<f64> = cpu_times()?.into_iter().zip(before).map(cost).collect();
    costs.rotate_right(round % flags.len());
    servers.into_iter().for_each(Server::kill);
    let _ = fs::remove_dir_all(work);
    Ok(costs)
}

/// Sends this many bursts to each server, one server at a time.
fn send(clients: &mut [Clients], load: &Load, bursts: u32) -> std::io::Result<()> {
    let started_at = Instant::now();
    for burst in 0..bursts {
        thread::sleep((load.interval * burst).saturating_sub(started_at.elapsed()));
        for offset in 0..clients.len() {
            let index = (burst as usize + offset) % clients.len();
            clients[index].burst(load.request, load.burst_requests)?;
        }
    }
    Ok(())
}

/// The mean of at least two values, and its standard error.
fn mean_and_error(values: &[f64]) -> (f64, f64) {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
    (mean, (squares / (count - 1.0) / count).sqrt())
}

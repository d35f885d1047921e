//! `--only activity`: what the hot spots and the access log add to the CPU time of a request.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::thread;

use harness::Outcome;
use harness::server::{Member, Server};
use harness::tools::Tools;

use crate::{Load, PUT_1000, Side, digits, drive, load, median};

/// The most that each may add, as a fraction.
const HOT_SPOTS_MAX: f64 = 0.01;
const ACCESS_LOG_MAX: f64 = 0.03;

/// A busy cluster in production: a steady rate, and values as large as Kubernetes' objects.
const STEADY: Load = load(
    "steady",
    "3,000 puts a second of 1 KiB, 500 clients",
    [100, 500],
    "put --key-size 32 --val-size 1024 --key-space-size 1000000 --rate 3000 --total",
    [18_000, 18_000],
);

/// Measures three of our servers under two loads, judges the differences, and returns the table as Markdown.
pub(crate) fn run(
    tools: &Tools,
    [_, ours]: &[Side; 2],
    work: &Path,
    quick: bool,
    outcome: &mut Outcome,
) -> Result<String, String> {
    let log = format!("--access-log={}", work.join("access.log").display());
    let flags: [&[&str]; 3] = [&["--enable-hot-spots=false"], &[], &[&log]];
    let rounds = if quick { 4 } else { 20 };
    let mut table =
        "| server CPU each | neither, us | hot spots | access log |\n|---|---:|---:|---:|\n"
            .to_owned();
    for load in [&STEADY, &Load { quick: 200_000, ..PUT_1000 }] {
        let measure = |round| {
            eprintln!("bench: {}, round {} of {rounds}", load.title, round + 1);
            measure(tools, ours, load, &flags, (work, round))
        };
        let costs = (0..rounds).map(measure).collect::<Result<Vec<_>, _>>()?;
        let neither = median(&mut costs.iter().map(|it| it[0]).collect::<Vec<_>>());
        let _ = write!(table, "| {} | {} |", load.title, digits(neither));
        for (at, name, max) in [(1, "hot spots", HOT_SPOTS_MAX), (2, "access log", ACCESS_LOG_MAX)]
        {
            let added: Vec<f64> = costs.iter().map(|it| it[at] / it[at - 1] - 1.0).collect();
            let (mean, error) = mean_and_error(&added);
            let shown = format!("{:+.1} ± {:.1} %", mean * 100.0, error * 100.0);
            let _ = write!(table, " {shown} |");
            // The limit of the access log is for production, not for a member that is driven as fast as possible.
            if at == 1 || load.name == STEADY.name {
                let case = format!("{}: {name} at most {} % more CPU", load.title, max * 100.0);
                outcome.case(&case, if mean <= max { Ok(()) } else { Err(shown) });
            }
        }
        table.push('\n');
    }
    Ok(table)
}

/// The CPU time per request of a new server with each set of flags. All run at the same time, because changes of the
/// machine's speed are larger than their differences. The order of their starts changes with `round`.
fn measure(
    tools: &Tools,
    ours: &Side,
    load: &Load,
    flags: &[&[&str]],
    (work, round): (&Path, usize),
) -> Result<Vec<f64>, String> {
    let start = |turn: usize| {
        let member = Member::new(work.join(format!("activity-{turn}")));
        Server::start(&ours.binary, &member, flags[(turn + round) % flags.len()])
    };
    let servers = (0..flags.len()).map(start).collect::<Result<Vec<_>, _>>()?;
    let mut costs = thread::scope(|scope| {
        let drive = |server| scope.spawn(move || drive(tools, server, load, "", true));
        let runs: Vec<_> = servers.chunks(1).map(drive).collect();
        let figures = runs.into_iter().map(|run| run.join().expect("a load does not panic"));
        figures.map(|figures| Ok(figures?.cpu_us)).collect::<Result<Vec<_>, String>>()
    })?;
    costs.rotate_right(round % flags.len());
    servers.into_iter().for_each(Server::kill);
    let _ = fs::remove_dir_all(work);
    Ok(costs)
}

/// The mean of at least two values, and its standard error.
fn mean_and_error(values: &[f64]) -> (f64, f64) {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
    (mean, (squares / (count - 1.0) / count).sqrt())
}

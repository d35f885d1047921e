//! `--only activity`: what the hot spots and the access log add to the CPU time of a request.

use std::fmt::Write as _;
use std::path::Path;
use std::thread;

use harness::Outcome;
use harness::server::{Member, Server};
use harness::tools::Tools;

use crate::{LOADS, Side, digits, drive, median};

/// The most that each may add, as a fraction.
const HOT_SPOTS_MAX: f64 = 0.01;
const ACCESS_LOG_MAX: f64 = 0.03;

/// Runs three of our servers at the same time, judges the differences, and returns the table as Markdown.
pub(crate) fn run(
    tools: &Tools,
    [_, ours]: &[Side; 2],
    work: &Path,
    quick: bool,
    outcome: &mut Outcome,
) -> Result<String, String> {
    let log = format!("--access-log={}", work.join("access.log").display());
    let flags: [&[&str]; 3] = [&["--enable-hot-spots=false"], &[], &[&log]];
    let start = |(number, flags)| {
        Server::start(&ours.binary, &Member::new(work.join(format!("activity-{number}"))), flags)
    };
    let servers = flags.into_iter().enumerate().map(start).collect::<Result<Vec<_>, _>>()?;
    let load = LOADS.iter().find(|load| load.name == "put1000").expect("a load of the table");
    let rounds = if quick { 6 } else { 24 };
    let mut costs = Vec::new();
    for round in 0..rounds {
        eprintln!("bench: hot spots and access log, round {} of {rounds}", round + 1);
        // Changes of the machine's speed are larger than the differences, so all servers must meet the same ones.
        let cost = thread::scope(|scope| {
            let drive = |server| scope.spawn(move || drive(tools, server, load, "", true));
            let runs: Vec<_> = servers.chunks(1).map(drive).collect();
            let figures = runs.into_iter().map(|run| run.join().expect("a load does not panic"));
            figures.map(|figures| Ok(figures?.cpu_us)).collect::<Result<Vec<_>, String>>()
        });
        costs.push(cost?);
    }
    let mut table = format!(
        "| {} | server CPU each, us | added | standard error |\n|---|---:|---:|---:|\n",
        load.title
    );
    let cost = |at: usize| digits(median(&mut costs.iter().map(|it| it[at]).collect::<Vec<_>>()));
    let _ = writeln!(table, "| neither | {} | | |", cost(0));
    for (at, name, max) in
        [(1, "hot spots", HOT_SPOTS_MAX), (2, "hot spots and access log", ACCESS_LOG_MAX)]
    {
        let added: Vec<f64> = costs.iter().map(|it| it[at] / it[at - 1] - 1.0).collect();
        let (mean, error) = mean_and_error(&added);
        let [shown, shown_error] = [mean, error].map(|part| format!("{:.1} %", part * 100.0));
        let _ = writeln!(table, "| {name} | {} | {shown} | {shown_error} |", cost(at));
        let result = if mean <= max { Ok(()) } else { Err(format!("{shown} ± {shown_error}")) };
        outcome.case(&format!("{name}: at most {} % more CPU", max * 100.0), result);
    }
    Ok(table)
}

/// The mean of at least two values, and its standard error.
fn mean_and_error(values: &[f64]) -> (f64, f64) {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
    (mean, (squares / (count - 1.0) / count).sqrt())
}

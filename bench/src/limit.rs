//! `--only limit`: both servers beside the limits of the machine, in one table. Its goals are reported, and do not fail the run.

mod engine;
mod keys;
pub(crate) mod machine;

use std::fmt::Write as _;
use std::fs;

use harness::Outcome;
use harness::tools::Tools;

use crate::rounds::Setup;
use crate::{
    Figures, LINEARIZABLE_RANGE, Load, PUT, RANGE, SPREAD_TITLES, WATCH, digits, drive, load,
    median, start_cluster,
};

const PACED_PUT: &str =
    "put --key-size 32 --val-size 256 --key-space-size 1000000 --rate 1000 --total";

const PUT_1: Load = load("", "put, 1 client", [1, 1], PUT, [5000, 2000]);
const PACED: Load = load("", "1,000 puts a second", [10, 10], PACED_PUT, [3000, 2000]);
const PUT_100: Load = load("", "put, 100 clients", [100, 100], PUT, [40_000, 20_000]);
const PUT_1000: Load = load("", "put, 1,000 clients", [100, 1000], PUT, [80_000, 40_000]);
const LINEARIZABLE: Load =
    load("", "linearizable range", [100, 1000], LINEARIZABLE_RANGE, [150_000, 60_000]);
const SERIALIZABLE: Load = load("", "serializable range", [100, 1000], RANGE, [150_000, 60_000]);
const EVENTS: Load =
    Load { weight: 1000, ..load("", "event to 1,000 watchers", [10, 10], WATCH, [2000, 1000]) };
const THREE: Load =
    Load { members: 3, ..load("", "put, three members", [100, 1000], PUT, [40_000, 20_000]) };

/// What our figure should not exceed.
#[derive(Clone, Copy)]
enum Goal {
    Value(f64),
    OfEtcd(f64),
    OfLimit(f64),
    /// The figure is a rate, which should be at least this multiple of etcd's.
    RateOfEtcd(f64),
}

/// The table as Markdown.
struct Table(String);

impl Table {
    fn new() -> Self {
        let [of_etcd, of_ours] = SPREAD_TITLES;
        Self(format!(
            "| | etcd | ours | limit | ours/etcd | ours/limit | goal | met | {of_etcd} | {of_ours} |\n\
             |---|---:|---:|---:|---:|---:|---|---|---:|---:|\n"
        ))
    }

    /// Adds the medians and the spread of the values that etcd and ours have had in their rounds.
    fn row(&mut self, what: &str, mut values: [Vec<f64>; 2], limit: Option<f64>, goal: Goal) {
        let [etcd, ours] = values.each_mut().map(|values| median(values));
        // `median` has sorted the values.
        let [etcd_spread, our_spread] = values.map(|values| match values[..] {
            [lowest, .., highest] => format!("{} to {}", digits(lowest), digits(highest)),
            _ => String::new(),
        });
        let (text, is_met) = match goal {
            Goal::Value(value) => (value.to_string(), ours <= value),
            Goal::OfEtcd(part) => (format!("{part} × etcd"), ours <= part * etcd),
            Goal::OfLimit(part) => {
                (format!("{part} × limit"), limit.is_some_and(|limit| ours <= part * limit))
            }
            Goal::RateOfEtcd(part) => (format!("at least {part} × etcd"), ours >= part * etcd),
        };
        let [limit, of_limit] =
            limit.map(|limit| [digits(limit), format!("{:.1}", ours / limit)]).unwrap_or_default();
        let of_etcd = digits(ours / etcd);
        let met = if is_met { "yes" } else { "no" };
        let etcd = digits(etcd);
        let ours = digits(ours);
        let _ = writeln!(
            self.0,
            "| {what} | {etcd} | {ours} | {limit} | {of_etcd} | {of_limit} | {text} | {met} | {etcd_spread} | {our_spread} |"
        );
    }
}

/// The runs of a load: for each round, the figures of etcd and ours, and the machine's limit.
struct Rounds(Vec<([Figures; 2], f64)>);

impl Rounds {
    /// One figure of each round, for etcd and for ours.
    fn of(&self, figure: fn(&Figures) -> f64) -> [Vec<f64>; 2] {
        [0, 1].map(|side| self.0.iter().map(|(both, _)| figure(&both[side])).collect())
    }

    fn limit(&self) -> Option<f64> {
        Some(median(&mut self.0.iter().map(|(_, limit)| *limit).collect::<Vec<_>>()))
    }
}

struct Run<'a> {
    tools: &'a Tools,
    setup: &'a Setup,
    table: Table,
}

/// Measures everything, and returns the table.
pub(crate) fn run(tools: &Tools, setup: &Setup, outcome: &mut Outcome) -> Result<String, String> {
    fs::create_dir_all(&setup.work).map_err(|e| format!("{}: {e}", setup.work.display()))?;
    let mut run = Run { tools, setup, table: Table::new() };
    outcome.case("puts", run.puts());
    outcome.case("ranges and watches", run.reads());
    outcome.case("many keys", run.keys());
    Ok(run.table.0)
}

impl Run<'_> {
    /// Runs a load on new clusters of both servers in turn, and measures the limit between their turns, so that all three
    /// meet the machine in the same state.
    fn rounds(
        &self,
        load: &Load,
        limit: impl Fn() -> Result<f64, String>,
    ) -> Result<Rounds, String> {
        let folder = self.setup.work.join("clusters");
        let [etcd, ours] = self
            .setup
            .sides
            .each_ref()
            .map(|side| start_cluster(self.tools, side, &folder, load.members));
        let clusters = [etcd?, ours?];
        let count = self.setup.rounds;
        let round = |number| {
            eprintln!("bench: {}, round {number} of {count}", load.title);
            let drive = |side: usize| {
                let servers = Vec::from_iter(clusters[side].servers());
                drive(self.tools, &servers, load, "", self.setup.quick)
            };
            let etcd = drive(0)?;
            let limit = limit()?;
            Ok(([etcd, drive(1)?], limit))
        };
        let rounds = (1..=count).map(round).collect::<Result<_, String>>();
        drop(clusters);
        let _ = fs::remove_dir_all(folder);
        rounds.map(Rounds)
    }

    fn without_limit(&self, load: &Load) -> Result<Rounds, String> {
        self.rounds(load, || Ok(0.0))
    }

    fn cpu_row(&mut self, load: &Load, rounds: &Rounds, limit: Option<f64>, goal: Goal) {
        self.table.row(&format!("{}: CPU, us", load.title), rounds.of(|it| it.cpu_us), limit, goal);
    }

    fn puts(&mut self) -> Result<(), String> {
        let write_and_echo =
            || Ok(machine::synced_write_ms(&self.setup.work)? + machine::echo_ms()?);
        let one =
            self.rounds(&PUT_1, || write_and_echo().map_err(|e: std::io::Error| e.to_string()))?;
        let not_slower = Goal::OfEtcd(1.0);
        self.table.row(
            "put, 1 client: p50, ms",
            one.of(|it| it.p50_ms),
            one.limit(),
            Goal::OfLimit(1.3),
        );
        self.table.row("put, 1 client: p99.9, ms", one.of(|it| it.p999_ms), None, not_slower);
        self.table.row("put, 1 client: maximum, ms", one.of(|it| it.max_ms), None, not_slower);
        let paced = self.without_limit(&PACED)?;
        self.table.row("1,000 puts a second: p50, ms", paced.of(|it| it.p50_ms), None, not_slower);
        self.table.row("1,000 puts a second: p99, ms", paced.of(|it| it.p99_ms), None, not_slower);
        self.cpu_row(&PUT_1, &one, None, Goal::OfEtcd(0.25));
        for (load, part) in [(&PUT_100, 0.125), (&PUT_1000, 0.1), (&THREE, 0.125)] {
            self.cpu_row(load, &self.without_limit(load)?, None, Goal::OfEtcd(part));
        }
        Ok(())
    }

    fn reads(&mut self) -> Result<(), String> {
        for (load, multiple) in [(&LINEARIZABLE, 1.7), (&SERIALIZABLE, 1.23)] {
            let rounds =
                self.rounds(load, || engine::cpu_us(self.tools, load, self.setup.quick))?;
            self.cpu_row(load, &rounds, rounds.limit(), Goal::OfLimit(multiple));
        }
        let events = self.without_limit(&EVENTS)?;
        self.cpu_row(&EVENTS, &events, None, Goal::OfEtcd(0.12));
        let rates = events.of(|it| it.rate / 1e3);
        self.table.row(
            "events to 1,000 watchers: thousands a second",
            rates,
            None,
            Goal::RateOfEtcd(4.0),
        );
        Ok(())
    }

    fn keys(&mut self) -> Result<(), String> {
        let (count, name) =
            if self.setup.quick { (100_000, "100,000") } else { (1_000_000, "a million") };
        let [etcd, ours, limits] =
            keys::measure(self.tools, &self.setup.sides, &self.setup.work, count)?;
        let mut row = |what: &str, figure: fn(&keys::Figures) -> f64, goal| {
            let both = [vec![figure(&etcd)], vec![figure(&ours)]];
            self.table.row(
                &format!("{name} keys: {what}"),
                both,
                Some(figure(&limits)),
                Goal::Value(goal),
            );
        };
        row("memory after loading, MB", |it| it.loaded_mb, 70.0);
        row("memory after a restart, MB", |it| it.restarted_mb, 70.0);
        row("SIGKILL to healthy, s", |it| it.restart_seconds, 0.2);
        row("all in one JSON answer, s", |it| it.list_seconds, 1.2);
        row("memory for that answer, MB", |it| it.list_mb, 400.0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_both_ratios_its_verdict_and_its_spread() {
        let mut table = Table(String::new());
        table.row("put", [vec![9.0, 7.0, 8.0], vec![2.0, 5.0, 1.5]], Some(1.0), Goal::OfLimit(1.3));
        table.row("events", [vec![2.0], vec![8.0]], None, Goal::RateOfEtcd(4.0));
        let expected = [
            "| put | 8.00 | 2.00 | 1.00 | 0.250 | 2.0 | 1.3 × limit | no | 7.00 to 9.00 | 1.50 to 5.00 |",
            "| events | 2.00 | 8.00 |  | 4.00 |  | at least 4 × etcd | yes |  |  |",
        ];
        assert_eq!(table.0.lines().collect::<Vec<_>>(), expected);
    }
}

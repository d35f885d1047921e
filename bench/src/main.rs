//! `cargo xtask bench`: compares etcd v3.7.5 with quorate on the same machine under the same load,
//! in turn.
//!
//! The load comes from etcd's own benchmark tool. The comparison covers throughput, latency
//! percentiles, the CPU time of the server processes per operation, their anonymous memory with
//! many keys, and the times of a first start and of a restart after SIGKILL. `tls` adds mTLS and
//! RBAC, and `proxy` compares the gRPC proxies. The [`SCENARIOS`] have clients of their own: the
//! load of a Kubernetes cluster, long lists, noisy neighbours, failing leaders, overload, a large
//! database, many leases, high-latency links, slow disks, each thread's load and a member's
//! resource usage.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

mod activity;
mod chart;
mod cluster;
mod counters;
mod device;
mod disks;
mod failures;
mod filled;
mod keys;
mod kubernetes;
mod large;
mod leases;
mod links;
mod manual;
mod memory;
mod neighbours;
mod nodes;
mod overload;
mod pace;
mod pages;
mod proxy;
mod rounds;
mod scale;
mod sizing;
mod stalls;
mod steady;
mod table;
mod threads;
mod tls;
mod upkeep;
mod values;

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::thread;
use std::time::{Duration, Instant};

use harness::process;
use harness::server::{Member, Server};
use harness::tools::{self, Tools};
use harness::usage::cpu_seconds;
use harness::{Cluster, Outcome};
use lexopt::prelude::{Long, ValueExt as _};

use self::rounds::{Setup, measurement};
use self::table::{Row, digits};

const USAGE: &str = "\
usage: cargo xtask bench [--quick] [--ours PATH] [--etcd PATH] [--markdown FILE] [--only NAME,...]
       cargo xtask bench --update-manual [--ours PATH] [--etcd PATH] [--pgo PATH] [--only NAME,...]
  --update-manual  measure the tables of docs/trust/performance.md again, and redraw its chart
  --only NAME  the benchmarks to run; bench/README.md describes them
  --quick      one short round, which only shows that a benchmark works
  --rounds N   the runs of each server, whose median and range are printed (3)
  --pgo PATH   a server from `cargo xtask dist --pgo`, which --only pgo compares with the release build
with --only kubernetes, pgo or nodes:
  --nodes N    the size of the Kubernetes cluster, or where the search begins (3000)
  --seconds N  the length of a run (45)
with --only kubernetes, nodes or large:
  --kubernetes RELEASE  the release whose requests are sent, 1.37 or 1.38 (1.38)
with --only overload or large, which run only our server and take --seconds, too (300, 45):
  --gigabytes N  the size of the large database (30)
  --rounds N     how often large runs its load without a snapshot and with one (3)
with --only leases, which takes --rounds (1) and --seconds (300), too:
  --leases N   the number of leases (100000)
with --only threads or sizing, which run only our server and take --kubernetes, too:
  --nodes N    the size of the Kubernetes cluster (100000, 500)
  --gigabytes N  store at most so many whole gigabytes, without changing the rates (0.3, all)
with --only sizing, which takes --rounds (1) and --seconds (125), too:
  --endpoints URL,...  use this empty cluster, with $ETCDCTL_CACERT, $ETCDCTL_CERT and $ETCDCTL_KEY
--only links or disks takes --rounds (3), and --seconds (15, 12) for each load";
const NEEDS_PGO: &str =
    "the benchmark pgo needs --pgo PATH, a server from `cargo xtask dist --pgo`";

/// A comparison that returns a table of its own.
type LongRun = fn(&Tools, &Setup, &mut Outcome) -> Result<String, String>;

/// These take many minutes, so they run only if they are named.
const LONG_RUNS: [(&str, LongRun); 3] =
    [("upkeep", upkeep::run), ("scale", scale::run), ("activity", activity::run)];

/// A comparison that needs nothing but the two servers, and runs them in alternating rounds.
type Scenario = fn(&Setup, &mut Outcome) -> rounds::Result<Vec<Row>>;

/// These, too, run only if they are named.
const SCENARIOS: [(&str, Scenario); 15] = [
    ("kubernetes", kubernetes::run),
    ("pgo", kubernetes::run),
    ("stalls", stalls::run),
    ("values", values::run),
    ("nodes", nodes::run),
    ("pages", pages::run),
    ("neighbours", neighbours::run),
    ("failures", failures::run),
    ("overload", overload::run),
    ("large", large::run),
    ("leases", leases::run),
    ("links", links::run),
    ("disks", disks::run),
    ("threads", threads::run),
    ("sizing", sizing::run),
];

#[derive(Default)]
struct Options {
    quorate: Option<PathBuf>,
    etcd: Option<PathBuf>,
    pgo: Option<PathBuf>,
    rounds: Option<u64>,
    nodes: Option<u64>,
    kubernetes: workload::Release,
    seconds: Option<u64>,
    gigabytes: Option<u64>,
    leases: Option<u64>,
    markdown: Option<PathBuf>,
    only: Vec<String>,
    endpoints: Vec<String>,
    quick: bool,
    update_manual: bool,
}

impl Options {
    fn rounds(&self, name: &str) -> usize {
        self.rounds.unwrap_or(if self.quick || matches!(name, "leases" | "sizing") { 1 } else { 3 })
            as usize
    }

    fn is_selected(&self, name: &str) -> bool {
        self.only.is_empty() || self.names(name)
    }

    fn names(&self, name: &str) -> bool {
        self.only.iter().any(|selected| selected == name)
    }
}

/// One load of the benchmark tool.
struct Load {
    name: &'static str,
    title: &'static str,
    conns: u32,
    clients: u32,
    /// The command of the tool, which ends with the flag for the size.
    command: &'static str,
    /// The size in a full run, and in a quick one.
    full: u64,
    quick: u64,
    /// The members of the cluster. The tool uses all of them as endpoints.
    members: usize,
    /// Operations per unit of the size. For example, a put to a key with 1,000 watchers is 1,000
    /// events.
    weight: u64,
}

const PUT: &str = "put --key-size 32 --val-size 256 --key-space-size 1000000 --total";
const RANGE: &str = "range bench --consistency s --total";
const LINEARIZABLE_RANGE: &str = "range bench --consistency l --total";
const WATCH: &str = "watch --streams 10 --watch-per-stream 100 --watched-key-total 1 --put-total";

const PUT_1000: Load =
    load("put1000", "put, 1,000 clients, 100 connections", [100, 1000], PUT, [300_000, 50_000]);

const LOADS: &[Load] = &[
    load("put1", "put, 1 client", [1, 1], PUT, [10_000, 3_000]),
    load("put100", "put, 100 clients, 100 connections", [100, 100], PUT, [100_000, 20_000]),
    PUT_1000,
    load(
        "rangel",
        "linearizable range, 1,000 clients",
        [100, 1000],
        LINEARIZABLE_RANGE,
        [300_000, 60_000],
    ),
    load("ranges", "serializable range, 1,000 clients", [100, 1000], RANGE, [300_000, 60_000]),
    Load {
        weight: 1_000,
        ..load("watch", "watch events, 1,000 watchers of one key", [10, 10], WATCH, [4_000, 1_000])
    },
    Load {
        members: 3,
        ..load("three", "put, three members, 1,000 clients", [100, 1000], PUT, [100_000, 30_000])
    },
];

/// A load on one member, with the sizes of a full and of a quick run.
const fn load(
    name: &'static str,
    title: &'static str,
    [conns, clients]: [u32; 2],
    command: &'static str,
    [full, quick]: [u64; 2],
) -> Load {
    Load { name, title, conns, clients, command, full, quick, members: 1, weight: 1 }
}

impl Load {
    fn size(&self, quick: bool) -> u64 {
        if quick { self.quick } else { self.full }
    }

    /// The arguments of the benchmark tool.
    fn args(&self, size: u64) -> String {
        format!("--conns {} --clients {} {} {size}", self.conns, self.clients, self.command)
    }
}

/// The maximum CPU time of all members for a put through three members, as a fraction of etcd's.
const THREE_CPU_MAX: f64 = 0.5;

/// The results of one server under one load.
#[derive(Default)]
struct Measurements {
    rate: f64,
    p50_ms: f64,
    p99_ms: f64,
    cpu_us: f64,
}

impl Measurements {
    /// Names the results for a table. The CPU time comes last.
    fn named(&self, load: &Load) -> Vec<rounds::Measurement> {
        let named = |what, unit, value| measurement(format!("{}: {what}", load.title), unit, value);
        let mut measurements = vec![named("throughput", "1/s", self.rate)];
        if load.weight == 1 {
            measurements.extend([named("p50", "ms", self.p50_ms), named("p99", "ms", self.p99_ms)]);
        }
        measurements.push(named("server CPU time per operation", "us", self.cpu_us));
        measurements
    }
}

struct Side {
    name: &'static str,
    binary: PathBuf,
}

/// A comparison of two servers, with its results so far.
struct Comparison<'a> {
    tools: &'a Tools,
    setup: &'a Setup,
    rows: Vec<Row>,
    outcome: &'a mut Outcome,
}

fn main() -> ExitCode {
    harness::main(USAGE, parse, run)
}

/// The results of the benchmarks that one command line names.
#[derive(Default)]
struct Results {
    rows: Vec<Row>,
    /// All tables as Markdown, including those of the [`LONG_RUNS`], which have no rows.
    tables: Vec<String>,
}

impl Results {
    fn add_table(&mut self, table: String) {
        println!("{table}");
        self.tables.push(table);
    }

    fn add_rows(&mut self, sides: &[Side; 2], rows: Vec<Row>) {
        self.add_table(table::markdown(sides.each_ref().map(|side| side.name), &rows));
        self.rows.extend(rows);
    }
}

/// Returns whether all checks of the benchmarks have passed.
///
/// # Errors
/// A tool is missing, or a server does not start.
fn run(options: Options) -> Result<bool, String> {
    let started_at = Instant::now();
    let mut outcome = Outcome::default();
    if options.update_manual {
        manual::update(&options, &mut outcome)?;
    } else {
        let tables = measure(&options, &mut outcome)?.tables.join("\n");
        if let Some(path) = &options.markdown {
            let run = if options.quick { "A quick run" } else { "Measured" };
            write(path, &format!("{run} on {}.\n\n{tables}", table::machine()))?;
        }
    }
    Ok(outcome.finish("bench", started_at))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    fs::write(path, text).map_err(|err| format!("{}: {err}", path.display()))?;
    println!("written to {}", path.display());
    Ok(())
}

/// Runs the chosen benchmarks, and prints their tables.
fn measure(options: &Options, outcome: &mut Outcome) -> Result<Results, String> {
    let is_scenario = |name: &String| SCENARIOS.iter().any(|(other, _)| other == name);
    let needs_tools = options.only.is_empty() || !options.only.iter().all(is_scenario);
    let needs_etcd = options.only.iter().any(|name| !matches!(&**name, "threads" | "sizing"));
    let tools = match needs_tools || (needs_etcd && options.etcd.is_none()) {
        true => tools::prepare(&mut outcome.skipped)?,
        false => tools::folders()?,
    };
    if needs_tools && !tools.bin("benchmark").exists() {
        return Err("etcd's benchmark tool is not there".to_owned());
    }
    let mut results = Results::default();
    let has_own_table =
        |name: &String| is_scenario(name) || LONG_RUNS.iter().any(|(other, _)| other == name);
    if options.only.is_empty() || !options.only.iter().all(has_own_table) {
        let setup = setup(&tools, options, "loads")?;
        results.add_rows(&setup.sides, compare_servers(&tools, &setup, options, outcome)?);
    }
    for (name, run) in LONG_RUNS.iter().filter(|(name, _)| options.names(name)) {
        let setup = setup(&tools, options, name)?;
        results.add_table(run(&tools, &setup, outcome)?);
        let _ = fs::remove_dir_all(&setup.work);
    }
    for (name, run) in SCENARIOS.iter().filter(|(name, _)| options.names(name)) {
        let setup = setup(&tools, options, name)?;
        let failed_before = outcome.failed;
        results.add_rows(&setup.sides, run(&setup, outcome).map_err(|err| err.to_string())?);
        if outcome.failed == failed_before {
            let _ = fs::remove_dir_all(&setup.work);
        } else {
            println!("The members' logs are in {}.", setup.work.display());
        }
    }
    Ok(results)
}

/// Returns the two servers that the benchmark `name` compares, with the baseline first.
fn sides(tools: &Tools, options: &Options, name: &str) -> Result<[Side; 2], String> {
    let quorate = Side { name: "ours", binary: harness::our_binary(options.quorate.clone())? };
    if name == "pgo" {
        return Ok([quorate, Side { name: "pgo", binary: options.pgo.clone().ok_or(NEEDS_PGO)? }]);
    }
    let etcd = options.etcd.clone().unwrap_or_else(|| tools.bin("etcd"));
    Ok([Side { name: "etcd", binary: etcd }, quorate])
}

/// Prepares a scenario or a long run. Sizes that the options do not give are those of a full or of
/// a quick run.
fn setup(tools: &Tools, options: &Options, name: &str) -> Result<Setup, String> {
    let sides = sides(tools, options, name)?;
    let work = tools.work.join("bench");
    let _ = fs::remove_dir_all(&work);
    let quick = options.quick;
    let rounds = options.rounds(name);
    let nodes = options.nodes.unwrap_or(match name {
        "threads" => 100_000,
        _ if quick => 200,
        "sizing" => 500,
        _ => 3000,
    });
    let seconds = match name {
        "overload" | "leases" => 300,
        "links" => 15,
        "disks" => 12,
        "sizing" => 125,
        _ => 45,
    };
    let duration = Duration::from_secs(options.seconds.unwrap_or(if quick { 6 } else { seconds }));
    let bytes = match name {
        "threads" => 3e8,
        _ if quick => 1e8,
        _ => 3e10,
    };
    let large_bytes = options.gigabytes.map_or(bytes as u64, |gigabytes| gigabytes * 1_000_000_000);
    let leases = options.leases.unwrap_or(if quick { 2000 } else { 100_000 });
    let kubernetes = options.kubernetes;
    let endpoints = options.endpoints.clone();
    Ok(Setup {
        sides,
        work,
        quick,
        rounds,
        nodes,
        duration,
        kubernetes,
        large_bytes,
        leases,
        endpoints,
    })
}

/// Compares the complete servers.
fn compare_servers(
    tools: &Tools,
    setup: &Setup,
    options: &Options,
    outcome: &mut Outcome,
) -> Result<Vec<Row>, String> {
    let mut comparison = Comparison { tools, setup, rows: Vec::new(), outcome };
    for members in [1, 3] {
        let loads =
            LOADS.iter().filter(|load| load.members == members && options.is_selected(load.name));
        comparison.measure_loads(&loads.collect::<Vec<_>>())?;
    }
    if options.is_selected("start") {
        comparison.measure_start()?;
    }
    if options.is_selected("keys") {
        comparison.measure_keys()?;
    }
    if options.is_selected("tls") {
        tls::run(&mut comparison)?;
    }
    if options.is_selected("proxy") {
        proxy::run(&mut comparison)?;
    }
    let _ = fs::remove_dir_all(&setup.work);
    Ok(comparison.rows)
}

fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options::default();
    while let Some(arg) = args.next()? {
        match arg {
            Long("quick") => options.quick = true,
            Long("ours") => options.quorate = Some(args.value()?.into()),
            Long("etcd") => options.etcd = Some(existing_path(&mut args, "etcd")?),
            Long("pgo") => options.pgo = Some(existing_path(&mut args, "pgo")?),
            Long("update-manual") => options.update_manual = true,
            Long("rounds") => options.rounds = Some(number(&mut args, "rounds", 1..=99)?),
            Long("nodes") => options.nodes = Some(number(&mut args, "nodes", kubernetes::NODES)?),
            Long("kubernetes") => options.kubernetes = args.value()?.parse()?,
            Long("seconds") => options.seconds = Some(number(&mut args, "seconds", 6..=3600)?),
            Long("leases") => options.leases = Some(number(&mut args, "leases", 1..=1_000_000)?),
            Long("gigabytes") => {
                options.gigabytes = Some(number(&mut args, "gigabytes", 1..=1000)?)
            }
            Long("endpoints") => {
                options.endpoints = args.value()?.string()?.split(',').map(str::to_owned).collect();
            }
            Long("markdown") => options.markdown = Some(args.value()?.into()),
            Long("only") => {
                options.only = names(&args.value()?.string()?)?;
            }
            _ => return Err(arg.unexpected()),
        }
    }
    if !options.endpoints.is_empty() && options.only != ["sizing"] {
        return Err("--endpoints needs --only sizing".into());
    }
    Ok(options)
}

fn existing_path(args: &mut lexopt::Parser, name: &str) -> Result<PathBuf, lexopt::Error> {
    let path = PathBuf::from(args.value()?);
    Ok(path.canonicalize().map_err(|err| format!("--{name} {}: {err}", path.display()))?)
}

/// Reads the value of `--only`. A wrong name is rejected before anything is built.
fn names(list: &str) -> Result<Vec<String>, String> {
    let mut valid_names: Vec<_> = LOADS.iter().map(|load| load.name).collect();
    valid_names.extend(["start", "keys", "tls", "proxy"]);
    valid_names.extend(LONG_RUNS.map(|(name, _)| name));
    valid_names.extend(SCENARIOS.map(|(name, _)| name));
    match list.split(',').find(|name| !valid_names.contains(name)) {
        Some(name) => {
            Err(format!("--only has no {name:?}; choose from {}", valid_names.join(", ")))
        }
        None => Ok(list.split(',').map(str::to_owned).collect()),
    }
}

/// Reads the value of the option `name`, which must lie in `range`.
fn number(
    args: &mut lexopt::Parser,
    name: &str,
    range: RangeInclusive<u64>,
) -> Result<u64, lexopt::Error> {
    let number = args.value()?.parse().ok().filter(|number| range.contains(number));
    let advice = || format!("give --{name} a number from {} to {}", range.start(), range.end());
    Ok(number.ok_or_else(advice)?)
}

impl Comparison<'_> {
    /// Runs each load against one server and then against the other. Both stay up all the time, so
    /// that both meet the machine in the same state.
    fn measure_loads(&mut self, loads: &[&Load]) -> Result<(), String> {
        let Self { tools, setup, rows, outcome } = self;
        let Some(members) = loads.first().map(|load| load.members) else { return Ok(()) };
        let mut clusters = BTreeMap::new();
        for side in &setup.sides {
            clusters.insert(side.name, start_cluster(tools, side, &setup.work, members)?);
        }
        for load in loads {
            let medians = setup.alternate(load.title, |side| {
                let servers = Vec::from_iter(clusters[side.name].servers());
                let measurements = drive(tools, &servers, load, "", setup.quick);
                let name = format!("{} against {}", load.title, side.name);
                outcome.case(&name, measurements.as_ref().map(drop).map_err(Clone::clone));
                Ok(measurements.unwrap_or_default().named(load))
            });
            rows.extend(medians.map_err(|err| err.to_string())?);
            if members > 1
                && let Some(cpu) = rows.last()
            {
                let ratio = cpu.candidate / cpu.baseline;
                let result =
                    if ratio <= THREE_CPU_MAX { Ok(()) } else { Err(format!("{ratio:.2}")) };
                outcome.case(
                    &format!("{}: at most {THREE_CPU_MAX} of etcd's CPU", load.title),
                    result,
                );
            }
        }
        Ok(())
    }

    fn measure_start(&mut self) -> Result<(), String> {
        const STARTS: usize = 5;
        let mut medians = Vec::new();
        for side in &self.setup.sides {
            eprintln!("bench: first start of {}", side.name);
            let mut times = Vec::new();
            for i in 0..STARTS {
                let member = Member::new(self.setup.work.join(format!("start-{}-{i}", side.name)));
                let server = Server::start(&side.binary, &member, &[])?;
                times.push(server.started_in.as_secs_f64());
                server.kill();
            }
            medians.push(median(&mut times));
        }
        let what = "first start to serving".to_owned();
        self.rows.push(Row::new(what, "s", medians[0], medians[1]));
        Ok(())
    }

    /// Measures the memory with many keys, and the time from SIGKILL until the server is healthy
    /// again.
    fn measure_keys(&mut self) -> Result<(), String> {
        let Self { tools, setup: Setup { sides, work, quick, .. }, rows, .. } = self;
        let keys = if *quick { 100_000 } else { 1_000_000 };
        let etcd = filled::measure(tools, &sides[0], work, keys)?;
        let quorate = filled::measure(tools, &sides[1], work, keys)?;
        let measures = [("anonymous memory", "MB"), ("SIGKILL to healthy", "s")];
        for (index, (what, unit)) in measures.into_iter().enumerate() {
            let what = format!("{keys} keys of 32+256 bytes: {what}");
            rows.push(Row::new(what, unit, etcd[index], quorate[index]));
        }
        Ok(())
    }
}

/// Starts a cluster with this many members, which has the key that the loads of ranges read.
fn start_cluster(
    tools: &Tools,
    side: &Side,
    work: &Path,
    members: usize,
) -> Result<Cluster, String> {
    let member = |number| {
        let dir = work.join(format!("{}-{members}-{number}", side.name));
        Member::named(&format!("n{number}"), dir)
    };
    let cluster = Cluster::found(&side.binary, (1..=members).map(member), &[])?;
    put_key(tools, &cluster.endpoints())?;
    Ok(cluster)
}

/// Writes the key that the loads of ranges read.
fn put_key(tools: &Tools, endpoints: &str) -> Result<(), String> {
    let mut put = tools.etcdctl(endpoints);
    put.args(["put", "bench", &"v".repeat(256)]);
    process::run(&mut put, b"", Duration::from_secs(10))?.success("etcdctl put").map(drop)
}

/// Runs a load. `options` precede its arguments.
fn drive(
    tools: &Tools,
    servers: &[&Server],
    load: &Load,
    options: &str,
    quick: bool,
) -> Result<Measurements, String> {
    let size = load.size(quick);
    let cpu_time =
        || servers.iter().map(|server| cpu_seconds(server.pid())).sum::<Result<f64, _>>();
    let before = cpu_time()?;
    let args = format!("{options}{}", load.args(size));
    let endpoints: Vec<String> = servers.iter().map(|server| server.endpoint()).collect();
    let report = benchmark(tools, &endpoints.join(","), &args)?;
    settle();
    let cpu = cpu_time()? - before;
    let mut measurements = read_report(&report)?;
    measurements.cpu_us = cpu * 1e6 / (size * load.weight) as f64;
    Ok(measurements)
}

/// Waits until acknowledged data is committed to the backend, because the CPU time for that belongs
/// to the load.
fn settle() {
    thread::sleep(Duration::from_millis(300));
}

fn benchmark(tools: &Tools, endpoints: &str, args: &str) -> Result<String, String> {
    let mut command = Command::new(tools.bin("benchmark"));
    command.args(["--precise", "--endpoints", endpoints]).args(args.split(' '));
    let report = process::run(&mut command, b"", Duration::from_secs(900))?;
    report.success("benchmark")
}

/// Reads the last report in the tool's output. A watch run first prints one about the creation of
/// its watches.
fn read_report(text: &str) -> Result<Measurements, String> {
    if text.contains("Error distribution") {
        return Err(format!("requests failed: {}", process::last_lines(text, 3)));
    }
    let number_after = |marker: &str| {
        let rest = &text[text.rfind(marker)? + marker.len()..];
        rest.split_whitespace().next()?.parse::<f64>().ok()
    };
    let rate = number_after("Requests/sec:").ok_or("no rate in the benchmark's report")?;
    let [p50_ms, p99_ms] =
        [" 50% in", " 99% in"].map(|marker| number_after(marker).unwrap_or_default() * 1e3);
    Ok(Measurements { rate, p50_ms, p99_ms, cpu_us: 0.0 })
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{names, parse, read_report};
    use workload::Release;

    #[test]
    fn the_newest_release_of_kubernetes_is_modelled_unless_another_is_named() {
        let release = |args: &[&str]| {
            let options = parse(lexopt::Parser::from_args(args));
            options.map(|options| options.kubernetes).map_err(|err| err.to_string())
        };
        assert_eq!(release(&[]), Ok(Release::V1_38));
        assert_eq!(release(&["--kubernetes", "1.37"]), Ok(Release::V1_37));
        assert!(release(&["--kubernetes", "1.36"]).is_err_and(|it| it.contains("1.37 or 1.38")));
    }

    #[test]
    fn an_unknown_name_is_rejected_with_the_valid_ones() {
        assert_eq!(names("put1,tls,upkeep,overload").map(|names| names.len()), Ok(4));
        assert!(names("put1,node").is_err_and(|text| text.contains(" nodes,")));
    }

    #[test]
    fn the_last_report_counts() {
        let text = "Watch creation summary:\n  Requests/sec:\t11.5\n  50% in 0.5 secs.\n  99% in 0.9 secs.\n\
            Watch events received summary:\n  Requests/sec:\t1250.5\n  50% in 0.0005 secs.\n  99% in 0.002 secs.\n  99.9% in 0.1 secs.\n";
        let measurements = read_report(text).expect("a report");
        assert_eq!(
            (measurements.rate, measurements.p50_ms, measurements.p99_ms),
            (1250.5, 0.5, 2.0)
        );
        assert!(read_report("Requests/sec: 5\nError distribution:\n  [3] no").is_err());
    }
}

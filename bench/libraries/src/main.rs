//! Compares the CPU time of our libraries with that of their peers, and prints a table.
//!
//! Each measurement is a process of its own. The libraries take turns, and each round begins with
//! another one, so that a change in the machine's speed affects all alike.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};

use libraries::Result;
use libraries::requests::{KEYS, WATCHING};

const USAGE: &str = "usage: libraries raft | libraries client PATH_OF_ETCD";
const ROUNDS: usize = 9;
/// How many tasks share a client under load.
const CALLERS: u64 = 64;

/// A library: its name, and the program that measures it with its last arguments.
type Library = (&'static str, &'static str, &'static [&'static str]);

fn main() -> Result {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [part] if part == "raft" => compare_raft(),
        [part, etcd] if part == "client" => compare_clients(etcd),
        _ => Err(USAGE.into()),
    }
}

fn compare_raft() -> Result {
    let libraries: [Library; _] = [
        ("`raft`", "on-raft", &[]),
        ("raft-rs", "on-raft-rs", &["bundled"]),
        ("raft-rs, log without a lock", "on-raft-rs", &["unlocked"]),
        ("openraft", "on-openraft", &[]),
    ];
    print_head("µs for each commit", &libraries);
    for (name, writers, entries) in [("1 writer", 1, 10_000), ("256 writers", 256, 100_000)] {
        for bytes in [16, 4096] {
            let arguments = [writers, bytes, entries].map(|number: u64| number.to_string());
            print_row(&format!("{name}, {bytes} bytes"), &libraries, |&(_, program, last)| {
                Process::start(sibling(program)?.args(&arguments).args(last))?.figure()
            })?;
        }
    }
    Ok(())
}

fn compare_clients(etcd: &str) -> Result {
    let libraries: [Library; _] =
        [("`client`", "on-client", &[]), ("etcd-client", "on-etcd-client", &[])];
    let directory = tempfile::tempdir()?;
    let listeners = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let endpoint = format!("http://{}", listeners[0].local_addr()?);
    let peer_url = format!("http://{}", listeners[1].local_addr()?);
    drop(listeners);
    let mut server = Command::new(etcd);
    server.args(["--listen-client-urls", &endpoint, "--advertise-client-urls", &endpoint]);
    server.args(["--listen-peer-urls", &peer_url, "--unsafe-no-fsync", "--log-level=fatal"]);
    let _server = Process::start(server.arg("--data-dir").arg(directory.path()))?;

    let start = |program: &str, operation: &str, callers: u64, count: u64| {
        let numbers = [callers, count].map(|number| number.to_string());
        Process::start(sibling(program)?.args([&endpoint, operation]).args(numbers))
    };
    let write = |count| start("on-client", "put", CALLERS, count)?.figure();
    write(KEYS)?;
    print_head("µs for each operation", &libraries);
    let loads = [
        ("put, 1 caller".to_owned(), "put", 1, 2000),
        (format!("put, {CALLERS} callers"), "put", CALLERS, 5000),
        ("get, 1 caller".to_owned(), "get", 1, 2000),
        (format!("get, {CALLERS} callers"), "get", CALLERS, 5000),
        (format!("list of {KEYS} keys"), "list", 1, 20),
        (format!("watch event, {CALLERS} writers"), "watch", 1, 5000),
    ];
    for (name, operation, callers, count) in loads {
        print_row(&name, &libraries, |&(_, program, _)| {
            let mut process = start(program, operation, callers, count)?;
            if operation == "watch" {
                if process.line()? != WATCHING {
                    return Err("the watch has not begun".into());
                }
                write(count)?;
            }
            process.figure()
        })?;
    }
    Ok(())
}

fn print_head(unit: &str, libraries: &[Library]) {
    let names: Vec<_> = libraries.iter().map(|&(name, ..)| name).collect();
    println!("| {unit} | {} | ours / fastest peer |", names.join(" | "));
    println!("| -- |{}", " -: |".repeat(libraries.len() + 1));
}

/// Prints the median of each library. Ours is the first.
fn print_row(
    name: &str,
    libraries: &[Library],
    measure: impl Fn(&Library) -> Result<u64>,
) -> Result {
    let mut figures = vec![Vec::new(); libraries.len()];
    for round in 0..ROUNDS {
        for turn in 0..libraries.len() {
            let position = (round + turn) % libraries.len();
            figures[position].push(measure(&libraries[position])?);
        }
    }
    let median = |mut nanos: Vec<u64>| *nanos.select_nth_unstable(ROUNDS / 2).1 as f64 / 1000.0;
    let medians: Vec<_> = figures.into_iter().map(median).collect();
    let fastest_peer = medians[1..].iter().copied().fold(f64::INFINITY, f64::min);
    let cells: Vec<_> = medians.iter().map(|micros| format!("{micros:.2}")).collect();
    println!("| {name} | {} | {:.2} |", cells.join(" | "), medians[0] / fastest_peer);
    Ok(())
}

/// Returns the command for a program that was built with this one.
fn sibling(program: &str) -> Result<Command> {
    Ok(Command::new(std::env::current_exe()?.with_file_name(program)))
}

/// A process that is killed when it is dropped.
struct Process {
    child: Child,
    output: BufReader<std::process::ChildStdout>,
}

impl Process {
    fn start(command: &mut Command) -> Result<Self> {
        let child = command.stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| format!("cannot start {command:?}: {error}"))?;
        let output = BufReader::new(child.stdout.take().expect("the output is a pipe"));
        Ok(Self { child, output })
    }

    fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        Ok(line.trim_end().to_owned())
    }

    /// Returns the nanoseconds for each operation, if the process has found its results right.
    fn figure(mut self) -> Result<u64> {
        let line = self.line()?;
        if !self.child.wait()?.success() {
            return Err("a measurement has failed".into());
        }
        Ok(line.parse()?)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

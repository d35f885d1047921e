//! `cargo xtask cluster`: runs the members of `Procfile` and, with `--learner`, that of
//! `Procfile.learner`.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

const USAGE: &str = "usage: cargo xtask cluster [--learner]
Builds the server and etcdctl, and runs three members on this machine until Ctrl-C; with --learner also a fourth without a vote.";
/// How long a member may take until it serves.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a member may take for one response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How much of a member's log is shown when it exits unexpectedly.
const LOG_TAIL_LINES: usize = 5;

/// An event while the members run.
enum Event {
    /// A signal asks all members to stop.
    Stop,
    /// The member of this name has ended.
    Exited(String),
}

/// A line of a Procfile.
#[derive(Debug, PartialEq, Eq)]
struct ProcfileEntry {
    name: String,
    args: Vec<String>,
}

impl ProcfileEntry {
    /// The value of a flag.
    fn value(&self, flag: &str) -> &str {
        let mut rest = self.args.iter().skip_while(|arg| *arg != flag).skip(1);
        rest.next().map_or("", String::as_str)
    }

    /// The address at which clients reach the member.
    fn client(&self) -> &str {
        self.value("--advertise-client-urls").trim_start_matches("http://")
    }
}

/// Runs the members until a signal arrives or all have exited. Returns false if they exited
/// unprompted.
pub(crate) fn run(root: &Path, args: &[String]) -> Result<bool, String> {
    let with_learner = match args {
        [] => false,
        [flag] if flag == "--learner" => true,
        [flag] if flag == "--help" || flag == "-h" => {
            println!("{USAGE}");
            return Ok(true);
        }
        _ => return Err(USAGE.to_owned()),
    };
    let entries = read(&root.join("Procfile"))?;
    let learners = if with_learner { read(&root.join("Procfile.learner"))? } else { Vec::new() };
    for entry in entries.iter().chain(&learners) {
        check_ports_free(entry)?;
    }
    build(root)?;
    let (sender, events) = mpsc::channel();
    forward_signals(sender.clone()).map_err(|err| format!("signals: {err}"))?;
    let logs = root.join("target/cluster");
    fs::create_dir_all(&logs).map_err(|err| format!("{}: {err}", logs.display()))?;
    let mut members = Members { root, logs, sender, events, running: Vec::new() };
    let result = members.serve(&entries, &learners);
    members.stop();
    result
}

/// Checks that a member's ports are free. Otherwise the members would fail one after the other.
fn check_ports_free(entry: &ProcfileEntry) -> Result<(), String> {
    for flag in ["--listen-client-urls", "--listen-peer-urls"] {
        let address = entry.value(flag).trim_start_matches("http://");
        TcpListener::bind(address).map_err(|err| {
            format!(
                "{} needs {address}: {err}. Stop the server that listens there first.",
                entry.name
            )
        })?;
    }
    Ok(())
}

/// Builds with the same options as the README's command, so that nothing is compiled twice.
fn build(root: &Path) -> Result<(), String> {
    println!(
        "building target/release/etcd and target/release/etcdctl; the first time takes some minutes"
    );
    let options = ["build", "--release", "--bin", "etcd", "--bin", "etcdctl"];
    let status = crate::cargo().args(options).current_dir(root).status();
    match status.map_err(|err| format!("cargo: {err}"))?.success() {
        true => Ok(()),
        false => Err("the build has failed".to_owned()),
    }
}

struct Members<'a> {
    root: &'a Path,
    /// The directory of the members' logs.
    logs: PathBuf,
    sender: Sender<Event>,
    events: Receiver<Event>,
    running: Vec<(String, Pid)>,
}

impl Members<'_> {
    /// Starts all members, prints how to use them, and waits for the end.
    fn serve(
        &mut self,
        entries: &[ProcfileEntry],
        learners: &[ProcfileEntry],
    ) -> Result<bool, String> {
        for entry in entries {
            self.start(entry)?;
        }
        let mut is_stopping = !self.wait_until(entries, |entry| is_healthy(entry.client()))?;
        if !is_stopping {
            self.report(entries);
        }
        if let (false, Some(first)) = (is_stopping, entries.first()) {
            for learner in learners {
                println!(
                    "{} can join when the others have been connected for some seconds",
                    learner.name
                );
                let root = self.root;
                let is_added = |_: &ProcfileEntry| add_learner(root, first, learner);
                is_stopping |= !self.wait_until(std::slice::from_ref(learner), is_added)?;
                if !is_stopping {
                    self.start(learner)?;
                    self.report(std::slice::from_ref(learner));
                }
            }
        }
        while !is_stopping {
            match self.events.recv().map_err(|err| err.to_string())? {
                Event::Stop => is_stopping = true,
                Event::Exited(name) => {
                    self.on_exit(&name);
                    if self.running.is_empty() {
                        return Ok(false);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Starts a member in its own process group, so that the terminal's signals reach it only once,
    /// through this program.
    fn start(&mut self, entry: &ProcfileEntry) -> Result<(), String> {
        let (program, arguments) = entry.args.split_first().ok_or("a line without a command")?;
        let log = self.log(&entry.name);
        let output = File::create(&log).map_err(|err| format!("{}: {err}", log.display()))?;
        let mut child: Child = Command::new(self.root.join(program))
            .args(arguments)
            .current_dir(self.root)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(output.try_clone().map_err(|err| err.to_string())?)
            .stderr(output)
            .spawn()
            .map_err(|err| format!("{program}: {err}"))?;
        self.running.push((entry.name.clone(), Pid::from_child(&child)));
        let sender = self.sender.clone();
        let name = entry.name.clone();
        thread::spawn(move || {
            let _ = child.wait();
            // If the program itself has ended first, nothing receives this.
            let _ = sender.send(Event::Exited(name));
        });
        Ok(())
    }

    fn log(&self, name: &str) -> PathBuf {
        self.logs.join(format!("{name}.log"))
    }

    /// Waits until `predicate` is true for each of the members. Returns `false` if a stop signal
    /// arrives first.
    fn wait_until(
        &mut self,
        entries: &[ProcfileEntry],
        predicate: impl Fn(&ProcfileEntry) -> bool,
    ) -> Result<bool, String> {
        let deadline = Instant::now() + START_TIMEOUT;
        let mut waiting = entries.iter().peekable();
        while let Some(entry) = waiting.peek() {
            if predicate(entry) {
                waiting.next();
                continue;
            }
            if Instant::now() >= deadline {
                return Err(format!(
                    "{} does not serve within a minute; its log: {}",
                    entry.name,
                    self.log(&entry.name).display()
                ));
            }
            match self.events.recv_timeout(POLL_INTERVAL) {
                Ok(Event::Stop) => return Ok(false),
                Ok(Event::Exited(name)) => {
                    self.on_exit(&name);
                    return Err("the cluster is stopped".to_owned());
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(true)
    }

    fn on_exit(&mut self, name: &str) {
        self.running.retain(|(running, _)| running != name);
        let log = self.log(name);
        let text = fs::read_to_string(&log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        println!("{name} has ended; the end of {}:", log.display());
        for line in &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..] {
            println!("  {line}");
        }
    }

    fn report(&self, entries: &[ProcfileEntry]) {
        println!();
        for entry in entries {
            println!(
                "{}  clients: http://{}  data: {}.etcd  log: target/cluster/{}.log",
                entry.name,
                entry.client(),
                entry.value("--name"),
                entry.name
            );
        }
        println!("\nIn another terminal: target/release/etcdctl put greeting hello");
        println!(
            "Ctrl-C stops the members. Their data stays for the next start; delete the folders to begin anew."
        );
    }

    /// Asks all members to exit, and waits until they have.
    fn stop(&mut self) {
        for (_, pid) in &self.running {
            // It may have ended already.
            let _ = kill_process(*pid, Signal::TERM);
        }
        while !self.running.is_empty() {
            match self.events.recv() {
                Ok(Event::Exited(name)) => self.running.retain(|(running, _)| *running != name),
                // A second signal changes nothing: the members have been asked already.
                Ok(Event::Stop) => {}
                Err(_) => return,
            }
        }
    }
}

/// Asks a member to add the learner. It rejects the request until all members have been connected
/// for some seconds.
fn add_learner(root: &Path, first: &ProcfileEntry, learner: &ProcfileEntry) -> bool {
    let mut etcdctl = Command::new(root.join("target/release/etcdctl"));
    etcdctl.args(["--endpoints", first.client(), "member", "add", learner.value("--name")]);
    etcdctl.args(["--learner", "--peer-urls", learner.value("--initial-advertise-peer-urls")]);
    let output = etcdctl.stdin(Stdio::null()).output();
    output.is_ok_and(|output| {
        let text = String::from_utf8_lossy(&output.stderr);
        output.status.success() || text.contains("Peer URLs already exists")
    })
}

/// Whether the member has a leader and answers.
fn is_healthy(address: &str) -> bool {
    let send_request = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        let request =
            format!("GET /health HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    send_request().is_ok_and(|response| response.contains("\"health\":\"true\""))
}

fn forward_signals(sender: Sender<Event>) -> std::io::Result<()> {
    let mut signals = signal_hook::iterator::Signals::new([SIGINT, SIGTERM, SIGHUP])?;
    thread::spawn(move || {
        for _ in signals.forever() {
            if sender.send(Event::Stop).is_err() {
                return;
            }
        }
    });
    Ok(())
}

fn read(path: &Path) -> Result<Vec<ProcfileEntry>, String> {
    let text = fs::read_to_string(path).map_err(|err| format!("{}: {err}", path.display()))?;
    parse(&text).ok_or_else(|| format!("{}: not a Procfile", path.display()))
}

/// Parses lines of the form `name: command`; words may be in single quotes.
fn parse(text: &str) -> Option<Vec<ProcfileEntry>> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| {
            let (name, command) = line.split_once(':')?;
            let args = command.split_whitespace();
            let args = args.map(|arg| arg.trim_matches('\'').to_owned()).collect();
            Some(ProcfileEntry { name: name.to_owned(), args })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::{ProcfileEntry, check_ports_free, parse, read};

    #[test]
    fn the_procfiles_are_read() {
        let root = crate::root();
        let entries = read(&root.join("Procfile")).expect("a Procfile");
        let names: Vec<&str> = entries.iter().map(|entry| entry.name.as_str()).collect();
        assert_eq!(names, ["etcd1", "etcd2", "etcd3"]);
        assert_eq!(entries[0].client(), "127.0.0.1:2379");
        let cluster = entries[0].value("--initial-cluster");
        assert_eq!(cluster.split(',').count(), 3);
        assert!(!cluster.contains('\''));
        let learner = read(&root.join("Procfile.learner")).expect("a Procfile");
        assert_eq!(learner[0].value("--initial-cluster-state"), "existing");
        assert!(learner[0].value("--initial-cluster").starts_with(cluster));
    }

    #[test]
    fn a_malformed_procfile_is_refused() {
        assert_eq!(parse("# nothing\n\n"), Some(Vec::new()));
        assert_eq!(parse("etcd1 target/release/etcd"), None);
    }

    #[test]
    fn an_address_in_use_is_named() {
        let other = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = other.local_addr().expect("an address").to_string();
        let args = ["etcd", "--listen-client-urls", &format!("http://{address}")];
        let args = args.map(str::to_owned).to_vec();
        let error = check_ports_free(&ProcfileEntry { name: "etcd1".to_owned(), args })
            .expect_err("in use");
        assert!(error.contains(&address) && error.contains("etcd1"), "{error}");
    }
}

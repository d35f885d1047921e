//! Members that run as `etcd` processes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::{Client, initial_cluster};
use crate::files::scratch_root;
use crate::process::Signal;
use crate::{End, Member, Place, Process, http, must, program};

/// The only `ETCD_` variable that servers inherit, so that all tests can run with any number of
/// client I/O threads.
pub const THREADS_VARIABLE: &str = "ETCD_FRONT_DOOR_THREADS";

/// What a member advertises if its port is not known in advance. It is not etcd's default, so that
/// a tool which follows it leaves an etcd on this machine alone.
const UNUSED_URL: &str = "http://127.0.0.1:1";

/// A command line for a server. The system chooses the ports, so that tests do not collide.
#[derive(Debug, Default)]
pub struct Launch {
    wrapper: Vec<String>,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    dir: PathBuf,
}

impl Launch {
    /// A member with this data directory, which listens for clients at `address`.
    pub fn at(data: &Path, address: &str) -> Self {
        let data = data.to_str().expect("a path in UTF-8");
        Self::bare(&scratch_root()).flags(&[
            "--data-dir",
            data,
            "--listen-client-urls",
            &format!("http://{address}"),
            "--advertise-client-urls",
            UNUSED_URL,
            "--listen-peer-urls",
            "http://127.0.0.1:0",
        ])
    }

    /// Like [`Launch::at`], on any port.
    pub fn new(data: &Path) -> Self {
        Self::at(data, "127.0.0.1:0")
    }

    /// A command line without flags, with this working directory.
    pub fn bare(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), ..Self::default() }
    }

    pub fn flags(mut self, flags: &[&str]) -> Self {
        self.arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self
    }

    pub fn env(mut self, key: &str, value: &str) -> Self {
        self.environment.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Runs the server under another program.
    pub fn under(mut self, wrapper: &[&str]) -> Self {
        self.wrapper = wrapper.iter().map(|&word| word.to_owned()).collect();
        self
    }

    fn spawn(&self) -> Process {
        let mut line = self.wrapper.iter().map(PathBuf::from).chain([program("etcd")]);
        let mut command = Command::new(line.next().expect("a program"));
        command.args(line).args(&self.arguments).current_dir(&self.dir);
        let is_hidden = |key: &str| {
            (key.starts_with("ETCD_") && key != THREADS_VARIABLE)
                || key.to_ascii_uppercase().ends_with("_PROXY")
        };
        for (key, _) in std::env::vars().filter(|(key, _)| is_hidden(key)) {
            command.env_remove(key);
        }
        command.envs(self.environment.iter().map(|(key, value)| (key, value)));
        must(Process::spawn(&mut command))
    }

    /// Runs the server until it serves or has exited.
    pub fn run(&self) -> Outcome {
        let mut process = self.spawn();
        let is_ready = |line: &Value| line["msg"] == "ready to serve client requests";
        let has_address = |line: &Value| !line["traffic"].is_null();
        let line = wait_for_entry(&mut process, "the start of the server", is_ready)
            .and_then(|_| wait_for_entry(&mut process, "the client address", has_address));
        let Some(line) = line else { return Outcome::Ended(must(process.finish())) };
        let address = line["address"].as_str().expect("an address").to_owned();
        Outcome::Serving(Server { process, address })
    }

    /// Runs the server until it serves; panics if it exits first.
    pub fn start(&self) -> Server {
        match self.run() {
            Outcome::Serving(server) => server,
            Outcome::Ended(end) => panic!("ended with {:?}:\n{}", end.status, end.log()),
        }
    }

    /// Runs the server without waiting, since it may never serve.
    pub fn start_waiting(&self) -> Server {
        Server { process: self.spawn(), address: String::new() }
    }

    /// Runs the server, and sends it a signal as soon as it has logged its first line.
    pub fn start_and_signal(&self, signal: Signal) -> End {
        let mut server = self.start_waiting();
        must(server.process.read_until("the first line of the log", |_| true)).expect("a line");
        server.signal(signal)
    }

    /// Runs the server until it ends by itself.
    pub fn end(&self) -> End {
        match self.run() {
            Outcome::Serving(server) => panic!("serves: {}", server.kill().log()),
            Outcome::Ended(end) => end,
        }
    }
}

/// The outcome of a start.
#[derive(Debug)]
pub enum Outcome {
    Serving(Server),
    Ended(End),
}

/// A [`Process`] that serves clients. Any error of the process fails the test.
#[derive(Debug)]
pub struct Server {
    process: Process,
    /// The address to which clients connect.
    pub address: String,
}

impl Server {
    pub fn client(&self) -> Client {
        Client::connect(&self.address)
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Kills the server with SIGKILL. Its log may lack the last lines.
    pub fn kill(self) -> End {
        self.signal(Signal::KILL)
    }

    /// Kills the server with SIGQUIT. That is as abrupt as [`Server::kill`], but flushes the log.
    pub fn quit(self) -> End {
        self.signal(Signal::QUIT)
    }

    /// Stops the server with SIGTERM.
    pub fn terminate(self) -> End {
        self.signal(Signal::TERM)
    }

    /// Sends a signal that does not end the server.
    pub fn send(&self, signal: Signal) {
        must(self.process.signal(signal));
    }

    pub fn signal(self, signal: Signal) -> End {
        self.send(signal);
        self.wait()
    }

    /// Waits until the server ends by itself.
    pub fn wait(mut self) -> End {
        must(self.process.finish())
    }

    /// Waits for a message in the log.
    pub fn wait_for(&mut self, message: &str) {
        let result = wait_for_entry(&mut self.process, message, |line| line["msg"] == message);
        assert!(result.is_some(), "ended without {message:?}:\n{}", self.process.log());
    }

    /// Waits for a line that has this text in any of its fields.
    pub fn wait_for_text(&mut self, text: &str) {
        let entry = wait_for_entry(&mut self.process, text, |line| line.to_string().contains(text));
        assert!(entry.is_some(), "ended without {text:?}:\n{}", self.process.log());
    }

    /// The response body of an HTTP endpoint.
    pub fn page(&self, path: &str) -> String {
        self.page_with(path, 200)
    }

    /// The response body of an HTTP endpoint, which must return this status.
    pub fn page_with(&self, path: &str, status: u16) -> String {
        let (actual_status, body) = http(&self.address, &format!("GET {path}"));
        assert_eq!(actual_status, status, "{body}");
        body
    }

    /// All samples of the metrics endpoint, by name and labels.
    pub fn metrics(&self) -> BTreeMap<String, f64> {
        let page = self.page("/metrics");
        let samples = page.lines().filter(|line| !line.starts_with('#'));
        samples
            .filter_map(|line| {
                let (name, value) = line.rsplit_once(' ')?;
                Some((name.to_owned(), value.parse().ok()?))
            })
            .collect()
    }
}

impl Member for Server {
    type Settings = [&'static str];
    type Launch = Launch;

    fn launch(flags: &[&'static str], place: Place, initial: &[Place], state: &str) -> Launch {
        let url = place.peer_url();
        Launch::at(&place.data(), &place.address())
            .flags(&["--name", &place.name(), "--advertise-client-urls", &place.endpoint()])
            .flags(&["--listen-peer-urls", &url, "--initial-advertise-peer-urls", &url])
            .flags(&["--initial-cluster", &initial_cluster(initial)])
            .flags(&["--initial-cluster-state", state])
            .flags(flags)
    }

    fn start(launch: Launch) -> Self {
        launch.start()
    }

    fn stop(self) {
        self.terminate();
    }
}

/// Waits for a line of the log, which `is_match` gets as JSON; `None` if the log ends before.
fn wait_for_entry(
    process: &mut Process,
    what: &str,
    is_match: impl Fn(&Value) -> bool,
) -> Option<Value> {
    let parse = |line: &str| -> Value { serde_json::from_str(line).unwrap_or_default() };
    must(process.read_until(what, |line| is_match(&parse(line)))).map(parse)
}

impl End {
    /// The values of all `error` fields in the log.
    pub fn errors(&self) -> Vec<String> {
        let texts = self.lines.iter().filter_map(|line| {
            let line: Value = serde_json::from_str(line).ok()?;
            Some(line["error"].as_str()?.to_owned())
        });
        texts.collect()
    }
}

/// The reason for which a server has refused to start.
pub fn refused(end: &End) -> String {
    assert_eq!(end.code(), 1);
    end.errors().pop().expect("an error")
}

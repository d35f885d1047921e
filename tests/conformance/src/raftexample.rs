//! Part `raftexample`: tests etcd's example and ours in one cluster, and with each other's files.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

use harness::process::{LogFile, Process};
use harness::server::free_port;
use harness::{Outcome, wait_for};

use super::Setup;

const TIMEOUT: Duration = Duration::from_secs(90);
/// The number of puts that are sent without waiting for responses.
const PIPELINED_PUTS: usize = 1000;
/// Five times the rounds of such puts that two snapshots take.
const ROUNDS_MAX: usize = 100;

/// The program that a member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Go,
    Ours,
}
use Kind::{Go, Ours};

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let package = "go.etcd.io/etcd/v3/contrib/raftexample";
    let go = setup.tools.build("raftexample", "raftexample", package)?;
    let binaries = Binaries { go, quorate: setup.our_tool("raftexample")? };
    let work = setup.work;
    for kinds in [[Go, Go, Ours], [Go, Ours, Ours]] {
        let cluster = Cluster::new(&binaries, work.join(format!("{kinds:?}")))?;
        outcome.case(&format!("raftexample: {kinds:?} in turn down"), cluster.restart_each(kinds));
    }
    for (kinds, lagging) in [([Go, Ours, Go], 1), ([Ours, Go, Ours], 1)] {
        let cluster = Cluster::new(&binaries, work.join(format!("late-{kinds:?}")))?;
        let name = format!("raftexample: {kinds:?}, a snapshot for {:?}", kinds[lagging]);
        outcome.case(&name, cluster.catch_up_by_snapshot(kinds, lagging));
    }
    let cluster = Cluster::new(&binaries, work.join("files"))?;
    outcome.case("raftexample: from Go to ours and back", cluster.swap());
    Ok(())
}

struct Binaries {
    go: PathBuf,
    quorate: PathBuf,
}

struct Cluster<'a> {
    binaries: &'a Binaries,
    dir: PathBuf,
    peer_ports: [u16; 3],
    client_ports: [u16; 3],
}

impl<'a> Cluster<'a> {
    fn new(binaries: &'a Binaries, dir: PathBuf) -> Result<Self, String> {
        fs::create_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        let ports = || std::array::from_fn(|_| free_port());
        Ok(Self { binaries, dir, peer_ports: ports(), client_ports: ports() })
    }

    fn start(&self, index: usize, kind: Kind) -> Result<Member, String> {
        let binary = if kind == Go { &self.binaries.go } else { &self.binaries.quorate };
        let urls = self.peer_ports.map(|port| format!("http://127.0.0.1:{port}"));
        let log = self.dir.join(format!("{}.log", index + 1));
        let port = self.client_ports[index];
        let mut command = Command::new(binary);
        command.args(["--id", &(index + 1).to_string(), "--cluster", &urls.join(",")]);
        command.args(["--port", &port.to_string()]).current_dir(&self.dir);
        Ok(Member { process: Process::spawn_to(&log, &mut command)?, port })
    }

    fn start_all(&self, kinds: [Kind; 3]) -> Result<Vec<Member>, String> {
        let members: Result<Vec<_>, String> =
            kinds.iter().enumerate().map(|(index, kind)| self.start(index, *kind)).collect();
        let members = members?;
        wait_for_replication(&members.iter().collect::<Vec<_>>(), "start")?;
        Ok(members)
    }

    /// Stops each member in turn. The others must go on, and the member must catch up after its
    /// restart.
    fn restart_each(&self, kinds: [Kind; 3]) -> Result<(), String> {
        let mut members = self.start_all(kinds)?;
        for (index, kind) in kinds.into_iter().enumerate() {
            members.remove(index);
            wait_for_replication(&members.iter().collect::<Vec<_>>(), &format!("without-{index}"))?;
            members[0].put("/seen", &format!("without {index}"))?;
            members.insert(index, self.start(index, kind)?);
            members[index].wait_for("/seen", &format!("without {index}"))?;
            for from in 0..3 {
                let order: Vec<_> = (0..3).map(|n| &members[(from + n) % 3]).collect();
                wait_for_replication(&order, &format!("with-{index}-{from}"))?;
            }
        }
        Ok(())
    }

    /// Stops a member until it needs a snapshot to catch up.
    fn catch_up_by_snapshot(&self, kinds: [Kind; 3], lagging: usize) -> Result<(), String> {
        let mut members = self.start_all(kinds)?;
        members.remove(lagging);
        wait_for_replication(&members.iter().collect::<Vec<_>>(), "two")?;
        // After the second snapshot, the leader no longer has the entries that the member needs.
        for round in 0.. {
            if round == ROUNDS_MAX {
                return Err(format!("no second snapshot after {} puts", round * PIPELINED_PUTS));
            }
            members[0].fill(round * PIPELINED_PUTS..(round + 1) * PIPELINED_PUTS)?;
            wait_for_replication(&members.iter().collect::<Vec<_>>(), &format!("round-{round}"))?;
            if members[0].process.log().matches("compacted log at index").count() >= 2 {
                break;
            }
        }
        let key = "/last";
        let value = "\"value\" <1>";
        members[0].put(key, value)?;
        for member in &members {
            member.wait_for(key, value)?;
        }
        let restarted = self.start(lagging, kinds[lagging])?;
        restarted.wait_for(key, value)?;
        let snapshots = self.dir.join(format!("raftexample-{}-snap", lagging + 1));
        let count = fs::read_dir(&snapshots).map_err(|e| e.to_string())?.count();
        if count == 0 {
            return Err("it has found all that without a snapshot".to_owned());
        }
        members.insert(lagging, restarted);
        wait_for_replication(&members.iter().rev().collect::<Vec<_>>(), "three")
    }

    /// Replaces the members of a cluster of Go's one by one by ours, and then again by Go's, each
    /// on its files.
    fn swap(&self) -> Result<(), String> {
        let mut members = self.start_all([Go; 3])?;
        members[0].put("/go", "first")?;
        members[2].wait_for("/go", "first")?;
        for kind in [Ours, Go] {
            for index in 0..3 {
                members.remove(index);
                members.insert(index, self.start(index, kind)?);
                members[index].wait_for("/go", "first")?;
                wait_for_replication(
                    &members.iter().collect::<Vec<_>>(),
                    &format!("{kind:?}-{index}"),
                )?;
            }
        }
        Ok(())
    }
}

/// A running member.
struct Member {
    process: Process<LogFile>,
    port: u16,
}

impl Member {
    fn send(&self, requests: &str) -> std::io::Result<String> {
        let mut socket = TcpStream::connect(("127.0.0.1", self.port))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut writer = socket.try_clone()?;
        thread::scope(|scope| {
            scope.spawn(move || writer.write_all(requests.as_bytes()));
            let mut responses = String::new();
            socket.read_to_string(&mut responses).map(|_| responses)
        })
    }

    fn put(&self, key: &str, value: &str) -> Result<(), String> {
        let response = self
            .until(&format!("PUT {key}"), || self.send(&request("PUT", key, value, true)).ok())?;
        if response.contains(" 204 ") { Ok(()) } else { Err(format!("PUT {key}: {response}")) }
    }

    fn has(&self, key: &str, value: &str) -> bool {
        let response = self.send(&request("GET", key, "", true)).unwrap_or_default();
        let body = response.split_once("\r\n\r\n").map(|(_, body)| body);
        response.contains(" 200 ") && body == Some(value)
    }

    fn wait_for(&self, key: &str, value: &str) -> Result<(), String> {
        self.until(&format!("{key} is {value}"), || self.has(key, value).then_some(()))
    }

    fn until<T>(&self, what: &str, poll: impl FnMut() -> Option<T>) -> Result<T, String> {
        wait_for(TIMEOUT, Duration::from_millis(5), poll)
            .ok_or_else(|| format!("{what}: not in time; {}", self.process.log_tail()))
    }

    /// Puts keys without waiting for responses in between.
    fn fill(&self, numbers: std::ops::Range<usize>) -> Result<(), String> {
        let count = numbers.len();
        let put = |n| request("PUT", &format!("/many-{n}"), &format!("value {n}"), false);
        let mut requests: String = numbers.map(put).collect();
        requests += &request("GET", "/none", "", true);
        let responses = self.send(&requests).map_err(|e| e.to_string())?;
        match responses.matches(" 204 ").count() {
            done if done == count => Ok(()),
            done => Err(format!("{done} of {count} puts were taken")),
        }
    }
}

fn request(method: &str, target: &str, body: &str, is_last: bool) -> String {
    let close = if is_last { "Connection: close\r\n" } else { "" };
    let length = body.len();
    format!(
        "{method} {target} HTTP/1.1\r\nHost: a\r\n{close}Content-Length: {length}\r\n\r\n{body}"
    )
}

/// Waits until a write through the first member reaches all. A proposal that is sent to a leader
/// that has exited is lost without an error, so the write is retried with another key.
fn wait_for_replication(members: &[&Member], name: &str) -> Result<(), String> {
    let mut tries = 0..;
    members[0].until(&format!("{name}: all work together"), || {
        let key = format!("/settled-{name}-{}", tries.next()?);
        members[0].put(&key, name).ok()?;
        wait_for(Duration::from_secs(1), Duration::from_millis(5), || {
            members.iter().all(|member| member.has(&key, name)).then_some(())
        })
    })
}

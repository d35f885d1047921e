//! Part `raftexample`: tests etcd's example and ours in one cluster, and with each other's files.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use harness::process::{KillOnDrop, last_lines};
use harness::server::free_port;
use harness::{Outcome, wait_for};

use super::Setup;

const LIMIT: Duration = Duration::from_secs(90);
/// The number of puts that are sent without waiting for responses.
const AT_A_TIME: usize = 1000;

/// The program that a member runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Go,
    Ours,
}
use Kind::{Go, Ours};

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let programs =
        Programs { go: setup.tools.raftexample()?, ours: setup.our_tool("raftexample")? };
    let work = setup.work;
    for kinds in [[Go, Go, Ours], [Go, Ours, Ours]] {
        let cluster = Cluster::new(&programs, work.join(format!("{kinds:?}")))?;
        outcome.case(&format!("raftexample: {kinds:?} in turn down"), cluster.each_down(kinds));
    }
    for (kinds, late) in [([Go, Ours, Go], 1), ([Ours, Go, Ours], 1)] {
        let cluster = Cluster::new(&programs, work.join(format!("late-{kinds:?}")))?;
        let name = format!("raftexample: {kinds:?}, a snapshot for {:?}", kinds[late]);
        outcome.case(&name, cluster.late(kinds, late));
    }
    let cluster = Cluster::new(&programs, work.join("files"))?;
    outcome.case("raftexample: from Go to ours and back", cluster.swap());
    Ok(())
}

struct Programs {
    go: PathBuf,
    ours: PathBuf,
}

struct Cluster<'a> {
    programs: &'a Programs,
    dir: PathBuf,
    /// For each member, the port for peers and the port for clients.
    ports: [(u16, u16); 3],
}

impl<'a> Cluster<'a> {
    fn new(programs: &'a Programs, dir: PathBuf) -> Result<Self, String> {
        fs::create_dir_all(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
        let ports = std::array::from_fn(|_| (free_port(), free_port()));
        Ok(Self { programs, dir, ports })
    }

    fn start(&self, at: usize, kind: Kind) -> Result<Member, String> {
        let program = if kind == Go { &self.programs.go } else { &self.programs.ours };
        let urls = self.ports.map(|(peer, _)| format!("http://127.0.0.1:{peer}"));
        let log = self.dir.join(format!("{}.log", at + 1));
        let file = File::options().create(true).append(true).open(&log);
        let file = file.map_err(|e| format!("{}: {e}", log.display()))?;
        let child = Command::new(program)
            .args(["--id", &(at + 1).to_string(), "--cluster", &urls.join(",")])
            .args(["--port", &self.ports[at].1.to_string()])
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .stdout(file.try_clone().map_err(|e| e.to_string())?)
            .stderr(file)
            .spawn()
            .map_err(|e| format!("cannot run {}: {e}", program.display()))?;
        Ok(Member { _child: KillOnDrop(child), port: self.ports[at].1, log })
    }

    fn start_all(&self, kinds: [Kind; 3]) -> Result<Vec<Member>, String> {
        let members: Result<Vec<_>, String> =
            kinds.iter().enumerate().map(|(at, kind)| self.start(at, *kind)).collect();
        let members = members?;
        settle(&members.iter().collect::<Vec<_>>(), "start")?;
        Ok(members)
    }

    /// Stops each member in turn. The others must go on, and the member must catch up after its
    /// restart.
    fn each_down(&self, kinds: [Kind; 3]) -> Result<(), String> {
        let mut members = self.start_all(kinds)?;
        for (at, kind) in kinds.into_iter().enumerate() {
            members.remove(at);
            settle(&members.iter().collect::<Vec<_>>(), &format!("without-{at}"))?;
            members[0].put("/seen", &format!("without {at}"))?;
            members.insert(at, self.start(at, kind)?);
            members[at].wait_for("/seen", &format!("without {at}"))?;
            for from in 0..3 {
                let order: Vec<_> = (0..3).map(|n| &members[(from + n) % 3]).collect();
                settle(&order, &format!("with-{at}-{from}"))?;
            }
        }
        Ok(())
    }

    /// Stops a member until it needs a snapshot to catch up.
    fn late(&self, kinds: [Kind; 3], late: usize) -> Result<(), String> {
        let mut members = self.start_all(kinds)?;
        members.remove(late);
        settle(&members.iter().collect::<Vec<_>>(), "two")?;
        // After the second snapshot, the leader no longer has the entries that the member needs.
        for round in 0.. {
            members[0].fill(round * AT_A_TIME..(round + 1) * AT_A_TIME)?;
            settle(&members.iter().collect::<Vec<_>>(), &format!("round-{round}"))?;
            let log = fs::read_to_string(&members[0].log).map_err(|e| e.to_string())?;
            if log.matches("compacted log at index").count() >= 2 {
                break;
            }
        }
        let key = "/last";
        let value = "\"value\" <1>";
        members[0].put(key, value)?;
        for member in &members {
            member.wait_for(key, value)?;
        }
        let back = self.start(late, kinds[late])?;
        back.wait_for(key, value)?;
        let snapshots = self.dir.join(format!("raftexample-{}-snap", late + 1));
        let count = fs::read_dir(&snapshots).map_err(|e| e.to_string())?.count();
        if count == 0 {
            return Err("it has found all that without a snapshot".to_owned());
        }
        members.insert(late, back);
        settle(&members.iter().rev().collect::<Vec<_>>(), "three")
    }

    /// Replaces the members of a cluster of Go's one by one by ours, and then again by Go's, each
    /// on its files.
    fn swap(&self) -> Result<(), String> {
        let mut members = self.start_all([Go; 3])?;
        members[0].put("/go", "first")?;
        members[2].wait_for("/go", "first")?;
        for kind in [Ours, Go] {
            for at in 0..3 {
                members.remove(at);
                members.insert(at, self.start(at, kind)?);
                members[at].wait_for("/go", "first")?;
                settle(&members.iter().collect::<Vec<_>>(), &format!("{kind:?}-{at}"))?;
            }
        }
        Ok(())
    }
}

/// A running member.
struct Member {
    _child: KillOnDrop,
    port: u16,
    log: PathBuf,
}

impl Member {
    fn send(&self, requests: &str) -> std::io::Result<String> {
        let mut socket = TcpStream::connect(("127.0.0.1", self.port))?;
        socket.set_read_timeout(Some(LIMIT))?;
        let mut writer = socket.try_clone()?;
        thread::scope(|scope| {
            scope.spawn(move || writer.write_all(requests.as_bytes()));
            let mut answers = String::new();
            socket.read_to_string(&mut answers).map(|_| answers)
        })
    }

    fn put(&self, key: &str, value: &str) -> Result<(), String> {
        let answer = self
            .until(&format!("PUT {key}"), || self.send(&request("PUT", key, value, true)).ok())?;
        if answer.contains(" 204 ") { Ok(()) } else { Err(format!("PUT {key}: {answer}")) }
    }

    fn has(&self, key: &str, value: &str) -> bool {
        let answer = self.send(&request("GET", key, "", true)).unwrap_or_default();
        let body = answer.split_once("\r\n\r\n").map(|(_, body)| body);
        answer.contains(" 200 ") && body == Some(value)
    }

    fn wait_for(&self, key: &str, value: &str) -> Result<(), String> {
        self.until(&format!("{key} is {value}"), || self.has(key, value).then_some(()))
    }

    fn until<T>(&self, what: &str, ask: impl FnMut() -> Option<T>) -> Result<T, String> {
        wait_for(LIMIT, Duration::from_millis(5), ask).ok_or_else(|| {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            format!("{what}: not in time; {}", last_lines(&log, 3))
        })
    }

    /// Puts keys without waiting for responses in between.
    fn fill(&self, numbers: std::ops::Range<usize>) -> Result<(), String> {
        let count = numbers.len();
        let put = |n| request("PUT", &format!("/many-{n}"), &format!("value {n}"), false);
        let mut requests: String = numbers.map(put).collect();
        requests += &request("GET", "/none", "", true);
        let answers = self.send(&requests).map_err(|e| e.to_string())?;
        match answers.matches(" 204 ").count() {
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
fn settle(members: &[&Member], name: &str) -> Result<(), String> {
    let mut tries = 0..;
    members[0].until(&format!("{name}: all work together"), || {
        let key = format!("/settled-{name}-{}", tries.next()?);
        members[0].put(&key, name).ok()?;
        wait_for(Duration::from_secs(1), Duration::from_millis(5), || {
            members.iter().all(|member| member.has(&key, name)).then_some(())
        })
    })
}

//! Counts what one request through a follower costs three real members: wake-ups, system calls and messages between them. Also counts
//! the wake-ups of idle members.
//!
//! Requests come one at a time with a pause, so none shares a wake-up with another. What the members do in the same time without
//! requests is subtracted. That varies on a busy machine, so each count is the median of several rounds. The members do not sync,
//! because the wake-ups within a sync depend on the file system.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use harness::burst::{Client, Request};
use harness::server::{Member, Server, http_get, initial_cluster};

use crate::limits::Count;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const ROUNDS: usize = 5;
const REQUESTS: u32 = 200;
const PAUSE: Duration = Duration::from_millis(5);
/// An idle member is watched for this long, after as much time in which it finishes its start.
const IDLE_TIME: Duration = Duration::from_secs(8);
const LOADS: [(&str, Request); 2] = [
    ("replicated-put", Request::Put { value: &[b'v'; 256] }),
    ("replicated-range", Request::Range { serializable: false }),
];

/// Three members, and a connection to one that follows.
struct Cluster {
    servers: Vec<Server>,
    client: Client<TcpStream>,
}

/// Counts all loads with the server `binary`.
pub(crate) fn measure(binary: &Path) -> Result<Vec<Count>> {
    let folder = tempfile::tempdir()?;
    let mut counts = Vec::new();
    let mut add = |load: &str, what: &str, count: f64| {
        counts.push(Count { name: format!("{load}/{what}"), count })
    };

    let mut cluster = Cluster::start(binary, &folder.path().join("plain"))?;
    for (load, request) in LOADS {
        let [wake_ups] = cluster.per_request(request, |servers| Ok([wake_ups(servers)?]))?;
        add(load, "wake-ups", wake_ups);
    }
    add("idle-3", "wake-ups", idle_wake_ups(&cluster.servers)?);
    drop(cluster);

    let member = Member::named("a", folder.path().join("alone"));
    let list = format!("--initial-cluster={}", initial_cluster(std::slice::from_ref(&member)));
    let mut alone = Server::launch(binary, &member, &[&list])?;
    alone.wait_healthy(Duration::from_secs(60))?;
    add("idle-1", "wake-ups", idle_wake_ups(&[alone])?);

    // Tracing stops a thread at each call, which would count as a wake-up.
    let mut cluster =
        Cluster::start(&traced(binary, folder.path())?, &folder.path().join("traced"))?;
    for (load, request) in LOADS {
        let [calls, messages] =
            cluster.per_request(request, |servers| calls(servers, folder.path()))?;
        add(load, "system-calls", calls);
        add(load, "peer-messages", messages);
    }
    Ok(counts)
}

impl Cluster {
    fn start(binary: &Path, folder: &Path) -> Result<Self> {
        let members = ["a", "b", "c"].map(|name| Member::named(name, folder.join(name)));
        let list = format!("--initial-cluster={}", initial_cluster(&members));
        let launch = |member| Server::launch(binary, member, &[&list, "--unsafe-no-fsync"]);
        let mut servers = members.iter().map(launch).collect::<std::result::Result<Vec<_>, _>>()?;
        for server in &mut servers {
            server
                .wait_healthy(Duration::from_secs(60))
                .map_err(|err| format!("{err}\nIs strace installed?"))?;
        }
        let follows = |member: &&Member| {
            http_get(member.client_port, "/metrics")
                .is_ok_and(|page| page.contains("etcd_server_is_leader 0"))
        };
        let socket = TcpStream::connect(
            members.iter().find(follows).ok_or("no member follows")?.endpoint(),
        )?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(Duration::from_secs(30)))?;
        let mut cluster = Self { servers, client: Client::new(socket, "cost") };
        cluster.send(LOADS[0].1)?;
        Ok(cluster)
    }

    fn send(&mut self, request: Request) -> Result<()> {
        self.client.queue(request, "key".into())?;
        while !self.client.is_idle() {
            self.client.flush()?;
            self.client.receive(0)?;
        }
        Ok(())
    }

    /// By how much each request raises some counters, as the median of the rounds.
    fn per_request<const N: usize>(
        &mut self,
        request: Request,
        counters: impl Fn(&[Server]) -> Result<[u64; N]>,
    ) -> Result<[f64; N]> {
        let rounds = (0..ROUNDS).map(|_| self.round(request, &counters));
        let mut rounds = rounds.collect::<Result<Vec<_>>>()?;
        Ok(std::array::from_fn(|at| {
            rounds.sort_by(|a, b| a[at].total_cmp(&b[at]));
            rounds[ROUNDS / 2][at]
        }))
    }

    fn round<const N: usize>(
        &mut self,
        request: Request,
        counters: impl Fn(&[Server]) -> Result<[u64; N]>,
    ) -> Result<[f64; N]> {
        let before = counters(&self.servers)?;
        let begun = Instant::now();
        for _ in 0..REQUESTS {
            self.send(request)?;
            thread::sleep(PAUSE);
        }
        let took = begun.elapsed();
        let loaded = counters(&self.servers)?;
        thread::sleep(took);
        let idle = counters(&self.servers)?;
        let added = |at: usize| {
            (loaded[at] as f64 - before[at] as f64) - (idle[at] as f64 - loaded[at] as f64)
        };
        Ok(std::array::from_fn(|at| added(at) / f64::from(REQUESTS)))
    }
}

/// The wake-ups of members without requests, in a second.
fn idle_wake_ups(servers: &[Server]) -> Result<f64> {
    thread::sleep(IDLE_TIME);
    let before = wake_ups(servers)?;
    thread::sleep(IDLE_TIME);
    Ok(wake_ups(servers)?.saturating_sub(before) as f64 / IDLE_TIME.as_secs_f64())
}

/// How often the threads of all members have gone to sleep so far.
fn wake_ups(servers: &[Server]) -> Result<u64> {
    let mut sum = 0;
    for server in servers {
        for thread in fs::read_dir(format!("/proc/{}/task", server.pid()))? {
            let status = fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
            let count =
                status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
            sum += count.map_or(Ok(0), |count| count.trim().parse::<u64>())?;
        }
    }
    Ok(sum)
}

/// Writes a script that runs the server under strace. The process keeps its id, and its calls go to `PID.calls` in `folder`.
fn traced(binary: &Path, folder: &Path) -> Result<PathBuf> {
    std::os::unix::fs::symlink(binary, folder.join("server"))?;
    let path = folder.join("traced.sh");
    let script = r#"#!/bin/sh
exec strace -D -f -qq -yy -s 0 -o "${0%/*}/$$.calls" "${0%/*}/server" "$@"
"#;
    fs::write(&path, script)?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}

/// The system calls of all members so far, and those of them that write to a peer.
fn calls(servers: &[Server], folder: &Path) -> Result<[u64; 2]> {
    let mut sums = [0; 2];
    for server in servers {
        // A member sends raft's messages on connections that its peers have opened to its port.
        let own_port = format!(":{}->", server.member.peer_port);
        let text = fs::read_to_string(folder.join(format!("{}.calls", server.pid())))?;
        for call in text.lines().filter(|line| !line.contains(" resumed>")) {
            sums[0] += 1;
            sums[1] += u64::from(
                call.contains(&own_port) && (call.contains(" write") || call.contains(" send")),
            );
        }
    }
    Ok(sums)
}

//! Counts what one request through a follower costs three real members: wake-ups, system calls and
//! messages between them. Also counts the wake-ups of idle members.
//!
//! Requests come one at a time with a pause, so none shares a wake-up with another. What the
//! members do in the same time without requests is subtracted. That varies on a busy machine, so
//! each count is the median of several rounds. The members do not sync, because the wake-ups within
//! a sync depend on the file system.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use harness::Cluster;
use harness::burst::{Client, Request};
use harness::server::{Member, write_wrapper};

use crate::limits::Count;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const ROUNDS: usize = 5;
const REQUESTS: u32 = 200;
const REQUEST_INTERVAL: Duration = Duration::from_millis(5);
/// An idle member is watched for this long, after as much time in which it finishes its start.
const IDLE_TIME: Duration = Duration::from_secs(8);
const START_TIMEOUT: Duration = Duration::from_secs(60);
const LOADS: [(&str, Request); 2] = [
    ("replicated-put", Request::Put { value: &[b'v'; 256] }),
    ("replicated-range", Request::Range { serializable: false }),
];

/// Three members, and a connection to one that follows.
struct Fixture {
    cluster: Cluster,
    client: Client<TcpStream>,
}

/// Counts all loads with the server `binary`.
pub(crate) fn measure(binary: &Path) -> Result<Vec<Count>> {
    let dir = tempfile::tempdir()?;
    let mut counts = Vec::new();
    let mut add = |load: &str, what: &str, count: f64| {
        counts.push(Count { name: format!("{load}/{what}"), count })
    };

    let mut fixture = Fixture::start(binary, &dir.path().join("plain"))?;
    for (load, request) in LOADS {
        let [wake_ups] = fixture.per_request(request, |cluster| Ok([wake_ups(cluster)?]))?;
        add(load, "wake-ups", wake_ups);
    }
    add("idle-3", "wake-ups", idle_wake_ups(&fixture.cluster)?);
    drop(fixture);

    let member = Member::named("a", dir.path().join("alone"));
    let mut single_member = Cluster::new(binary, [member], START_TIMEOUT);
    single_member.start_all()?;
    add("idle-1", "wake-ups", idle_wake_ups(&single_member)?);
    drop(single_member);

    // Tracing stops a thread at each call, which would count as a wake-up.
    let mut fixture = Fixture::start(&traced(binary, dir.path())?, &dir.path().join("traced"))?;
    for (load, request) in LOADS {
        let [calls, messages] =
            fixture.per_request(request, |cluster| calls(cluster, dir.path()))?;
        add(load, "system-calls", calls);
        add(load, "peer-messages", messages);
    }
    Ok(counts)
}

impl Fixture {
    fn start(binary: &Path, dir: &Path) -> Result<Self> {
        let members = ["a", "b", "c"].map(|name| Member::named(name, dir.join(name)));
        let mut cluster = Cluster::new(binary, members, START_TIMEOUT);
        cluster.flags.push("--unsafe-no-fsync".to_owned());
        cluster.start_all().map_err(|err| format!("{err}\nIs strace installed?"))?;
        let first_follower = usize::from(cluster.leader()? == 0);
        let socket = TcpStream::connect(cluster.endpoint(first_follower))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(Duration::from_secs(30)))?;
        let mut fixture = Self { cluster, client: Client::new(socket, "cost") };
        fixture.send(LOADS[0].1)?;
        Ok(fixture)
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
        counters: impl Fn(&Cluster) -> Result<[u64; N]>,
    ) -> Result<[f64; N]> {
        let rounds = (0..ROUNDS).map(|_| self.round(request, &counters));
        let mut rounds = rounds.collect::<Result<Vec<_>>>()?;
        Ok(std::array::from_fn(|index| {
            rounds.sort_by(|a, b| a[index].total_cmp(&b[index]));
            rounds[ROUNDS / 2][index]
        }))
    }

    fn round<const N: usize>(
        &mut self,
        request: Request,
        counters: impl Fn(&Cluster) -> Result<[u64; N]>,
    ) -> Result<[f64; N]> {
        let before = counters(&self.cluster)?;
        let started_at = Instant::now();
        for _ in 0..REQUESTS {
            self.send(request)?;
            thread::sleep(REQUEST_INTERVAL);
        }
        let elapsed = started_at.elapsed();
        let loaded = counters(&self.cluster)?;
        thread::sleep(elapsed);
        let idle = counters(&self.cluster)?;
        let added = |index: usize| {
            (loaded[index] as f64 - before[index] as f64)
                - (idle[index] as f64 - loaded[index] as f64)
        };
        Ok(std::array::from_fn(|index| added(index) / f64::from(REQUESTS)))
    }
}

/// The wake-ups of members without requests, in a second.
fn idle_wake_ups(cluster: &Cluster) -> Result<f64> {
    thread::sleep(IDLE_TIME);
    let before = wake_ups(cluster)?;
    thread::sleep(IDLE_TIME);
    Ok(wake_ups(cluster)?.saturating_sub(before) as f64 / IDLE_TIME.as_secs_f64())
}

/// How often the threads of all members have gone to sleep so far.
fn wake_ups(cluster: &Cluster) -> Result<u64> {
    let mut sum = 0;
    for server in cluster.servers() {
        for thread in fs::read_dir(format!("/proc/{}/task", server.pid()))? {
            let status = fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
            let count =
                status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
            sum += count.map_or(Ok(0), |count| count.trim().parse::<u64>())?;
        }
    }
    Ok(sum)
}

/// Writes a script that runs the server under strace. The process keeps its id, and its calls go to
/// `PID.calls` in `dir`.
fn traced(binary: &Path, dir: &Path) -> Result<PathBuf> {
    std::os::unix::fs::symlink(binary, dir.join("server"))?;
    let path = dir.join("traced.sh");
    write_wrapper(&path, r#"strace -D -f -qq -yy -s 0 -o "${0%/*}/$$.calls" "${0%/*}/server""#)?;
    Ok(path)
}

/// The system calls of all members so far, and those of them that write to a peer.
fn calls(cluster: &Cluster, dir: &Path) -> Result<[u64; 2]> {
    let mut sums = [0; 2];
    for server in cluster.servers() {
        // A member sends raft's messages on connections that its peers have opened to its port.
        let local_port = format!(":{}->", server.member.peer_port);
        let text = fs::read_to_string(dir.join(format!("{}.calls", server.pid())))?;
        for call in text.lines().filter(|line| !line.contains(" resumed>")) {
            sums[0] += 1;
            sums[1] += u64::from(
                call.contains(&local_port) && (call.contains(" write") || call.contains(" send")),
            );
        }
    }
    Ok(sums)
}

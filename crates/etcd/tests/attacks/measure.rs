//! Measures a server's resource usage while a well-behaved client sends requests.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use testkit::etcd::{Client, Launch, Server};
use testkit::{Scratch, eventually};

/// The pause of the well-behaved client grows by this much with each iteration. So the CPU time of
/// its RPCs stays small, however fast they are and however long an attack takes.
const PAUSE_STEP: Duration = Duration::from_millis(2);

/// A server whose request timeout, which follows from the election timeout, is nearly as long as a
/// test waits. So a request fails only if it is starved, and not because the machine is slow.
pub(crate) fn launch(scratch: &Scratch) -> Launch {
    let times = ["--heartbeat-interval", "5000", "--election-timeout", "50000"];
    Launch::new(&scratch.data()).flags(&times)
}

/// What a process uses.
pub(crate) struct Usage {
    /// Anonymous memory, in MiB.
    pub(crate) memory_mib: u64,
    pub(crate) cpu: Duration,
    pub(crate) descriptors: usize,
}

pub(crate) fn usage(pid: u32) -> Usage {
    let read = |name: &str| {
        std::fs::read_to_string(format!("/proc/{pid}/{name}")).expect("the server lives")
    };
    let status = read("status");
    let anonymous = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = anonymous.and_then(|text| text.trim().trim_end_matches(" kB").parse::<u64>().ok());
    let stat = read("stat");
    // The fields after the name, which may contain spaces. Times are in hundredths of a second.
    let (_, fields) = stat.rsplit_once(')').expect("a name");
    let mut times = fields.split_whitespace().skip(11).map(|text| text.parse::<u64>());
    let mut time = || times.next().expect("a time").expect("a number");
    let cpu = Duration::from_millis(10 * (time() + time()));
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("the server lives");
    Usage { memory_mib: kib.expect("RssAnon") >> 10, cpu, descriptors: descriptors.count() }
}

/// What a process uses when all its threads sleep. A server that is ready may still have threads
/// that have yet to open their descriptors.
pub(crate) fn idle_usage(pid: u32) -> Usage {
    let sleeps = |task: std::fs::DirEntry| {
        let status = std::fs::read_to_string(task.path().join("status"));
        status.is_ok_and(|status| status.contains("State:\tS"))
    };
    let is_idle = || {
        let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).expect("the server lives");
        tasks.flatten().all(sleeps)
    };
    // One thread can wake another while the first pass reads their states.
    eventually("the server to become idle", || is_idle() && is_idle());
    usage(pid)
}

/// Waits until all RPCs have ended, and the server has no more descriptors than `before`.
pub(crate) fn wait_until_released(server: &Server, before: &Usage, attack: &str) {
    eventually(&format!("the end of the connections and calls of {attack:?}"), || {
        let (started, handled) = calls(server);
        let added = usage(server.pid()).descriptors.saturating_sub(before.descriptors);
        if added == 0 && started == handled {
            return Ok(());
        }
        Err(format!("{added} descriptors and {} calls are left", started - handled))
    });
}

/// The CPU time of [`sample_work`] in a debug build, on the machine that the budgets are for.
const SAMPLE_CPU: Duration = Duration::from_millis(40);

/// Scales a budget of CPU time to this machine, if it is slower.
pub(crate) fn cpu_budget(budget: Duration) -> Duration {
    static SLOWNESS: LazyLock<f64> = LazyLock::new(|| {
        let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("a time");
        let before = now();
        sample_work();
        (now() - before).div_duration_f64(SAMPLE_CPU)
    });
    budget.mul_f64(SLOWNESS.max(1.0))
}

/// Does what a server does for small requests: system calls, allocations and lookups.
fn sample_work() {
    let (mut sender, mut receiver) = UnixStream::pair().expect("descriptors");
    let mut keys = BTreeMap::new();
    for number in 0..10_000_u32 {
        let mut key = [0; 4];
        sender.write_all(&number.to_le_bytes()).expect("a write");
        receiver.read_exact(&mut key).expect("a read");
        keys.insert(key.to_vec(), number);
    }
    black_box(keys);
}

/// Stops the well-behaved client even if a wait fails. The test would otherwise hang instead of
/// failing.
pub(crate) struct SetOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The numbers of RPCs that the server has started and completed.
fn calls(server: &Server) -> (f64, f64) {
    let metrics = server.metrics();
    let sum = |name: &str| {
        let matching = metrics.iter().filter(|(key, _)| key.starts_with(name));
        matching.map(|(_, value)| value).sum()
    };
    (sum("grpc_server_started_total"), sum("grpc_server_handled_total"))
}

/// Acts as a well-behaved client: puts and gets, and reconnects after every other iteration.
pub(crate) fn run_well_behaved_client(address: &str, calls: &AtomicUsize, has_ended: &AtomicBool) {
    let mut client = Client::connect(address);
    for iteration in 0.. {
        let value = format!("{iteration}");
        client.put(b"honest", value.as_bytes()).expect("a put is answered");
        let got = client.get(b"honest").expect("a get is answered");
        assert_eq!(got.as_deref(), Some(value.as_bytes()));
        calls.fetch_add(2, Ordering::Relaxed);
        if has_ended.load(Ordering::Relaxed) {
            return;
        }
        std::thread::sleep(PAUSE_STEP * iteration);
        if iteration % 2 == 1 {
            client = Client::connect(address);
        }
    }
}

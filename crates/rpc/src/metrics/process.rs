//! Metrics of this process, with values from the kernel: `process_*`, `os_fd_*` and `go_*`.

use prometheus::core::Desc;
use prometheus::proto::MetricFamily;
use rustix::process::{Resource, getrlimit};

use super::family::About;
use super::go;

/// Collects the metrics of this process. It reads `/proc/self` at every scrape.
#[derive(Debug)]
pub struct Collector {
    descs: Vec<Desc>,
}

/// A value that describes the process.
#[derive(Clone, Copy)]
pub(super) enum Fact {
    CpuSeconds,
    ResidentBytes,
    VirtualBytes,
    VirtualMaxBytes,
    StartTime,
    OpenFiles,
    MaxFiles,
    ReceivedBytes,
    SentBytes,
    Threads,
    Processors,
    /// Nothing in this process corresponds to the metric, which is 0.
    None,
}

#[rustfmt::skip]
const VALUES: [(Fact, About); 11] = [
    (Fact::CpuSeconds, About::counter("process_cpu_seconds_total", "Total user and system CPU time spent in seconds.")),
    (Fact::ResidentBytes, About::gauge("process_resident_memory_bytes", "Resident memory size in bytes.")),
    (Fact::VirtualBytes, About::gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.")),
    (Fact::VirtualMaxBytes, About::gauge("process_virtual_memory_max_bytes", "Maximum amount of virtual memory available in bytes.")),
    (Fact::StartTime, About::gauge("process_start_time_seconds", "Start time of the process since unix epoch in seconds.")),
    (Fact::OpenFiles, About::gauge("process_open_fds", "Number of open file descriptors.")),
    (Fact::MaxFiles, About::gauge("process_max_fds", "Maximum number of open file descriptors.")),
    (Fact::ReceivedBytes, About::counter("process_network_receive_bytes_total", "Number of bytes received by the process over the network.")),
    (Fact::SentBytes, About::counter("process_network_transmit_bytes_total", "Number of bytes sent by the process over the network.")),
    (Fact::OpenFiles, About::gauge("os_fd_used", "The number of used file descriptors.")),
    (Fact::MaxFiles, About::gauge("os_fd_limit", "The file descriptor limit.")),
];

impl Collector {
    /// Describes the metrics, for a registry.
    pub fn new() -> Result<Self, prometheus::Error> {
        let values = VALUES.iter().chain(&go::VALUES).map(|(_, about)| about);
        let descs = values.chain([&go::PAUSES]).map(|about| about.desc(&[]));
        Ok(Self { descs: descs.collect::<Result<_, _>>()? })
    }
}

impl prometheus::core::Collector for Collector {
    fn desc(&self) -> Vec<&Desc> {
        self.descs.iter().collect()
    }

    #[expect(clippy::cast_precision_loss, reason = "Prometheus counts in floating point")]
    fn collect(&self) -> Vec<MetricFamily> {
        let stat = Stat::read();
        let (received, sent) = network_bytes(&read_file(c"/proc/self/net/netstat"));
        let processors = std::thread::available_parallelism().map_or(0, usize::from);
        // Without a limit Go shows the largest number.
        let limit = |resource| getrlimit(resource).current.unwrap_or(u64::MAX) as f64;
        let value = |fact| match fact {
            Fact::CpuSeconds => stat.cpu_seconds,
            Fact::ResidentBytes => stat.resident_bytes as f64,
            Fact::VirtualBytes => stat.virtual_bytes as f64,
            Fact::VirtualMaxBytes => limit(Resource::As),
            Fact::StartTime => stat.start_time,
            Fact::OpenFiles => stat.open_files as f64,
            Fact::MaxFiles => limit(Resource::Nofile),
            Fact::ReceivedBytes => received as f64,
            Fact::SentBytes => sent as f64,
            Fact::Threads => stat.threads as f64,
            Fact::Processors => processors as f64,
            Fact::None => 0.0,
        };
        let values = VALUES.iter().chain(&go::VALUES);
        values.map(|(fact, about)| about.value(value(*fact))).chain([go::pauses()]).collect()
    }
}

/// The bytes that the IP layer of the process's network namespace has received and sent, from the text of
/// `/proc/self/net/netstat`: each protocol has a line of names and a line of numbers.
fn network_bytes(netstat: &str) -> (u64, u64) {
    let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let (Some(names), Some(numbers)) = (lines.next(), lines.next()) else { return (0, 0) };
    let of = |wanted: &str| {
        let mut both = names.split_ascii_whitespace().zip(numbers.split_ascii_whitespace());
        both.find(|(name, _)| *name == wanted).and_then(|(_, text)| text.parse().ok()).unwrap_or(0)
    };
    (of("InOctets"), of("OutOctets"))
}

/// Values from `/proc/self/stat`, `/proc/stat` and `/proc/self/fd`. They are 0 if a file cannot be read.
#[derive(Default)]
struct Stat {
    cpu_seconds: f64,
    threads: i64,
    resident_bytes: i64,
    virtual_bytes: i64,
    start_time: f64,
    open_files: i64,
}

impl Stat {
    #[expect(clippy::cast_precision_loss, reason = "Prometheus counts in floating point")]
    fn read() -> Self {
        let text = read_file(c"/proc/self/stat");
        // The command name may hold spaces and parentheses; the fields after it are numbers.
        let Some((_, fields)) = text.rsplit_once(')') else { return Self::default() };
        let fields: Vec<&str> = fields.split_ascii_whitespace().collect();
        // The first of them is field 3 of proc_pid_stat(5).
        let field =
            |number: usize| fields.get(number - 3).and_then(|text| text.parse().ok()).unwrap_or(0);
        let ticks = rustix::param::clock_ticks_per_second().max(1);
        let page = i64::try_from(rustix::param::page_size()).unwrap_or(4096);
        Self {
            cpu_seconds: (field(14) + field(15)) as f64 / ticks as f64,
            threads: field(20),
            start_time: boot_time() as f64 + field(22) as f64 / ticks as f64,
            virtual_bytes: field(23),
            resident_bytes: field(24).saturating_mul(page),
            open_files: open_files(),
        }
    }
}

fn boot_time() -> i64 {
    let text = read_file(c"/proc/stat");
    let line = text.lines().find_map(|line| line.strip_prefix("btime "));
    line.and_then(|line| line.trim().parse().ok()).unwrap_or(0)
}

fn open_files() -> i64 {
    use rustix::fs::{Dir, Mode, OFlags, open};
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let Ok(folder) = open(c"/proc/self/fd", flags, Mode::empty()) else { return 0 };
    let Ok(entries) = Dir::read_from(&folder) else { return 0 };
    // Without ".", ".." and the descriptors that this count itself holds open.
    let own = 4;
    i64::try_from(entries.count()).unwrap_or(i64::MAX).saturating_sub(own).max(0)
}

fn read_file(path: &std::ffi::CStr) -> String {
    use rustix::fs::{Mode, OFlags, open};
    let Ok(file) = open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()) else {
        return String::new();
    };
    let mut bytes = Vec::new();
    let mut chunk = [0; 4096];
    while let Ok(read) = rustix::io::read(&file, &mut chunk) {
        let Some(part) = chunk.get(..read).filter(|part| !part.is_empty()) else { break };
        bytes.extend_from_slice(part);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_of_the_network_are_found_by_name() {
        let text = "TcpExt: SyncookiesSent InOctets\nTcpExt: 1 2\nIpExt: InNoRoutes InOctets OutOctets\nIpExt: 3 4 5\n";
        assert_eq!(network_bytes(text), (4, 5));
        assert_eq!(network_bytes("IpExt: InOctets\n"), (0, 0));
        assert_eq!(network_bytes(""), (0, 0));
    }
}

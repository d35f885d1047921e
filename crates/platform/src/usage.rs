//! Resource usage of this process.

use std::fs;

/// The resource usage of this process. Unavailable values are 0.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Usage {
    /// User and system CPU time.
    pub cpu_seconds: f64,
    /// When the process began, in seconds since the Unix epoch.
    pub start_time: f64,
    /// The number of threads.
    pub threads: u64,
    /// The resident set size, including mapped files.
    pub resident_bytes: u64,
    /// The resident memory that no file backs: the heap, and the stacks of the threads.
    pub anonymous_bytes: u64,
    /// The size of the address space.
    pub virtual_bytes: u64,
    /// The number of open descriptors.
    pub open_files: u64,
    /// What the IP layer of the process's network namespace has received.
    pub received_bytes: u64,
    /// What it has sent.
    pub sent_bytes: u64,
}

impl Usage {
    /// Reads the current usage. Linux reports all values, and other Unix systems the CPU time and
    /// the descriptors.
    #[must_use]
    pub fn read() -> Self {
        #[cfg(target_os = "linux")]
        if crate::is_linux()
            && let Some(usage) = linux::read()
        {
            return usage;
        }
        Self { cpu_seconds: cpu_seconds(), open_files: open_files("/dev/fd"), ..Self::default() }
    }
}

#[cfg(unix)]
fn cpu_seconds() -> f64 {
    crate::clock::read_clock(rustix::time::ClockId::ProcessCPUTime)
        .unwrap_or_default()
        .as_secs_f64()
}

#[cfg(not(unix))]
fn cpu_seconds() -> f64 {
    0.0
}

/// Counts the entries of a directory of descriptors, except for the one that reads it.
fn open_files(directory: &str) -> u64 {
    fs::read_dir(directory).map_or(0, |entries| entries.count().saturating_sub(1) as u64)
}

#[cfg(target_os = "linux")]
mod linux {
    use super::{Usage, fs, open_files};

    /// `None` if `/proc` is not mounted.
    #[expect(clippy::cast_precision_loss, reason = "times need no more than 53 bits")]
    pub(super) fn read() -> Option<Usage> {
        let stat = text("/proc/self/stat");
        // The command name may hold spaces and parentheses; the fields after it are numbers.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        // The first of them is field 3 of proc_pid_stat(5).
        let field = |position: usize| number(fields.get(position - 3).copied());
        let seconds = |ticks| ticks as f64 / rustix::param::clock_ticks_per_second().max(1) as f64;
        let boot_time =
            number(text("/proc/stat").lines().find_map(|line| line.strip_prefix("btime ")));
        let network = network_bytes(&text("/proc/self/net/netstat"));
        let status = text("/proc/self/status");
        let anonymous = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
        let anonymous_kib = number(anonymous.and_then(|text| text.strip_suffix("kB")));
        Some(Usage {
            cpu_seconds: seconds(field(14).saturating_add(field(15))),
            start_time: boot_time as f64 + seconds(field(22)),
            threads: field(20),
            resident_bytes: field(24).saturating_mul(rustix::param::page_size() as u64),
            anonymous_bytes: anonymous_kib.saturating_mul(1024),
            virtual_bytes: field(23),
            open_files: open_files("/proc/self/fd"),
            received_bytes: network.received,
            sent_bytes: network.sent,
        })
    }

    /// The network traffic in bytes.
    #[derive(Debug, Default, PartialEq, Eq)]
    struct NetworkBytes {
        received: u64,
        sent: u64,
    }

    /// The received and the sent bytes in the text of `netstat`, where each protocol has a line of
    /// names and a line of numbers.
    fn network_bytes(netstat: &str) -> NetworkBytes {
        let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt: "));
        let (Some(names), Some(numbers)) = (lines.next(), lines.next()) else {
            return NetworkBytes::default();
        };
        let counter = |counter_name: &str| {
            let mut pairs = names.split_ascii_whitespace().zip(numbers.split_ascii_whitespace());
            number(pairs.find(|(name, _)| *name == counter_name).map(|(_, text)| text))
        };
        NetworkBytes { received: counter("InOctets"), sent: counter("OutOctets") }
    }

    fn number(text: Option<&str>) -> u64 {
        text.and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    fn text(path: &str) -> String {
        String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn bytes_of_the_network_are_found_by_name() {
            let text = "TcpExt: SyncookiesSent InOctets\nTcpExt: 1 2\nIpExt: InNoRoutes InOctets OutOctets\nIpExt: 3 4 5\n";
            assert_eq!(network_bytes(text), NetworkBytes { received: 4, sent: 5 });
            assert_eq!(network_bytes("IpExt: InOctets\n"), NetworkBytes { received: 0, sent: 0 });
            assert_eq!(network_bytes(""), NetworkBytes { received: 0, sent: 0 });
        }
    }
}

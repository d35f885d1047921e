//! Metrics of this process, with values from the kernel: `process_*`, `os_fd_*` and `go_*`.

use platform::{Limits, Resources, Usage};
use prometheus::core::Desc;
use prometheus::proto::MetricFamily;

use crate::family::Descriptor;
use crate::go;

/// Go reports an unlimited resource as the maximum value.
const NO_RESOURCE_LIMIT: u64 = u64::MAX;
/// Go's memory limit when none is set.
const NO_MEMORY_LIMIT: u64 = i64::MAX.unsigned_abs();

/// Collects the metrics of this process. It queries the OS at every scrape.
#[derive(Debug)]
pub struct ProcessCollector {
    descs: Vec<Desc>,
}

/// A value that describes the process.
#[derive(Clone, Copy)]
pub(crate) enum Source {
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
    MemoryLimit,
    /// Nothing in this process corresponds to the metric, which is 0.
    None,
}

#[rustfmt::skip]
const VALUES: [(Source, Descriptor); 11] = [
    (Source::CpuSeconds, Descriptor::counter("process_cpu_seconds_total", "Total user and system CPU time spent in seconds.")),
    (Source::ResidentBytes, Descriptor::gauge("process_resident_memory_bytes", "Resident memory size in bytes.")),
    (Source::VirtualBytes, Descriptor::gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.")),
    (Source::VirtualMaxBytes, Descriptor::gauge("process_virtual_memory_max_bytes", "Maximum amount of virtual memory available in bytes.")),
    (Source::StartTime, Descriptor::gauge("process_start_time_seconds", "Start time of the process since unix epoch in seconds.")),
    (Source::OpenFiles, Descriptor::gauge("process_open_fds", "Number of open file descriptors.")),
    (Source::MaxFiles, Descriptor::gauge("process_max_fds", "Maximum number of open file descriptors.")),
    (Source::ReceivedBytes, Descriptor::counter("process_network_receive_bytes_total", "Number of bytes received by the process over the network.")),
    (Source::SentBytes, Descriptor::counter("process_network_transmit_bytes_total", "Number of bytes sent by the process over the network.")),
    (Source::OpenFiles, Descriptor::gauge("os_fd_used", "The number of used file descriptors.")),
    (Source::MaxFiles, Descriptor::gauge("os_fd_limit", "The file descriptor limit.")),
];

impl ProcessCollector {
    /// Describes the metrics, for a registry.
    pub fn new() -> Result<Self, prometheus::Error> {
        let values = VALUES.iter().chain(&go::VALUES).map(|(_, descriptor)| descriptor);
        let descs = values.chain([&go::GC_PAUSES]).map(|descriptor| descriptor.desc(&[]));
        Ok(Self { descs: descs.collect::<Result<_, _>>()? })
    }
}

impl prometheus::core::Collector for ProcessCollector {
    fn desc(&self) -> Vec<&Desc> {
        self.descs.iter().collect()
    }

    #[expect(clippy::cast_precision_loss, reason = "Prometheus counts in floating point")]
    fn collect(&self) -> Vec<MetricFamily> {
        let usage = Usage::read();
        let resources = Resources::read();
        let limits = Limits::read();
        let limit = |limit: Option<u64>| limit.unwrap_or(NO_RESOURCE_LIMIT) as f64;
        let value = |source| match source {
            Source::CpuSeconds => usage.cpu_seconds,
            Source::ResidentBytes => usage.resident_bytes as f64,
            Source::VirtualBytes => usage.virtual_bytes as f64,
            Source::VirtualMaxBytes => limit(limits.virtual_bytes),
            Source::StartTime => usage.start_time,
            Source::OpenFiles => usage.open_files as f64,
            Source::MaxFiles => limit(limits.open_files),
            Source::ReceivedBytes => usage.received_bytes as f64,
            Source::SentBytes => usage.sent_bytes as f64,
            Source::Threads => usage.threads as f64,
            Source::Processors => resources.processors as f64,
            Source::MemoryLimit => resources.memory_bytes.unwrap_or(NO_MEMORY_LIMIT) as f64,
            Source::None => 0.0,
        };
        let values = VALUES.iter().chain(&go::VALUES);
        values
            .map(|(source, descriptor)| descriptor.value(value(*source)))
            .chain([go::gc_pauses()])
            .collect()
    }
}

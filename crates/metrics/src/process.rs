//! Metrics of this process, with values from the kernel: `process_*`, `os_fd_*` and `go_*`.

use platform::{Limits, Resources, Usage};
use prometheus::core::Desc;
use prometheus::proto::{Metric, MetricFamily, MetricType, Quantile, Summary};

use crate::family::Descriptor;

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
enum Source {
    CpuSeconds,
    ResidentBytes,
    /// The heap. Like Go's, it does not include the mapped database file.
    AnonymousBytes,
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

// Dashboards and checks expect the `go_*` metrics from every Go program.
// DIFF(etcd): in etcd they describe the Go runtime. Here a metric that has a meaning for any
// process has that value, and the others are 0.
#[rustfmt::skip]
const GO_VALUES: [(Source, Descriptor); 27] = [
    (Source::None, Descriptor::gauge("go_gc_gogc_percent", "Heap size target percentage configured by the user, otherwise 100. This value is set by the GOGC environment variable, and the runtime/debug.SetGCPercent function. Sourced from /gc/gogc:percent.")),
    (Source::MemoryLimit, Descriptor::gauge("go_gc_gomemlimit_bytes", "Go runtime memory limit configured by the user, otherwise math.MaxInt64. This value is set by the GOMEMLIMIT environment variable, and the runtime/debug.SetMemoryLimit function. Sourced from /gc/gomemlimit:bytes.")),
    (Source::Threads, Descriptor::gauge("go_goroutines", "Number of goroutines that currently exist.")),
    (Source::AnonymousBytes, Descriptor::gauge("go_memstats_alloc_bytes", "Number of bytes allocated in heap and currently in use. Equals to /memory/classes/heap/objects:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_buck_hash_sys_bytes", "Number of bytes used by the profiling bucket hash table. Equals to /memory/classes/profiling/buckets:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_gc_sys_bytes", "Number of bytes used for garbage collection system metadata. Equals to /memory/classes/metadata/other:bytes.")),
    (Source::AnonymousBytes, Descriptor::gauge("go_memstats_heap_alloc_bytes", "Number of heap bytes allocated and currently in use, same as go_memstats_alloc_bytes. Equals to /memory/classes/heap/objects:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_heap_idle_bytes", "Number of heap bytes waiting to be used. Equals to /memory/classes/heap/released:bytes + /memory/classes/heap/free:bytes.")),
    (Source::AnonymousBytes, Descriptor::gauge("go_memstats_heap_inuse_bytes", "Number of heap bytes that are in use. Equals to /memory/classes/heap/objects:bytes + /memory/classes/heap/unused:bytes")),
    (Source::None, Descriptor::gauge("go_memstats_heap_objects", "Number of currently allocated objects. Equals to /gc/heap/objects:objects.")),
    (Source::None, Descriptor::gauge("go_memstats_heap_released_bytes", "Number of heap bytes released to OS. Equals to /memory/classes/heap/released:bytes.")),
    (Source::AnonymousBytes, Descriptor::gauge("go_memstats_heap_sys_bytes", "Number of heap bytes obtained from system. Equals to /memory/classes/heap/objects:bytes + /memory/classes/heap/unused:bytes + /memory/classes/heap/released:bytes + /memory/classes/heap/free:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_last_gc_time_seconds", "Number of seconds since 1970 of last garbage collection.")),
    (Source::None, Descriptor::gauge("go_memstats_mcache_inuse_bytes", "Number of bytes in use by mcache structures. Equals to /memory/classes/metadata/mcache/inuse:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_mcache_sys_bytes", "Number of bytes used for mcache structures obtained from system. Equals to /memory/classes/metadata/mcache/inuse:bytes + /memory/classes/metadata/mcache/free:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_mspan_inuse_bytes", "Number of bytes in use by mspan structures. Equals to /memory/classes/metadata/mspan/inuse:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_mspan_sys_bytes", "Number of bytes used for mspan structures obtained from system. Equals to /memory/classes/metadata/mspan/inuse:bytes + /memory/classes/metadata/mspan/free:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_next_gc_bytes", "Number of heap bytes when next garbage collection will take place. Equals to /gc/heap/goal:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_other_sys_bytes", "Number of bytes used for other system allocations. Equals to /memory/classes/other:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_stack_inuse_bytes", "Number of bytes obtained from system for stack allocator in non-CGO environments. Equals to /memory/classes/heap/stacks:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_stack_sys_bytes", "Number of bytes obtained from system for stack allocator. Equals to /memory/classes/heap/stacks:bytes + /memory/classes/os-stacks:bytes.")),
    (Source::AnonymousBytes, Descriptor::gauge("go_memstats_sys_bytes", "Number of bytes obtained from system. Equals to /memory/classes/total:byte.")),
    (Source::Processors, Descriptor::gauge("go_sched_gomaxprocs_threads", "The current runtime.GOMAXPROCS setting, or the number of operating system threads that can execute user-level Go code simultaneously. Sourced from /sched/gomaxprocs:threads.")),
    (Source::Threads, Descriptor::gauge("go_threads", "Number of OS threads created.")),
    (Source::None, Descriptor::counter("go_memstats_alloc_bytes_total", "Total number of bytes allocated in heap until now, even if released already. Equals to /gc/heap/allocs:bytes.")),
    (Source::None, Descriptor::counter("go_memstats_frees_total", "Total number of heap objects frees. Equals to /gc/heap/frees:objects + /gc/heap/tiny/allocs:objects.")),
    (Source::None, Descriptor::counter("go_memstats_mallocs_total", "Total number of heap objects allocated, both live and gc-ed. Semantically a counter version for go_memstats_heap_objects gauge. Equals to /gc/heap/allocs:objects + /gc/heap/tiny/allocs:objects.")),
];

const GC_PAUSES: Descriptor = Descriptor {
    name: "go_gc_duration_seconds",
    help: "A summary of the wall-time pause (stop-the-world) duration in garbage collection cycles.",
    kind: MetricType::SUMMARY,
};

impl ProcessCollector {
    /// Describes the metrics, for a registry.
    pub fn new() -> Result<Self, prometheus::Error> {
        let values = VALUES.iter().chain(&GO_VALUES).map(|(_, descriptor)| descriptor);
        let descs = values.chain([&GC_PAUSES]).map(|descriptor| descriptor.desc(&[]));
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
            Source::AnonymousBytes => usage.anonymous_bytes as f64,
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
        let values = VALUES.iter().chain(&GO_VALUES);
        values
            .map(|(source, descriptor)| descriptor.value(value(*source)))
            .chain([gc_pauses()])
            .collect()
    }
}

/// An empty summary with the same quantiles as Go's.
fn gc_pauses() -> MetricFamily {
    let quantiles = [0.0, 0.25, 0.5, 0.75, 1.0].map(|at| {
        let mut quantile = Quantile::default();
        quantile.set_quantile(at);
        quantile
    });
    let mut summary = Summary::default();
    summary.set_quantile(quantiles.into());
    let mut metric = Metric::default();
    metric.set_summary(summary);
    GC_PAUSES.family(vec![metric])
}

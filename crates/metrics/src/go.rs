//! `go_*`: metrics that dashboards and checks expect from every Go program.
//!
//! DIFF(etcd): in etcd they describe the Go runtime. Here a metric that has a meaning for any
//! process has that value, and the others are 0.

use prometheus::proto::{Metric, MetricFamily, MetricType, Quantile, Summary};

use crate::family::Descriptor;
use crate::process::Source;

pub(crate) const GC_PAUSES: Descriptor = Descriptor {
    name: "go_gc_duration_seconds",
    help: "A summary of the wall-time pause (stop-the-world) duration in garbage collection cycles.",
    kind: MetricType::SUMMARY,
};

#[rustfmt::skip]
pub(crate) const VALUES: [(Source, Descriptor); 27] = [
    (Source::None, Descriptor::gauge("go_gc_gogc_percent", "Heap size target percentage configured by the user, otherwise 100. This value is set by the GOGC environment variable, and the runtime/debug.SetGCPercent function. Sourced from /gc/gogc:percent.")),
    (Source::MemoryLimit, Descriptor::gauge("go_gc_gomemlimit_bytes", "Go runtime memory limit configured by the user, otherwise math.MaxInt64. This value is set by the GOMEMLIMIT environment variable, and the runtime/debug.SetMemoryLimit function. Sourced from /gc/gomemlimit:bytes.")),
    (Source::Threads, Descriptor::gauge("go_goroutines", "Number of goroutines that currently exist.")),
    (Source::ResidentBytes, Descriptor::gauge("go_memstats_alloc_bytes", "Number of bytes allocated in heap and currently in use. Equals to /memory/classes/heap/objects:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_buck_hash_sys_bytes", "Number of bytes used by the profiling bucket hash table. Equals to /memory/classes/profiling/buckets:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_gc_sys_bytes", "Number of bytes used for garbage collection system metadata. Equals to /memory/classes/metadata/other:bytes.")),
    (Source::ResidentBytes, Descriptor::gauge("go_memstats_heap_alloc_bytes", "Number of heap bytes allocated and currently in use, same as go_memstats_alloc_bytes. Equals to /memory/classes/heap/objects:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_heap_idle_bytes", "Number of heap bytes waiting to be used. Equals to /memory/classes/heap/released:bytes + /memory/classes/heap/free:bytes.")),
    (Source::ResidentBytes, Descriptor::gauge("go_memstats_heap_inuse_bytes", "Number of heap bytes that are in use. Equals to /memory/classes/heap/objects:bytes + /memory/classes/heap/unused:bytes")),
    (Source::None, Descriptor::gauge("go_memstats_heap_objects", "Number of currently allocated objects. Equals to /gc/heap/objects:objects.")),
    (Source::None, Descriptor::gauge("go_memstats_heap_released_bytes", "Number of heap bytes released to OS. Equals to /memory/classes/heap/released:bytes.")),
    (Source::ResidentBytes, Descriptor::gauge("go_memstats_heap_sys_bytes", "Number of heap bytes obtained from system. Equals to /memory/classes/heap/objects:bytes + /memory/classes/heap/unused:bytes + /memory/classes/heap/released:bytes + /memory/classes/heap/free:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_last_gc_time_seconds", "Number of seconds since 1970 of last garbage collection.")),
    (Source::None, Descriptor::gauge("go_memstats_mcache_inuse_bytes", "Number of bytes in use by mcache structures. Equals to /memory/classes/metadata/mcache/inuse:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_mcache_sys_bytes", "Number of bytes used for mcache structures obtained from system. Equals to /memory/classes/metadata/mcache/inuse:bytes + /memory/classes/metadata/mcache/free:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_mspan_inuse_bytes", "Number of bytes in use by mspan structures. Equals to /memory/classes/metadata/mspan/inuse:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_mspan_sys_bytes", "Number of bytes used for mspan structures obtained from system. Equals to /memory/classes/metadata/mspan/inuse:bytes + /memory/classes/metadata/mspan/free:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_next_gc_bytes", "Number of heap bytes when next garbage collection will take place. Equals to /gc/heap/goal:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_other_sys_bytes", "Number of bytes used for other system allocations. Equals to /memory/classes/other:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_stack_inuse_bytes", "Number of bytes obtained from system for stack allocator in non-CGO environments. Equals to /memory/classes/heap/stacks:bytes.")),
    (Source::None, Descriptor::gauge("go_memstats_stack_sys_bytes", "Number of bytes obtained from system for stack allocator. Equals to /memory/classes/heap/stacks:bytes + /memory/classes/os-stacks:bytes.")),
    (Source::ResidentBytes, Descriptor::gauge("go_memstats_sys_bytes", "Number of bytes obtained from system. Equals to /memory/classes/total:byte.")),
    (Source::Processors, Descriptor::gauge("go_sched_gomaxprocs_threads", "The current runtime.GOMAXPROCS setting, or the number of operating system threads that can execute user-level Go code simultaneously. Sourced from /sched/gomaxprocs:threads.")),
    (Source::Threads, Descriptor::gauge("go_threads", "Number of OS threads created.")),
    (Source::None, Descriptor::counter("go_memstats_alloc_bytes_total", "Total number of bytes allocated in heap until now, even if released already. Equals to /gc/heap/allocs:bytes.")),
    (Source::None, Descriptor::counter("go_memstats_frees_total", "Total number of heap objects frees. Equals to /gc/heap/frees:objects + /gc/heap/tiny/allocs:objects.")),
    (Source::None, Descriptor::counter("go_memstats_mallocs_total", "Total number of heap objects allocated, both live and gc-ed. Semantically a counter version for go_memstats_heap_objects gauge. Equals to /gc/heap/allocs:objects + /gc/heap/tiny/allocs:objects.")),
];

/// An empty summary with the same quantiles as Go's.
pub(crate) fn gc_pauses() -> MetricFamily {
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

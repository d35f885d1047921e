//! `grpc_server_*`: each reactor counts its own RPCs, and a scrape adds up all reactors.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::Code;
use api::service::{Kind, METHODS, Method, Rpc};
use parking_lot::Mutex;
use prometheus::core::Desc;
use prometheus::proto::{Counter, LabelPair, Metric, MetricFamily};

use crate::family::Descriptor;

/// The number of methods that are counted.
const RPC_COUNT: usize = METHODS.len();
const CODE_COUNT: usize = Code::ALL.len();

/// The index of a method's counters.
#[inline]
fn method_index(rpc: Rpc) -> usize {
    rpc as usize
}

/// A counter that one thread writes and any thread reads, so that it needs no locked instruction to
/// add.
#[derive(Debug, Default)]
struct SingleWriterCounter(AtomicU64);

impl SingleWriterCounter {
    #[inline]
    fn add(&self, count: u64) {
        self.0.store(self.0.load(Ordering::Relaxed).wrapping_add(count), Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
struct MethodCounters {
    started: SingleWriterCounter,
    received: SingleWriterCounter,
    sent: SingleWriterCounter,
    handled: [SingleWriterCounter; CODE_COUNT],
}

/// One reactor's RPC counters. Only that reactor's thread may write.
#[derive(Debug)]
pub struct CallCounters {
    by_method: Vec<MethodCounters>,
}

impl CallCounters {
    pub(crate) fn new() -> Self {
        Self {
            by_method: std::iter::repeat_with(MethodCounters::default).take(RPC_COUNT).collect(),
        }
    }

    /// Counts a call that has started.
    #[inline]
    pub fn started(&self, rpc: Rpc) {
        self.by_method[method_index(rpc)].started.add(1);
    }

    /// Counts a message that was received.
    #[inline]
    pub fn received(&self, rpc: Rpc) {
        self.by_method[method_index(rpc)].received.add(1);
    }

    /// Counts a message that was queued for sending.
    #[inline]
    pub fn sent(&self, rpc: Rpc) {
        self.by_method[method_index(rpc)].sent.add(1);
    }

    /// Counts a call that has ended with this code.
    #[inline]
    pub fn handled(&self, rpc: Rpc, code: Code) {
        self.by_method[method_index(rpc)].handled[code as usize].add(1);
    }
}

/// Adds up the counters of all reactors for Prometheus.
pub(crate) struct Collector {
    reactors: Arc<Mutex<Vec<Arc<CallCounters>>>>,
    descs: Vec<Desc>,
}

const STARTED: Descriptor =
    Descriptor::counter("grpc_server_started_total", "Total number of RPCs started on the server.");
const RECEIVED: Descriptor = Descriptor::counter(
    "grpc_server_msg_received_total",
    "Total number of RPC stream messages received on the server.",
);
const SENT: Descriptor = Descriptor::counter(
    "grpc_server_msg_sent_total",
    "Total number of gRPC stream messages sent by the server.",
);
const HANDLED: Descriptor = Descriptor::counter(
    "grpc_server_handled_total",
    "Total number of RPCs completed on the server, regardless of success or failure.",
);

impl Collector {
    pub(crate) fn new(
        reactors: Arc<Mutex<Vec<Arc<CallCounters>>>>,
    ) -> Result<Self, prometheus::Error> {
        let labels = ["grpc_method", "grpc_service", "grpc_type"];
        let labels_with_code = ["grpc_code", "grpc_method", "grpc_service", "grpc_type"];
        let descs = [
            STARTED.desc(&labels)?,
            RECEIVED.desc(&labels)?,
            SENT.desc(&labels)?,
            HANDLED.desc(&labels_with_code)?,
        ];
        Ok(Self { reactors, descs: descs.into() })
    }
}

impl prometheus::core::Collector for Collector {
    fn desc(&self) -> Vec<&Desc> {
        self.descs.iter().collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let reactors = self.reactors.lock().clone();
        let family = |descriptor: Descriptor, count: fn(&MethodCounters) -> u64| {
            let metrics = METHODS.iter().filter_map(|method| {
                let total = reactors
                    .iter()
                    .map(|reactor| count(&reactor.by_method[method_index(method.rpc)]))
                    .sum();
                if is_exported(method, total) {
                    Some(metric(labels(method, None), total))
                } else {
                    None
                }
            });
            descriptor.family(metrics.collect())
        };
        let mut handled = Vec::with_capacity(RPC_COUNT * CODE_COUNT);
        for method in &METHODS {
            for code in Code::ALL {
                let count = |reactor: &Arc<CallCounters>| {
                    reactor.by_method[method_index(method.rpc)].handled[code as usize].get()
                };
                let total = reactors.iter().map(count).sum();
                if is_exported(method, total) {
                    handled.push(metric(labels(method, Some(code.name())), total));
                }
            }
        }
        vec![
            family(STARTED, |counters| counters.started.get()),
            family(RECEIVED, |counters| counters.received.get()),
            family(SENT, |counters| counters.sent.get()),
            HANDLED.family(handled),
        ]
    }
}

fn is_exported(method: &Method, total: u64) -> bool {
    total > 0 || !is_lazily_exported(method)
}

/// Whether the metrics of a method appear only with its first call. etcd registers locks and
/// elections after it has created its counters, and reflection is not one of etcd's own services.
pub(crate) fn is_lazily_exported(method: &Method) -> bool {
    const LAZY_SERVICES: [&str; 3] =
        ["v3lockpb.Lock", "v3electionpb.Election", "grpc.reflection.v1.ServerReflection"];
    LAZY_SERVICES.contains(&method.service)
}

/// The values of the labels `grpc_method`, `grpc_service` and `grpc_type`.
#[must_use]
pub fn call_labels(method: &Method) -> [&'static str; 3] {
    let kind = match method.kind {
        Kind::Unary => "unary",
        Kind::ServerStream => "server_stream",
        Kind::ClientStream => "client_stream",
        Kind::Bidi => "bidi_stream",
    };
    [method.name, method.service, kind]
}

fn labels(method: &Method, code: Option<&str>) -> Vec<LabelPair> {
    let code = code.map(|code| ("grpc_code", code));
    let rest = ["grpc_method", "grpc_service", "grpc_type"].into_iter().zip(call_labels(method));
    code.into_iter().chain(rest).map(|(name, value)| label(name, value)).collect()
}

fn label(name: &str, value: &str) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name(name.to_owned());
    pair.set_value(value.to_owned());
    pair
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus counts in floating point")]
fn metric(labels: Vec<LabelPair>, total: u64) -> Metric {
    let mut counter = Counter::default();
    counter.set_value(total as f64);
    let mut metric = Metric::from_label(labels);
    metric.set_counter(counter);
    metric
}

//! The proxy's own metrics, for `/proxy/metrics`, with etcd's names and types.

use std::cell::OnceCell;

use api::Code;
use api::service::{METHODS, Rpc};
use metrics::{ExpiryCollector, LogCollector, ProcessCollector, call_labels, text};
use prometheus::core::Collector;
use prometheus::{IntCounter, IntCounterVec, IntGauge, Opts, Registry};

/// The labels of `grpc_server_*`. Only finished calls have the last.
const LABELS: [&str; 4] = ["grpc_method", "grpc_service", "grpc_type", "grpc_code"];

/// The counters of one method. They are kept so that a call looks up no labels.
pub(super) struct CallCounters {
    pub(super) started: IntCounter,
    pub(super) received: IntCounter,
    pub(super) sent: IntCounter,
    handled: [OnceCell<IntCounter>; Code::ALL.len()],
}

pub(super) struct Metrics {
    pub(super) cache_hits: IntGauge,
    pub(super) cache_misses: IntGauge,
    pub(super) events_coalescing: IntCounter,
    cache_keys: IntGauge,
    watchers_coalescing: IntGauge,
    started: IntCounterVec,
    received: IntCounterVec,
    sent: IntCounterVec,
    handled: IntCounterVec,
    /// The series of a method appear with its first call.
    calls: Vec<OnceCell<CallCounters>>,
    registry: Registry,
}

impl Metrics {
    pub(super) fn new() -> Self {
        let registry = Registry::new();
        let process = ProcessCollector::new();
        process.and_then(|process| registry.register(Box::new(process))).expect("valid names");
        let log = LogCollector::new(daemon::log::dropped_lines());
        registry.register(Box::new(log)).expect("a unique name");
        let total = |prefix: &str, name: &str, help: &str| {
            Opts::new(format!("{prefix}_{name}_total"), format!("Total number of {help}"))
        };
        let proxy_opts = |name, help| total("etcd_grpc_proxy", name, help);
        let gauge = |name, help| register(&registry, IntGauge::with_opts(proxy_opts(name, help)));
        let counter =
            |name, help| register(&registry, IntCounter::with_opts(proxy_opts(name, help)));
        let calls = |name, help, labels| {
            register(&registry, IntCounterVec::new(total("grpc_server", name, help), labels))
        };
        let method = &LABELS[..3];
        Self {
            cache_hits: gauge("cache_hits", "cache hits"),
            cache_misses: gauge("cache_misses", "cache misses"),
            events_coalescing: counter("events_coalescing", "events coalescing"),
            cache_keys: gauge("cache_keys", "keys/ranges cached"),
            watchers_coalescing: gauge("watchers_coalescing", "current watchers coalescing"),
            started: calls("started", "RPCs started on the server.", method),
            received: calls("msg_received", "RPC stream messages received on the server.", method),
            sent: calls("msg_sent", "gRPC stream messages sent by the server.", method),
            handled: calls(
                "handled",
                "RPCs completed on the server, regardless of success or failure.",
                &LABELS,
            ),
            calls: METHODS.iter().map(|_| OnceCell::new()).collect(),
            registry,
        }
    }

    /// Adds the certificate expiry metric.
    pub(super) fn register_expiry(&self, certificates: tls::InUse) {
        let collector = ExpiryCollector::new(certificates);
        self.registry.register(Box::new(collector)).expect("a unique name");
    }

    pub(super) fn of(&self, rpc: Rpc) -> &CallCounters {
        self.calls[rpc as usize].get_or_init(|| CallCounters {
            started: self.started.with_label_values(&call_labels(rpc.method())),
            received: self.received.with_label_values(&call_labels(rpc.method())),
            sent: self.sent.with_label_values(&call_labels(rpc.method())),
            handled: Default::default(),
        })
    }

    /// The counter of a method's calls that have ended with a code.
    pub(super) fn handled(&self, rpc: Rpc, code: Code) -> &IntCounter {
        self.of(rpc).handled[code as usize].get_or_init(|| {
            let [method, service, kind] = call_labels(rpc.method());
            self.handled.with_label_values(&[method, service, kind, code.name()])
        })
    }

    /// Writes all metrics in Prometheus's text format.
    pub(super) fn render(&self, cache_keys: usize, watchers_coalescing: usize) -> String {
        self.cache_keys.set(cache_keys as i64);
        self.watchers_coalescing.set(watchers_coalescing as i64);
        text::encode(&self.registry.gather())
    }
}

fn register<C: Collector + Clone + 'static>(
    registry: &Registry,
    metric: prometheus::Result<C>,
) -> C {
    let metric = metric.expect("a valid name");
    registry.register(Box::new(metric.clone())).expect("a unique name");
    metric
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metrics_have_the_process_and_the_methods_that_were_called() {
        let metrics = Metrics::new();
        metrics.handled(Rpc::KvPut, Code::Ok).inc();
        let exposition = metrics.render(3_000_000, 0);
        let labels =
            r#"grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
        assert!(
            exposition.contains(&format!("grpc_server_handled_total{{{labels}}} 1\n")),
            "{exposition}"
        );
        assert!(exposition.contains("etcd_grpc_proxy_cache_keys_total 3e+06\n"), "{exposition}");
        assert!(
            exposition.contains("\nprocess_open_fds ") && !exposition.contains("Range"),
            "{exposition}"
        );
    }
}

//! The thread `trace-export`: collects the spans of the RPC layer into batches, and sends them to a
//! collector.

mod collector;
mod export_log;
mod retry;

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use api::otlp::{
    Attribute, ExportRequest, Resource, ResourceSpans, Scope, ScopeSpans, Span, Value,
};
use rpc::Tracer;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tracing::info;

use crate::shared::queues::SPANS_MAX;
use crate::shared::spawn::{join, new_runtime, start_thread};
use crate::{LaunchError, Tracing};
use collector::Collector;
use export_log::ExportLog;

/// The maximum number of spans in a batch, and the batch timeout.
const BATCH_SPANS_MAX: usize = 512;
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// The timeout for flushing spans at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The names of the libraries that record etcd's spans. Queries and filters use them.
const RPC_SCOPE: &str =
    "go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc";
const OPERATION_SCOPE: &str = "go.etcd.io/etcd";

/// The running thread.
#[derive(Debug)]
pub(crate) struct Exporter {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Exporter {
    /// Sends the remaining spans, and ends the thread. All tracers must have been dropped.
    pub(crate) fn stop(self) {
        drop(self.stop);
        join(self.thread);
    }
}

/// Starts the thread. It connects when it has the first batch.
pub(crate) fn start(settings: &Tracing) -> Result<(Tracer, Exporter), LaunchError> {
    let (spans, queue) = mpsc::channel(SPANS_MAX);
    let (stop, stopped) = oneshot::channel();
    let runtime = new_runtime()?;
    let work = run(settings.clone(), queue);
    let thread = start_thread("trace-export", move || {
        let task = runtime.spawn(work);
        runtime.block_on(async {
            let _ = stopped.await;
            let _ = timeout(FLUSH_TIMEOUT, task).await;
        });
    })?;
    info!("distributed tracing setup enabled");
    Ok((
        Tracer { samples_per_million: settings.samples_per_million, spans },
        Exporter { stop, thread },
    ))
}

async fn run(settings: Tracing, mut queue: mpsc::Receiver<Span>) {
    let mut collector = Collector::new(&settings.address);
    let mut export_log = ExportLog::new(&settings.address);
    while let Some(batch) = next_batch(&mut queue).await {
        send(&request(&settings, batch), &mut collector, &mut export_log).await;
    }
}

/// Retries a batch until the collector accepts it or the exporter gives up.
async fn send(
    request: &ExportRequest,
    collector: &mut Collector<'_>,
    export_log: &mut ExportLog<'_>,
) {
    for attempt in 0.. {
        let failure = match collector.export(request).await {
            Ok(partial) => return export_log.on_success(&partial, Instant::now()),
            Err(failure) => failure,
        };
        export_log.on_failure(&failure);
        let decision = retry::decide(&failure, attempt);
        sleep(decision.delay).await;
        if !decision.should_retry {
            return;
        }
    }
}

async fn next_batch(queue: &mut mpsc::Receiver<Span>) -> Option<Vec<Span>> {
    let mut batch = vec![queue.recv().await?];
    let fill = async {
        while batch.len() < BATCH_SPANS_MAX
            && let Some(span) = queue.recv().await
        {
            batch.push(span);
        }
    };
    let _ = timeout(BATCH_DELAY, fill).await;
    Some(batch)
}

fn request(settings: &Tracing, spans: Vec<Span>) -> ExportRequest {
    let (rpc_spans, operation_spans): (Vec<_>, _) =
        spans.into_iter().partition(|span| span.kind == Span::SERVER);
    let scope_spans = [(RPC_SCOPE, rpc_spans), (OPERATION_SCOPE, operation_spans)]
        .into_iter()
        .filter(|(_, spans)| !spans.is_empty())
        .map(|(name, spans)| ScopeSpans { scope: Scope { name: name.to_owned() }, spans })
        .collect();
    let attributes = settings.resource.iter();
    let attributes = attributes.map(|(key, value)| Attribute::new(key, Value::Text(value.clone())));
    let resource = Resource { attributes: attributes.collect() };
    ExportRequest { resource_spans: vec![ResourceSpans { resource, scope_spans }] }
}

//! Fills in the IDs, the times and the status of a span.

use api::otlp::{Attribute, Event, Span, SpanStatus, Value};
use api::{Code, Status};
use jiff::Timestamp;

use super::context::{Context, random_id};
use super::operation::{Operation, truncate_lossy};

/// Starts a span. Also returns the context for its children.
pub(super) fn start(parent: &Context, kind: i32, operation: Operation) -> (Span, Context) {
    let id = random_id();
    let span = Span {
        trace_id: parent.trace_id.to_be_bytes().to_vec(),
        span_id: id.to_be_bytes().to_vec(),
        trace_state: parent.state.clone(),
        parent_span_id: parent.span_id.into_iter().flat_map(u64::to_be_bytes).collect(),
        name: operation.name.to_owned(),
        kind,
        start_time: now(),
        attributes: operation.attributes,
        ..Span::default()
    };
    (span, Context { span_id: Some(id), ..parent.clone() })
}

pub(super) fn add_event(span: &mut Span, name: &str) {
    span.events.push(Event { time: now(), name: name.to_owned() });
}

/// Adds the status of a call. By OpenTelemetry's conventions, a client error is not an error of
/// the server's span.
pub(super) fn with_status(mut span: Span, status: &Status) -> Span {
    use Code::{DataLoss, DeadlineExceeded, Internal, Unavailable, Unimplemented, Unknown};
    let code = Value::Text(canonical_name(status.code));
    span.attributes.push(Attribute::new("rpc.response.status_code", code));
    if let Unknown | DeadlineExceeded | Unimplemented | Internal | Unavailable | DataLoss =
        status.code
    {
        let message = truncate_lossy(status.message.as_bytes());
        span.status = SpanStatus { message, code: SpanStatus::ERROR };
    }
    span
}

pub(super) fn end(span: Span) -> Span {
    // The system's clock may have been set back.
    Span { end_time: now().max(span.start_time), ..span }
}

/// The name of a code in gRPC's specification, such as `NOT_FOUND`.
fn canonical_name(code: Code) -> String {
    if code == Code::Canceled {
        return "CANCELLED".to_owned();
    }
    let parts =
        code.name().as_bytes().chunk_by(|a, b| a.is_ascii_uppercase() || b.is_ascii_lowercase());
    String::from_utf8_lossy(&parts.collect::<Vec<_>>().join(&b'_')).to_uppercase()
}

fn now() -> u64 {
    u64::try_from(Timestamp::now().as_nanosecond()).unwrap_or_default()
}

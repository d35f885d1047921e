//! The messages with which spans are sent to a collector: the part of the OpenTelemetry protocol
//! (OTLP) that a member uses.

use prost::{Message, Oneof};

/// The gRPC method that takes an [`ExportRequest`].
pub const EXPORT_PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// A batch of spans.
#[derive(Clone, PartialEq, Message)]
pub struct ExportRequest {
    /// The spans of each process.
    #[prost(message, repeated, tag = "1")]
    pub resource_spans: Vec<ResourceSpans>,
}

/// The response to an [`ExportRequest`] that the collector has accepted.
#[derive(Clone, PartialEq, Message)]
pub struct ExportResponse {
    /// The collector's report on the batch. It is empty if the collector has accepted every span
    /// without a warning.
    #[prost(message, required, tag = "1")]
    pub partial_success: PartialSuccess,
}

/// Spans that a collector has rejected, or a warning. The batch must not be sent again.
#[derive(Clone, PartialEq, Message)]
pub struct PartialSuccess {
    /// How many spans it has rejected.
    #[prost(int64, tag = "1")]
    pub rejected_spans: i64,
    /// A human-readable message.
    #[prost(string, tag = "2")]
    pub error_message: String,
}

/// The details of a collector's error. This decodes a `google.rpc.Status` and skips its code and
/// message.
#[derive(Clone, PartialEq, Message)]
pub struct ErrorDetails {
    /// Messages of any types.
    #[prost(message, repeated, tag = "3")]
    pub details: Vec<Any>,
}

/// A message with the name of its type.
#[derive(Clone, PartialEq, Message)]
pub struct Any {
    /// A URL whose last segment is the name.
    #[prost(string, tag = "1")]
    pub type_url: String,
    /// The encoded message.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

/// The error detail with which a collector requests a backoff.
#[derive(Clone, PartialEq, Message)]
pub struct RetryInfo {
    /// The minimum delay before the next request.
    #[prost(message, required, tag = "1")]
    pub retry_delay: Duration,
}

impl RetryInfo {
    /// The name of this type in an [`Any`].
    pub const NAME: &str = "google.rpc.RetryInfo";
}

/// A `google.protobuf.Duration`. Both parts may be negative.
#[derive(Clone, PartialEq, Message)]
pub struct Duration {
    /// The whole seconds.
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    /// The rest, in nanoseconds.
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

/// The spans of one process.
#[derive(Clone, PartialEq, Message)]
pub struct ResourceSpans {
    /// The process.
    #[prost(message, required, tag = "1")]
    pub resource: Resource,
    /// The spans of each library.
    #[prost(message, repeated, tag = "2")]
    pub scope_spans: Vec<ScopeSpans>,
}

/// Describes a process.
#[derive(Clone, PartialEq, Message)]
pub struct Resource {
    /// For example `service.name`.
    #[prost(message, repeated, tag = "1")]
    pub attributes: Vec<Attribute>,
}

/// The spans of one library.
#[derive(Clone, PartialEq, Message)]
pub struct ScopeSpans {
    /// The library.
    #[prost(message, required, tag = "1")]
    pub scope: Scope,
    /// Its spans.
    #[prost(message, repeated, tag = "2")]
    pub spans: Vec<Span>,
}

/// The library that has recorded spans.
#[derive(Clone, PartialEq, Message)]
pub struct Scope {
    /// Its name.
    #[prost(string, tag = "1")]
    pub name: String,
}

/// One operation within a trace. Times are nanoseconds since the Unix epoch.
#[derive(Clone, PartialEq, Message)]
pub struct Span {
    /// 16 bytes.
    #[prost(bytes = "vec", tag = "1")]
    pub trace_id: Vec<u8>,
    /// 8 bytes.
    #[prost(bytes = "vec", tag = "2")]
    pub span_id: Vec<u8>,
    /// The client's `tracestate`.
    #[prost(string, tag = "3")]
    pub trace_state: String,
    /// Empty for the root span of a trace.
    #[prost(bytes = "vec", tag = "4")]
    pub parent_span_id: Vec<u8>,
    /// The name of the operation.
    #[prost(string, tag = "5")]
    pub name: String,
    /// [`Span::INTERNAL`] or [`Span::SERVER`].
    #[prost(int32, tag = "6")]
    pub kind: i32,
    /// When the operation began.
    #[prost(fixed64, tag = "7")]
    pub start_time: u64,
    /// When it ended.
    #[prost(fixed64, tag = "8")]
    pub end_time: u64,
    /// Its arguments and results.
    #[prost(message, repeated, tag = "9")]
    pub attributes: Vec<Attribute>,
    /// Its steps.
    #[prost(message, repeated, tag = "11")]
    pub events: Vec<Event>,
    /// Whether it failed.
    #[prost(message, required, tag = "15")]
    pub status: SpanStatus,
}

impl Span {
    /// The kind of an operation within the process.
    pub const INTERNAL: i32 = 1;
    /// The span kind of an RPC that the process has served.
    pub const SERVER: i32 = 2;
}

/// A moment within a span.
#[derive(Clone, PartialEq, Message)]
pub struct Event {
    /// When it happened.
    #[prost(fixed64, tag = "1")]
    pub time: u64,
    /// What happened.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// The result of a span.
#[derive(Clone, PartialEq, Message)]
pub struct SpanStatus {
    /// The error message.
    #[prost(string, tag = "2")]
    pub message: String,
    /// 0 or [`SpanStatus::ERROR`].
    #[prost(int32, tag = "3")]
    pub code: i32,
}

impl SpanStatus {
    /// The code of a span that failed.
    pub const ERROR: i32 = 2;
}

/// A named value.
#[derive(Clone, PartialEq, Message)]
pub struct Attribute {
    /// The name.
    #[prost(string, tag = "1")]
    pub key: String,
    /// The value.
    #[prost(message, required, tag = "2")]
    pub value: AnyValue,
}

impl Attribute {
    /// Makes an attribute.
    #[must_use]
    pub fn new(key: &str, value: Value) -> Self {
        Self { key: key.to_owned(), value: AnyValue { value: Some(value) } }
    }
}

/// The message around a [`Value`].
#[derive(Clone, PartialEq, Message)]
pub struct AnyValue {
    /// The value.
    #[prost(oneof = "Value", tags = "1, 2, 3")]
    pub value: Option<Value>,
}

/// The value of an attribute.
#[derive(Clone, PartialEq, Oneof)]
pub enum Value {
    /// A string.
    #[prost(string, tag = "1")]
    Text(String),
    /// True or false.
    #[prost(bool, tag = "2")]
    Bool(bool),
    /// An integer.
    #[prost(int64, tag = "3")]
    Int(i64),
}

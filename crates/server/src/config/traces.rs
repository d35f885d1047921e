//! The settings of distributed tracing.

use std::collections::BTreeMap;

/// The settings of distributed tracing. [`Default`] has etcd's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tracing {
    /// `host:port` of a collector that takes OTLP over gRPC without TLS, or `unix://` and the path of its socket.
    pub address: String,
    /// The attributes that describe this member, such as `service.name`.
    pub resource: BTreeMap<String, String>,
    /// How many of a million calls are sampled, of those whose client has not decided it.
    pub samples_per_million: u32,
}

impl Default for Tracing {
    fn default() -> Self {
        Self {
            address: "localhost:4317".to_owned(),
            resource: [("service.name".to_owned(), "etcd".to_owned())].into(),
            samples_per_million: 0,
        }
    }
}

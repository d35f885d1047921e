//! The settings of distributed tracing.

use std::collections::BTreeMap;

use settings::table;

/// The settings of distributed tracing. [`Default`] has etcd's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tracing {
    /// `host:port` of a collector that takes OTLP over gRPC without TLS, or `unix://` and the path
    /// of its socket.
    pub address: String,
    /// The attributes that describe this member, such as `service.name`.
    pub resource: BTreeMap<String, String>,
    /// The number of RPCs sampled per million, where the client has made no sampling decision.
    pub samples_per_million: u32,
}

impl Default for Tracing {
    fn default() -> Self {
        let service_name = table::DISTRIBUTED_TRACING_SERVICE_NAME.default_value();
        Self {
            address: table::DISTRIBUTED_TRACING_ADDRESS.default_value(),
            resource: [("service.name".to_owned(), service_name)].into(),
            samples_per_million: table::DISTRIBUTED_TRACING_SAMPLING_RATE.default_value(),
        }
    }
}

//! The kinds of ports and what they serve.

/// The kind of port that accepted a connection. It decides what the client may request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Port {
    /// gRPC, and over HTTP/1 the JSON gateway and all endpoints: `--listen-client-urls`.
    #[default]
    Client,
    /// gRPC only: `--listen-client-urls` if there are `--listen-client-http-urls`, too.
    Grpc,
    /// The JSON gateway and all endpoints: `--listen-client-http-urls`.
    Http,
    /// Metrics and health, without checks of hosts and origins: `--listen-metrics-urls`.
    Metrics,
}

impl Port {
    /// Whether this port serves gRPC.
    pub(crate) fn has_grpc(self) -> bool {
        matches!(self, Self::Client | Self::Grpc)
    }

    /// Whether this port serves the KV API, over gRPC or through the gateway.
    pub(crate) fn has_kv_api(self, is_gateway_enabled: bool) -> bool {
        self.has_grpc() || (self == Self::Http && is_gateway_enabled)
    }

    /// What etcd's log calls the traffic of this port.
    #[must_use]
    pub fn traffic(self) -> &'static str {
        match self {
            Self::Client => "grpc+http",
            Self::Grpc => "grpc",
            Self::Http | Self::Metrics => "http",
        }
    }
}

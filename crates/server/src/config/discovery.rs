//! The settings for finding the members of a new cluster.

use std::fmt;
use std::time::Duration;

use settings::table;

/// Where a new member finds the others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Discovery {
    /// In DNS SRV records.
    Dns {
        /// The domain of the records.
        domain: String,
        /// Distinguishes clusters in one domain; may be empty.
        suffix: String,
    },
    /// In another etcd cluster, at which all members register.
    Service(Box<DiscoveryService>),
}

/// The settings of v3 discovery. [`Default`] has etcd's defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiscoveryService {
    /// The name of the new cluster at the service. It also replaces
    /// [`Config::initial_cluster_token`](crate::Config::initial_cluster_token).
    pub token: String,
    /// The client endpoints of the service.
    pub endpoints: Vec<String>,
    /// The authentication timeout; zero means none.
    pub dial_timeout: Duration,
    /// The request timeout.
    pub request_timeout: Duration,
    /// How long the service may be idle before it gets a ping; zero means no pings.
    pub keepalive_time: Duration,
    /// The timeout of that ping.
    pub keepalive_timeout: Duration,
    /// TLS for the endpoints that don't begin with `http://`.
    pub tls: Option<tls::Options>,
    /// For a service with authentication.
    pub login: Option<DiscoveryLogin>,
}

impl Default for DiscoveryService {
    fn default() -> Self {
        Self {
            token: String::new(),
            endpoints: Vec::new(),
            dial_timeout: table::DISCOVERY_DIAL_TIMEOUT.default_value(),
            request_timeout: table::DISCOVERY_REQUEST_TIMEOUT.default_value(),
            keepalive_time: table::DISCOVERY_KEEPALIVE_TIME.default_value(),
            keepalive_timeout: table::DISCOVERY_KEEPALIVE_TIMEOUT.default_value(),
            tls: None,
            login: None,
        }
    }
}

/// The credentials for a discovery service.
#[derive(Clone, PartialEq, Eq)]
pub enum DiscoveryLogin {
    /// The name and the password of a user.
    Password(String, String),
    /// An authentication token, such as a JWT.
    Token(String),
}

impl fmt::Debug for DiscoveryLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

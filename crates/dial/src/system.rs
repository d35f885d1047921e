//! Uses the system resolver, in builds without the feature `resolver`.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::timeout;

use crate::{Error, Reason};

/// The addresses of a host name, with port 0. The system's lookup can't be cancelled: after
/// `time_limit`, it goes on in one of the runtime's threads for blocking work.
pub(crate) async fn addresses(host: &str, time_limit: Duration) -> Result<Vec<SocketAddr>, Error> {
    let reason = match timeout(time_limit, lookup_host((host, 0))).await {
        Ok(Ok(addresses)) => {
            let addresses: Vec<SocketAddr> = addresses.collect();
            if !addresses.is_empty() {
                return Ok(addresses);
            }
            Reason::NotFound
        }
        Ok(Err(error)) => Reason::from(&error),
        Err(_) => Reason::Timeout,
    };
    Err(Error::lookup(host, reason))
}

//! Looks up the host names in the URLs of members.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use cluster::Names;
use tracing::{info, warn};

/// The timeout for all names together, and the delay before a name is tried again, as in etcd.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Looks up each `host:port`.
pub(crate) fn look_up(names: BTreeSet<String>) -> Names {
    let deadline = Instant::now() + TIMEOUT;
    let look_up = |name: String| {
        let address = look_up_one(&name, deadline);
        (name, address)
    };
    names.into_iter().map(look_up).collect()
}

fn look_up_one(host: &str, deadline: Instant) -> Result<SocketAddr, String> {
    loop {
        let time_left = deadline.saturating_duration_since(Instant::now());
        let error = match dial::wait(dial::resolve(host, time_left)) {
            Ok(addresses) => {
                let address = addresses[0];
                info!(host, "resolved-addr" = %address, "resolved URL Host");
                return Ok(address);
            }
            Err(err) => err.to_string(),
        };
        let interval = RETRY_INTERVAL.as_secs();
        warn!(host, "retry-interval" = format!("{interval}s"), error, "failed to resolve URL Host");
        if Instant::now() + RETRY_INTERVAL > deadline {
            return Err(error);
        }
        thread::sleep(RETRY_INTERVAL);
    }
}

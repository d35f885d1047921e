//! `--discovery-srv`: finds the endpoints in DNS.

use std::io;
use std::time::Duration;

use cobra::Input;
use daemon::log::List;
use dial::srv::{self, Endpoint};
use tls::{Connector, Options};
use tracing::{info, warn};

use crate::flags;

/// The timeout for validating an endpoint's certificate.
const VALIDATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the usable endpoints of the domain; none without the flag. DNS responses can be forged,
/// so an endpoint must have a certificate for the domain from a CA in the file of `ca_flag`, unless
/// `--insecure-discovery` is set. `options_sharing_pipes` are the other options that may name this
/// file.
pub(crate) async fn endpoints(
    input: &Input,
    ca_flag: &str,
    options_sharing_pipes: &Options,
) -> Result<Vec<Endpoint>, String> {
    let Some(domain) = flags::text(input, "discovery-srv") else { return Ok(Vec::new()) };
    // As in etcd, only `resolv.conf` limits the lookup.
    let discovered = srv::clients(&domain, &input.text("discovery-srv-name"), Duration::MAX).await;
    let discovered = discovered.map_err(|error| error.to_string())?;
    let urls = List::new(discovered.iter().map(Endpoint::url));
    info!("srv-server" = domain, endpoints = ?urls, "discovered cluster from SRV");
    if input.bool("insecure-discovery") {
        return Ok(discovered);
    }
    let mut options = Options::default();
    options.trusted_ca = flags::text(input, ca_flag).map(Into::into);
    options.server_name = Some(domain);
    options.share_pipes_with(options_sharing_pipes);
    let connector = Connector::new(&options, &[]).map_err(|error| error.to_string())?;
    let mut valid = Vec::new();
    for endpoint in discovered {
        match validate(&endpoint, &connector).await {
            Ok(()) => valid.push(endpoint),
            Err(error) => {
                warn!(endpoint = endpoint.url(), %error, "failed to validate discovered endpoints");
            }
        }
    }
    Ok(valid)
}

async fn validate(endpoint: &Endpoint, connector: &Connector) -> io::Result<()> {
    if !endpoint.is_secure {
        return Err(io::Error::other("it is insecure; --insecure-discovery allows that"));
    }
    let handshake = async {
        let socket = dial::connect(&endpoint.address(), VALIDATE_TIMEOUT).await?;
        connector.connect(&endpoint.record.target, socket).await.map(drop)
    };
    dial::timeout_awake(VALIDATE_TIMEOUT, Box::pin(handshake)).await?
}

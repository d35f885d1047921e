//! Builds the initial cluster from DNS SRV records.

use std::net::SocketAddr;
use std::time::Duration;

use cluster::InitialCluster;
use dial::srv::{self, Endpoint};
use tracing::{info, warn};

use crate::{Config, LaunchError, Url};

/// As in etcd, only `resolv.conf` limits the lookups: a member that skips a slow record would
/// bootstrap another cluster.
const NO_TIMEOUT: Duration = Duration::MAX;

/// Looks up the members. Records have no member names: this member recognizes its own by the
/// address, and numbers the others until they publish their names.
pub(super) fn members(
    config: &Config,
    domain: &str,
    suffix: &str,
) -> Result<InitialCluster, LaunchError> {
    let discovery_error = |reason: String| {
        let dash = if suffix.is_empty() { "" } else { "-" };
        let name = shell::word(&format!("{dash}{suffix}._tcp.{domain}"));
        let advice = format!(
            "check the records of --discovery-srv with `dig _etcd-server-ssl{name} SRV _etcd-server{name} SRV`, or list the members in --initial-cluster instead"
        );
        warn!(domain, advice, "DNS does not provide the initial cluster");
        LaunchError::Join(format!("error setting up initial cluster: {reason}"))
    };
    let endpoints = dial::wait(srv::peers(domain, suffix, NO_TIMEOUT));
    let endpoints = endpoints
        .map_err(|err| discovery_error(format!("error querying DNS SRV records: {err}")))?;
    let advertised =
        config.advertise_peer_urls.iter().map(|url| Ok((url, resolve(url.address())?)));
    let advertised: Vec<_> = advertised.collect::<Result<_, _>>().map_err(discovery_error)?;
    // DIFF(etcd): etcd numbers each of the two services from 0, and so merges different members.
    let mut generated_names =
        (0_u32..).map(|number| number.to_string()).filter(|name| *name != config.name);
    let mut entries = Vec::new();
    for endpoint in &endpoints {
        let url = format!("{}://{}", endpoint.scheme(), address(endpoint));
        let name = match resolve(&address(endpoint)).map(|it| is_local(endpoint, &it, &advertised))
        {
            Ok(Ok(true)) => config.name.clone(),
            Ok(Ok(false)) => generated_names.next().expect("an endless sequence"),
            // DIFF(etcd): etcd skips a host that has not booted yet, and founds a cluster without
            // it.
            Err(error) if !config.initial_cluster_existing => {
                warn!(url, error, "an initial member in the SRV records does not resolve yet");
                generated_names.next().expect("an endless sequence")
            }
            Err(error) | Ok(Err(error)) => {
                warn!(url, error, "failed to resolve during SRV discovery");
                continue;
            }
        };
        let node = format!("{name}={url}");
        info!(node, "got bootstrap from DNS for etcd-server");
        entries.push(node);
    }
    let initial = InitialCluster::parse(&entries.join(","))?;
    if !initial.members.contains_key(&config.name) {
        warn!(
            "one SRV record must have the address and the scheme of --initial-advertise-peer-urls"
        );
        return Err(discovery_error(format!(
            "cannot find local etcd member {:?} in SRV records",
            config.name
        )));
    }
    Ok(initial)
}

/// `host:port` as in a peer URL. As in etcd it has no final dot, which would change the member's
/// ID.
fn address(endpoint: &Endpoint) -> String {
    format!("{}:{}", endpoint.record.target, endpoint.record.port)
}

/// Whether a record leads to one of the advertised URLs, which are given with their addresses.
fn is_local(
    endpoint: &Endpoint,
    resolved: &[SocketAddr],
    advertised: &[(&Url, Vec<SocketAddr>)],
) -> Result<bool, String> {
    match advertised
        .iter()
        .find(|(_, addresses)| addresses.iter().any(|local| resolved.contains(local)))
    {
        Some((url, _)) if url.scheme() != endpoint.scheme() => {
            Err(format!("scheme mismatch with expected peer {url}"))
        }
        matching => Ok(matching.is_some()),
    }
}

fn resolve(address: &str) -> Result<Vec<SocketAddr>, String> {
    dial::wait(dial::resolve(address, NO_TIMEOUT)).map_err(|err| err.to_string())
}

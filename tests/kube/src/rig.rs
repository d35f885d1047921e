//! What the scenarios on three members without TLS share.

use std::path::Path;

use harness::server::Member;
use harness::{Cluster, Wait};

use crate::Setup;
use crate::apiserver::{ApiServer, Response, TIMEOUT};

pub(crate) const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The size of a large ConfigMap.
pub(crate) const MAP_BYTES: usize = 200_000;

/// Starts three members.
pub(crate) fn bootstrap(setup: &Setup, work: &Path, flags: &[String]) -> Result<Cluster, String> {
    let members = ["n1", "n2", "n3"].map(|name| Member::named(name, work.join(name)));
    Cluster::found(&setup.quorate, members, flags)
}

/// Starts an API server on all members, and waits until it accepts objects.
pub(crate) fn start(
    setup: &Setup,
    cluster: &Cluster,
    flags: &[&str],
    work: &Path,
) -> Result<ApiServer, String> {
    let urls: Vec<_> = cluster.servers().map(|server| server.member.client_url()).collect();
    let server = ApiServer::start(&setup.apiserver, &setup.certificates, &urls, flags, work)?;
    let namespace = || success(server.request("GET", "/api/v1/namespaces/default", "")?);
    Wait::new(TIMEOUT).until("the default namespace", namespace)?;
    Ok(server)
}

/// A ConfigMap whose data names the round, and ends with `bytes` dots.
pub(crate) fn map(number: usize, round: usize, bytes: usize) -> String {
    let padding = ".".repeat(bytes);
    format!(r#"{{"metadata":{{"name":"m{number}"}},"data":{{"d":"round {round}{padding}"}}}}"#)
}

/// The body of a response, which must have a status of success.
pub(crate) fn success(Response { status, body }: Response) -> Result<String, String> {
    if (200..300).contains(&status) { Ok(body) } else { Err(format!("status {status}: {body}")) }
}

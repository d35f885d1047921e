//! Finds the endpoints of the cluster: in the SRV records of `--discovery-srv`, or else in
//! `--endpoints`.

use std::time::Duration;

use cobra::Input;

use crate::exit::{ERROR, Exit};
use crate::output;

pub(crate) fn endpoints(input: &Input) -> Result<Vec<String>, Exit> {
    let discovered = look_up(input).map_err(|error| Exit::new(ERROR, error))?;
    if !discovered.is_empty() {
        return Ok(discovered);
    }
    Ok(input.list("endpoints").iter().map(|endpoint| endpoint.trim().to_owned()).collect())
}

/// Only the timeouts of `resolv.conf` limit the lookup, so that it reaches every name server.
fn look_up(input: &Input) -> Result<Vec<String>, dial::Error> {
    let domain = input.text("discovery-srv");
    let mut urls = Vec::new();
    if domain.is_empty() {
        return Ok(urls);
    }
    let suffix = input.text("discovery-srv-name");
    for endpoint in dial::wait(dial::srv::clients(&domain, &suffix, Duration::MAX))? {
        let url = endpoint.url();
        if endpoint.is_secure || input.bool("insecure-discovery") {
            urls.push(url);
        } else {
            output::stderr(&format!("ignoring discovered insecure endpoint {url:?}\n"));
        }
    }
    Ok(urls)
}

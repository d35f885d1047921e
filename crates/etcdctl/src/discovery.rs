//! Finds the endpoints of the cluster: in the SRV records of `--discovery-srv`, or else in
//! `--endpoints`.

use std::time::Duration;

use cobra::Input;

use crate::exit::{ERROR, Exit};
use crate::output;

/// DIFF(etcd): the lookup times out after `timeout`. Upstream etcdctl waits as long as
/// `resolv.conf` allows.
pub(crate) fn endpoints(input: &Input, timeout: Duration) -> Result<Vec<String>, Exit> {
    let discovered = look_up(input, timeout).map_err(|error| Exit::new(ERROR, error))?;
    if !discovered.is_empty() {
        return Ok(discovered);
    }
    Ok(input.list("endpoints").iter().map(|endpoint| endpoint.trim().to_owned()).collect())
}

fn look_up(input: &Input, timeout: Duration) -> Result<Vec<String>, dial::Error> {
    let domain = input.text("discovery-srv");
    let mut urls = Vec::new();
    if domain.is_empty() {
        return Ok(urls);
    }
    let suffix = input.text("discovery-srv-name");
    for endpoint in dial::wait(dial::srv::clients(&domain, &suffix, timeout))? {
        let url = endpoint.url();
        if endpoint.is_secure || input.bool("insecure-discovery") {
            urls.push(url);
        } else {
            output::stderr(&format!("ignoring discovered insecure endpoint {url:?}\n"));
        }
    }
    Ok(urls)
}

//! Finds the members of the initial cluster if the configuration does not list them. Only the first
//! startup needs this.

mod dns;
mod registry;
mod service;

use cluster::InitialCluster;

use crate::{Config, Discovery, LaunchError};

/// Returns the initial members, and the token that is mixed into their IDs.
pub(crate) fn initial_cluster(config: &Config) -> Result<(InitialCluster, &str), LaunchError> {
    let token = config.initial_cluster_token.as_str();
    Ok(match &config.discovery {
        None => (InitialCluster::parse(&config.initial_cluster)?, token),
        Some(Discovery::Dns { domain, suffix }) => (dns::members(config, domain, suffix)?, token),
        Some(Discovery::Service(settings)) => {
            (service::members(config, settings)?, &settings.token)
        }
    })
}

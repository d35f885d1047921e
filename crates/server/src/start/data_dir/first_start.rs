//! Decides whether a member without a WAL bootstraps a new cluster or joins an existing one.

use cluster::Cluster;
use datadir::boot::FirstStart;
use transport::Tls;

use crate::start::{discovery, join, resolve};
use crate::{Config, LaunchError};

/// Makes that decision from the flags and from the other members.
pub(super) fn from_config(config: &Config, tls: &Tls) -> Result<FirstStart, LaunchError> {
    let (initial, token) = discovery::initial_cluster(config)?;
    if config.initial_cluster_existing {
        return join::join(config, &initial, tls);
    }
    let advertised = config.peer_urls();
    let names = resolve::look_up(initial.names_to_resolve(&config.name, &advertised));
    initial.verify_bootstrap(&config.name, &advertised, &names)?;
    let cluster = Cluster::bootstrap(&initial, token)?;
    let local = cluster.member_by_name(&config.name).expect("verified above");
    if cluster.members().len() > 1 {
        join::check_bootstrap(&cluster, local, tls)?;
    }
    Ok(FirstStart::found(&cluster, local.id))
}

//! The first start of a member, whose log is empty: it founds a cluster with others, or joins one that runs.

use bytes::Bytes;
use cluster::Cluster;
use platform::Disk;
use raft::{ConfState, Peer};
use replica::Boot;
use replica::heal::Start;
use tracing::{info, warn};
use transport::Tls;

use super::Loaded;
use crate::start::{discovery, join, resolve};
use crate::storage::Storage;
use crate::{Config, LaunchError};

/// How a member without a log begins, and its ids.
pub(super) struct Beginning {
    boot: Boot,
    pub(super) metadata: wal::Metadata,
    /// The other members.
    peers: Vec<(u64, Vec<String>)>,
}

/// Finds out how a member without a log begins. `admitted` is what self-healing has decided.
pub(super) fn begin(
    config: &Config,
    tls: &Tls,
    admitted: &Start,
) -> Result<Beginning, LaunchError> {
    if let Start::Successor(cluster) = admitted {
        let metadata = wal::Metadata { node_id: cluster.local_id(), cluster_id: cluster.id() };
        return Ok(Beginning {
            boot: Boot::Join,
            peers: others(cluster, metadata.node_id),
            metadata,
        });
    }
    let beginning = begin_by_flags(config, tls)?;
    match (admitted, beginning.metadata.node_id) {
        (Start::First(listed), found) if *listed != found => Err(LaunchError::Join(format!(
            "self-heal: the cluster knows this member as {listed:x}, not as {found:x}. Check --initial-cluster-token, and use --initial-cluster-state=existing for a member that was added"
        ))),
        _ => Ok(beginning),
    }
}

/// The members except `local`, with their peer URLs.
pub(super) fn others(cluster: &Cluster, local: u64) -> Vec<(u64, Vec<String>)> {
    let others = cluster.members().filter(|member| member.id != local);
    others.map(|member| (member.id, member.peer_urls.clone())).collect()
}

/// Finds the beginning from the flags and from the other members.
fn begin_by_flags(config: &Config, tls: &Tls) -> Result<Beginning, LaunchError> {
    let (initial, token) = discovery::initial_cluster(config)?;
    if config.initial_cluster_existing {
        let place = join::join(config, &initial, tls)?;
        let metadata = wal::Metadata { node_id: place.member_id, cluster_id: place.cluster_id };
        return Ok(Beginning { boot: Boot::Join, metadata, peers: place.others });
    }
    let advertised: Vec<String> =
        config.advertise_peer_urls.iter().map(ToString::to_string).collect();
    let names = resolve::look_up(initial.names_to_resolve(&config.name, &advertised));
    initial.verify_bootstrap(&config.name, &advertised, false, &names)?;
    let cluster = Cluster::bootstrap(&initial, token)?;
    let local = cluster.member_by_name(&config.name).expect("verified above");
    if cluster.members().len() > 1 && join::is_bootstrapped(&cluster, &config.name, tls) {
        let id = local.id;
        return Err(LaunchError::AlreadyBootstrapped(id));
    }
    let metadata = wal::Metadata { node_id: local.id, cluster_id: cluster.id() };
    let founders = cluster
        .members()
        .map(|member| Peer { id: member.id, context: Bytes::from(member.to_json()) })
        .collect();
    let peers = others(&cluster, local.id);
    Ok(Beginning { boot: Boot::New(founders), metadata, peers })
}

/// Makes the parts of a member that starts for the first time.
pub(super) fn start<D: Disk>(
    config: &Config,
    storage: Storage<D>,
    beginning: Beginning,
) -> Loaded<D> {
    let wal::Metadata { node_id, cluster_id } = beginning.metadata;
    info!(
        "local-member-id" = format!("{node_id:x}"),
        "cluster-id" = format!("{cluster_id:x}"),
        "starting local member"
    );
    // Members are added by the entries of the log, here as always.
    let mut cluster = Cluster::from_members(cluster_id, []);
    cluster.set_ids(node_id, cluster_id);
    cluster.set_max_learners(config.max_learners);
    Loaded {
        member_id: node_id,
        cluster,
        storage,
        boot: beginning.boot,
        conf_state: ConfState::default(),
        snapshot_index: 0,
        forced: None,
        peers: beginning.peers,
    }
}

/// Repeats a first start that ended before anything was in the log. Without the entries that add the founders, none of
/// them could ever be elected.
pub(super) fn repeat<D: Disk>(
    config: &Config,
    storage: Storage<D>,
    metadata: &wal::Metadata,
    tls: &Tls,
    admitted: &Start,
) -> Result<Loaded<D>, LaunchError> {
    let beginning = begin(config, tls, admitted)?;
    let wal_dir = storage.wal_dir.display();
    if beginning.metadata != *metadata {
        return Err(LaunchError::Log(format!(
            "the first start with the log in {wal_dir} was interrupted, and was that of member {:x} of cluster {:x}, not of {:x} of {:x}, as the flags say",
            metadata.node_id,
            metadata.cluster_id,
            beginning.metadata.node_id,
            beginning.metadata.cluster_id,
        )));
    }
    warn!(path = %wal_dir, "resuming an interrupted first start");
    Ok(start(config, storage, beginning))
}

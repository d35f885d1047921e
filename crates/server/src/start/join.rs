//! Queries the members of a running cluster about a member that has no WAL yet.

mod member_list;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::{Cluster, InitialCluster, Member, TimeLimits, Version, has_seen_run};
use daemon::log::List;
use datadir::boot::{FirstStart, accepts_learners};
use futures_util::future::join as join_futures;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::timeout;
use tracing::{error, info, warn};
use transport::Tls;

use super::{old_peers, resolve};
use crate::peers::emptied;
use crate::peers::hedging::hedged_request;
use crate::peers::http_client::{PeerHttpClient, PeerHttpError, VersionResponse};
use crate::shared::spawn::block_on;
use crate::{Config, LaunchError, VERSION};

/// The minimum timeout for fetching the member list, as in etcd.
const MEMBERS_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Gets the IDs of the cluster and of this member from the other members, and checks that this
/// member may join.
pub(crate) fn join(
    config: &Config,
    initial: &InitialCluster,
    tls: &Tls,
) -> Result<FirstStart, LaunchError> {
    initial.verify_join(&config.name)?;
    let mut cluster = Cluster::bootstrap(initial, &config.initial_cluster_token)?;
    let urls = remote_peer_urls(&cluster, &config.name);
    let peer_client = || PeerHttpClient::new(tls, config.request_timeout());
    let long_timeout_client =
        PeerHttpClient::new(tls, config.request_timeout().max(MEMBERS_TIMEOUT_MIN));
    let existing_cluster = block_on(fetch_cluster(&urls, long_timeout_client, true))
        .map_err(LaunchError::resources)?
        .map_err(|err| LaunchError::ClusterUnreachable(err.to_string()))?;
    let members_at = async |url: &str| peer_client().members(url).await.ok();
    let count = cluster.members().len();
    let existing_cluster =
        block_on(member_list::up_to_date(existing_cluster, count, &urls, members_at))
            .map_err(LaunchError::resources)?;
    let names = resolve::look_up(cluster.names_to_resolve(&existing_cluster));
    cluster.assign_ids(&existing_cluster, &config.name, &names).map_err(|err| {
        log_membership_mismatch(config, &existing_cluster);
        LaunchError::OtherMembers(format!("{}: {err}", describe(&existing_cluster)))
    })?;
    let local_id = cluster.member_by_name(&config.name).expect("verified above").id;
    if has_seen_run(&existing_cluster, local_id) {
        return Err(refuse(local_id, &urls, &peer_client()));
    }
    let client = peer_client();
    let checks = join_futures(
        old_peers::check_join(&existing_cluster, local_id, &client),
        is_compatible(config, &cluster, local_id, peer_client()),
    );
    let (old_peers, is_compatible) = block_on(checks).map_err(LaunchError::resources)?;
    old_peers?;
    if !is_compatible {
        return Err(LaunchError::Join("incompatible with current running cluster".to_owned()));
    }
    if !accepts_learners(&existing_cluster, config.max_learners) {
        return Err(LaunchError::TooManyLearners);
    }
    Ok(FirstStart::join(&existing_cluster, local_id))
}

/// Logs how the running cluster's membership differs from the flags.
fn log_membership_mismatch(config: &Config, existing_cluster: &Cluster) {
    let local_urls = config.peer_urls();
    let cluster_urls: Vec<&String> =
        existing_cluster.members().flat_map(|member| &member.peer_urls).collect();
    let has_same_name = |member: &&Member| {
        member.name == config.name && !member.peer_urls.iter().any(|url| local_urls.contains(url))
    };
    if let Some(duplicate) = existing_cluster.members().find(has_same_name) {
        error!(
            name = config.name,
            "remote-member-id" = cluster::hex(duplicate.id),
            advice =
                "use another name in --name and --initial-cluster, or remove that member first",
            "a member with other peer URLs already has this member's name"
        );
    }
    let message = match cluster_urls.iter().any(|url| local_urls.contains(url)) {
        true => "--initial-cluster does not list the members of the running cluster",
        false => "this member has not been added to the running cluster",
    };
    error!(
        "initial-advertise-peer-urls" = ?List::new(&local_urls),
        "cluster-peer-urls" = ?List::new(&cluster_urls),
        "{message}"
    );
}

/// Refuses the first start of an initial member if the first peer that responds has seen it run, or
/// if a peer runs etcd 3.4. That leaves no files. The [identity check](replica::identity) asks all
/// peers, also later ones.
pub(crate) fn check_bootstrap(
    cluster: &Cluster,
    local: &Member,
    tls: &Tls,
) -> Result<(), LaunchError> {
    // The other members of a new cluster may start later, so the timeout is short, and failures are
    // not logged.
    let urls = remote_peer_urls(cluster, &local.name);
    let peer_client = || PeerHttpClient::new(tls, TimeLimits::GRACE);
    let in_flight = fetch_cluster(&urls, peer_client(), false);
    let client = peer_client();
    let checks = join_futures(
        async { timeout(TimeLimits::GRACE, in_flight).await },
        old_peers::check_bootstrap(cluster, local.id, &client),
    );
    let (members, old_peers) = block_on(checks).map_err(LaunchError::resources)?;
    match members {
        Ok(Ok(existing_cluster)) if has_seen_run(&existing_cluster, local.id) => {
            Err(refuse(local.id, &urls, &peer_client()))
        }
        _ => old_peers,
    }
}

/// Tells the members at `urls` that this one has lost its data, and returns the error.
fn refuse(local_id: u64, urls: &[String], peer_client: &PeerHttpClient) -> LaunchError {
    // The refusal does not depend on it.
    let _ = block_on(emptied::announce(peer_client, local_id, urls));
    LaunchError::AlreadyBootstrapped(local_id)
}

fn remote_peer_urls(cluster: &Cluster, name: &str) -> Vec<String> {
    let peers = cluster.members().filter(|member| member.name != name);
    let mut urls: Vec<String> = peers.flat_map(|member| member.peer_urls.clone()).collect();
    urls.sort_unstable();
    urls
}

/// Gets the members of the cluster from the first of `urls` that responds. Those that fail are
/// logged if `log_failures` is set.
async fn fetch_cluster(
    urls: &[String],
    peer_client: PeerHttpClient,
    log_failures: bool,
) -> Result<Cluster, &'static str> {
    let peer_client = &peer_client;
    let query = |url| async move {
        let members = peer_client.members(url).await;
        if log_failures && let Err(error) = &members {
            log_failure(url, error);
        }
        members
    };
    match hedged_request(urls, query).await {
        Ok(cluster) if cluster.members().next().is_some() => Ok(cluster),
        Ok(_) => Err("failed to get raft cluster member(s) from the given URLs"),
        Err(_) => Err("could not retrieve cluster information from the given URLs"),
    }
}

fn log_failure(url: &str, error: &PeerHttpError) {
    const NO_RESPONSE: &str = "failed to get cluster response";
    let (message, error) = match error {
        PeerHttpError::Status { status, .. } => (NO_RESPONSE, format!("status {status}")),
        PeerHttpError::Unreachable(error) => (NO_RESPONSE, error.to_string()),
        PeerHttpError::Json(error) => ("failed to unmarshal cluster response", error.to_string()),
        PeerHttpError::ClusterId(text) => ("failed to parse cluster ID", text.clone()),
    };
    warn!(address = format!("{url}/members"), %error, "{message}");
}

/// Whether at least one other member reports a cluster version, and this server can serve all
/// versions that are reported.
async fn is_compatible(
    config: &Config,
    cluster: &Cluster,
    local_id: u64,
    peer_client: PeerHttpClient,
) -> bool {
    let peers: Vec<&Member> = cluster.members().filter(|member| member.id != local_id).collect();
    let (versions, is_downgrading) =
        tokio::join!(cluster_versions(&peers, &peer_client), is_downgrading(&peers, &peer_client));
    let range = versions_to_join(is_downgrading);
    for (id, version) in &versions {
        if !range.contains(version) {
            let direction = if version < range.start() { "low" } else { "high" };
            warn!(
                "remote-member-id" = format!("{id:x}"),
                "remote-member-cluster-version" = version.to_string(),
                "minimum-cluster-version-supported" = range.start().to_string(),
                "maximum-cluster-version-supported" = range.end().to_string(),
                "cluster version of remote member is not compatible; too {direction}"
            );
            log_incompatible(config, is_downgrading);
            return false;
        }
    }
    info!(members = versions.len(), "asked the members for the cluster's version");
    if versions.is_empty() {
        log_incompatible(config, is_downgrading);
    }
    !versions.is_empty()
}

fn log_incompatible(config: &Config, is_downgrading: bool) {
    if is_downgrading {
        let advice = "a downgrade is enabled, so join with the release that is its target, or cancel the downgrade first";
        warn!(advice, "the cluster takes no new member of this release during its downgrade");
    } else {
        let advice = format!(
            "compare `etcd --version` with `curl {}/version` of each running member. At least one must answer. Join with a release that supports the cluster's version, or upgrade the cluster first",
            config.words().other_peer
        );
        warn!(advice, "no running member reports a cluster version that this release supports");
    }
}

/// The cluster versions that this server may join. During a downgrade that is only the next minor
/// version, which the cluster still has while it goes down to the version of this server.
fn versions_to_join(is_downgrading: bool) -> RangeInclusive<Version> {
    let local = VERSION.cluster();
    if is_downgrading {
        let next = Version { minor: local.minor + 1, ..local };
        next..=next
    } else {
        Version::CLUSTER_MIN..=local
    }
}

/// Whether a downgrade is enabled, according to the first member that responds.
async fn is_downgrading(peers: &[&Member], peer_client: &PeerHttpClient) -> bool {
    let urls: Vec<String> = peers.iter().flat_map(|member| member.peer_urls.clone()).collect();
    let query = |url| async move {
        peer_client.catch_up(url).await.inspect_err(|error| match error {
            // Releases before 3.5 have no such endpoint.
            PeerHttpError::Status { status: 404, .. } => {}
            PeerHttpError::Status { status, .. } => {
                warn!(%url, status, "failed to get downgrade enabled status");
            }
            error => warn!(%url, %error, "failed to get downgrade enabled status"),
        })
    };
    hedged_request(&urls, query).await.is_ok_and(|response| response.is_downgrading)
}

/// The cluster version that each member reports. One is enough, so each further one has only
/// [`TimeLimits::GRACE`].
async fn cluster_versions(
    peers: &[&Member],
    peer_client: &PeerHttpClient,
) -> BTreeMap<u64, Version> {
    let query = async |member: &Member| {
        let version = hedged_request(&member.peer_urls, |url| cluster_version(url, peer_client));
        Some((member.id, version.await.ok()?))
    };
    let mut in_flight: FuturesUnordered<_> = peers.iter().map(|member| query(member)).collect();
    let mut versions = BTreeMap::new();
    loop {
        let next = if versions.is_empty() {
            in_flight.next().await
        } else {
            timeout(TimeLimits::GRACE, in_flight.next()).await.ok().flatten()
        };
        let Some(response) = next else { return versions };
        versions.extend(response);
    }
}

/// A failure is logged here.
async fn cluster_version(url: &str, peer_client: &PeerHttpClient) -> Result<Version, ()> {
    match peer_client.version(url).await {
        Ok(VersionResponse { cluster: Some(version), .. }) => return Ok(version),
        Ok(VersionResponse { text, .. }) => {
            error!(%url, text, "failed to parse cluster version of remote member");
        }
        Err(error) => warn!(%url, %error, "failed to reach the peer URL"),
    }
    Err(())
}

/// The cluster as in etcd's error message, where Go prints it as a structure.
fn describe(cluster: &Cluster) -> String {
    let members = cluster.members().map(|member| {
        format!(
            "&{{ID:{:x} RaftAttributes:{{PeerURLs:[{}] IsLearner:{}}} Attributes:{{Name:{} ClientURLs:[{}]}}}}",
            member.id,
            member.peer_urls.join(" "),
            member.is_learner,
            member.name,
            member.client_urls.join(" ")
        )
    });
    let members: Vec<String> = members.collect();
    format!("{{ClusterID:{:x} Members:[{}] RemovedMemberIDs:[]}}", cluster.id(), members.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_downgrading_cluster_accepts_only_members_of_its_target_version() {
        let is_allowed = |minor, is_downgrading| {
            versions_to_join(is_downgrading).contains(&Version::new(3, minor, 0))
        };
        assert_eq!([0, 6, 7, 8].map(|minor| is_allowed(minor, false)), [true, true, true, false]);
        assert_eq!([6, 7, 8, 9].map(|minor| is_allowed(minor, true)), [false, false, true, false]);
    }

    #[test]
    fn a_cluster_is_described_as_go_does() {
        let member = Member {
            id: 0x8e9e,
            peer_urls: vec!["http://a:1".to_owned(), "http://b:1".to_owned()],
            name: "n1".to_owned(),
            ..Member::default()
        };
        assert_eq!(
            describe(&Cluster::from_members(0xcdf8, [member])),
            "{ClusterID:cdf8 Members:[&{ID:8e9e RaftAttributes:{PeerURLs:[http://a:1 http://b:1] IsLearner:false} Attributes:{Name:n1 ClientURLs:[]}}] RemovedMemberIDs:[]}"
        );
    }
}

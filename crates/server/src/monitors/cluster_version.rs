//! The leader maintains the cluster version. It raises it to the lowest version of all members once
//! it knows them all, lowers it when a downgrade is requested, and ends the downgrade when all
//! members have the lower version. A member with a [`VersionPin`] counts as one of that version.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::internal::OpRef;
use cluster::{Cluster, Version};
use futures_util::StreamExt as _;
use prost::Message as _;
use rpc::State;
use tracing::{info, warn};

use crate::VERSION;
use crate::config::version_pin::VersionPin;
use crate::peers::hedging::{is_connected, query_all};
use crate::peers::http_client::PeerHttpClient;
use crate::peers::requests::PeerRequests;

/// The time between two checks, as in etcd.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// The time between two checks at the beginning of a term.
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// How many checks at the beginning of a term have the short interval.
const FAST_CHECKS_PER_TERM: u32 = 100;

/// Checks the cluster version while this member leads. Runs as long as the runtime.
pub(crate) async fn run(requests: Arc<PeerRequests>, version_pin: VersionPin) {
    let max_version = version_pin.highest();
    let peer_client = PeerHttpClient::new(&requests.tls, requests.timeout);
    let mut has_warned = false;
    let mut term = 0;
    let mut checks_in_term = 0;
    let mut last_proposal = None;
    loop {
        let is_new_term = checks_in_term < FAST_CHECKS_PER_TERM;
        tokio::time::sleep(if is_new_term { FAST_CHECK_INTERVAL } else { CHECK_INTERVAL }).await;
        let current_term = requests.state.term.load(Ordering::Relaxed);
        checks_in_term = if current_term == term { checks_in_term + 1 } else { 0 };
        term = current_term;
        let cluster = requests.state.cluster();
        has_warned = has_warned || warn_about_rollback(&cluster, version_pin);
        // Apply sets the first version. At the beginning of a term, other members may still be
        // starting, so they are queried only if the version may have to change.
        if !requests.state.is_leader()
            || cluster.version().is_none()
            || is_new_term && !may_change(&cluster, max_version)
        {
            continue;
        }
        let versions = versions(&cluster, &requests.state, &peer_client, !is_new_term).await;
        if let Some(version) = target_version(&cluster, &versions, max_version) {
            let proposal = Some((term, version));
            if is_new_term && last_proposal == proposal {
                // The same proposal is already in flight.
                continue;
            }
            // The decision is outdated if the cluster has changed meanwhile, or will with entries
            // that this leader has not applied yet.
            if requests.linearizable_read().await.is_err()
                || !has_same_basis(&cluster, &requests.state.cluster())
            {
                continue;
            }
            last_proposal = proposal;
            info!(
                from = cluster.version().map(Version::major_minor),
                to = version.major_minor(),
                "updating cluster version using v3 API"
            );
            let request = api::membershippb::ClusterVersionSetRequest { ver: version.to_string() };
            requests.propose(OpRef::ClusterVersionSet(&request.encode_to_vec()), Some(term));
        }
    }
}

/// Warns if rollback to an older etcd is impossible, or soon will be. Returns whether it warned.
fn warn_about_rollback(cluster: &Cluster, version_pin: VersionPin) -> bool {
    let Some(version) = cluster.version() else { return false };
    if version > version_pin.highest() {
        warn!(
            "cluster-version" = version.major_minor(),
            "max-cluster-version" = version_pin.highest().major_minor(),
            "the cluster's version is above --max-cluster-version, which cannot lower it; that release cannot start on this data without a downgrade"
        );
    } else if version_pin.is_missing(version) && !cluster.downgrade().enabled {
        warn!(
            "cluster-version" = version.major_minor(),
            "this member does not hold the cluster's version; it rises once no older member is left, and that release then cannot start on this data. To keep the way back open, set --max-cluster-version"
        );
    } else {
        return false;
    }
    true
}

/// Checks at each `interval` whether a downgrade is complete, and ends it then. Runs as long as the
/// runtime.
pub(crate) async fn end_downgrades(requests: Arc<PeerRequests>, interval: Duration) {
    let peer_client = PeerHttpClient::new(&requests.tls, requests.timeout);
    let started_at = tokio::time::Instant::now();
    let mut timer = cluster::LeaderTimer::new(interval);
    while !interval.is_zero() {
        let now = started_at.elapsed();
        tokio::time::sleep(timer.next_poll(now).saturating_sub(now)).await;
        let term = requests.state.term.load(Ordering::Relaxed);
        if !timer.poll(started_at.elapsed(), term, requests.state.is_leader()) {
            continue;
        }
        let cluster = requests.state.cluster();
        if cluster.downgrade().enabled
            && is_downgraded(
                &cluster,
                &versions(&cluster, &requests.state, &peer_client, false).await,
            )
        {
            let version = cluster.downgrade().target_version.as_str();
            info!("cluster-version" = version, "the cluster has been downgraded");
            let request = api::membershippb::DowngradeInfoSetRequest::default();
            requests.propose(OpRef::DowngradeInfoSet(&request.encode_to_vec()), Some(term));
        }
    }
}

/// Whether the version may have to change. Otherwise a check only shows whether all members
/// respond.
fn may_change(cluster: &Cluster, max_version: Version) -> bool {
    cluster.downgrade().enabled || cluster.version().is_some_and(|version| version < max_version)
}

/// The version that the cluster should have, if it differs from the current one. `versions` has
/// those of all members, or is empty if one is unknown. The version does not rise above
/// `max_version`.
fn target_version(
    cluster: &Cluster,
    versions: &[Version],
    max_version: Version,
) -> Option<Version> {
    let current = cluster.version()?;
    let min_version = versions.iter().min()?.cluster();
    let downgrade = cluster.downgrade();
    if downgrade.enabled {
        let target = Version::parse(&downgrade.target_version)?;
        // This member counts with its pinned version, as the others do.
        let min_version = min_version.min(max_version.max(current));
        let is_valid = current.is_safe_downgrade(target) && min_version.is_valid_downgrade(target);
        return if is_valid { Some(target) } else { None };
    }
    let next = min_version.min(max_version);
    if current < next && current.is_valid_change(next) { Some(next) } else { None }
}

/// Whether two states of the cluster agree in all that [`target_version`] depends on.
fn has_same_basis(before: &Cluster, now: &Cluster) -> bool {
    before.version() == now.version()
        && before.downgrade() == now.downgrade()
        && before.members().map(|member| member.id).eq(now.members().map(|member| member.id))
}

/// Whether all members have the version to which the cluster is being downgraded.
fn is_downgraded(cluster: &Cluster, versions: &[Version]) -> bool {
    let downgrade = cluster.downgrade();
    let target = Version::parse(&downgrade.target_version);
    let is_target = |version: &Version| Some(version.cluster()) == target;
    downgrade.enabled && !versions.is_empty() && versions.iter().all(is_target)
}

/// The server versions of all members. Empty if one does not respond, which is logged if
/// `log_failures` is set.
async fn versions(
    cluster: &Cluster,
    state: &State,
    peer_client: &PeerHttpClient,
    log_failures: bool,
) -> Vec<Version> {
    let peers = cluster.members().filter(|member| member.id != cluster.local_id());
    let request = |member| peer_client.version_of(member, log_failures);
    let mut responses = query_all(peers, |id| is_connected(state, id), request);
    let mut versions = vec![Some(VERSION)];
    while let Some((member, response)) = responses.next().await {
        let version = match response {
            Some(Ok(response)) => {
                response.server.ok_or_else(|| format!("not a version: {}", response.text))
            }
            Some(Err(error)) => Err(error.to_string()),
            None => Err("i/o timeout".to_owned()),
        };
        if log_failures && let Err(error) = &version {
            warn!("remote-member-id" = member.id_text(), error, "failed to get version");
        }
        versions.push(version.ok());
    }
    versions.into_iter().collect::<Option<_>>().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use backend::Backend;
    use cluster::{Downgrade, Member};
    use platform::MemDisk;

    use super::*;

    fn v(minor: u64, patch: u64) -> Version {
        Version::new(3, minor, patch)
    }

    fn backend() -> Backend {
        let options = backend::Options::default();
        Backend::open(MemDisk::new(), Path::new("db"), options).expect("memory").0
    }

    #[test]
    fn the_version_goes_up_to_the_lowest() {
        let mut backend = backend();
        let mut cluster = Cluster::from_members(1, []);
        assert_eq!(
            target_version(&cluster, &[v(7, 3)], v(7, 0)),
            None,
            "undecided is apply's matter"
        );
        let cases: [(Version, &[Version], Option<Version>); 7] = [
            (v(0, 0), &[v(7, 3)], Some(v(7, 0))),
            (v(5, 0), &[v(7, 4)], Some(v(7, 0))),
            (v(0, 0), &[v(7, 4), v(5, 1)], Some(v(5, 0))),
            (v(0, 0), &[], None),
            (v(5, 0), &[v(5, 1), v(7, 4)], None),
            (v(6, 0), &[v(5, 1)], None),
            (v(7, 0), &[v(8, 0), v(7, 4)], None),
        ];
        for (current, versions, expected) in cases {
            cluster.set_version(current, &mut backend);
            assert_eq!(
                target_version(&cluster, versions, v(7, 0)),
                expected,
                "{current} {versions:?}"
            );
            assert!(!is_downgraded(&cluster, versions));
        }
    }

    #[test]
    fn a_decision_ends_with_the_version_the_downgrade_or_the_members() {
        let mut backend = backend();
        let with_members = |ids: &[u64]| {
            Cluster::from_members(1, ids.iter().map(|&id| Member { id, ..Member::default() }))
        };
        let before = with_members(&[1, 2]);
        let mut raised = before.clone();
        raised.set_version(v(7, 0), &mut backend);
        let mut downgrading = before.clone();
        let downgrade = Downgrade { target_version: "3.6.0".to_owned(), enabled: true };
        downgrading.set_downgrade(downgrade, &mut backend);
        assert!(has_same_basis(&before, &before));
        for now in [raised, downgrading, with_members(&[1, 2, 3]), with_members(&[1, 3])] {
            assert!(!has_same_basis(&before, &now), "{now:?}");
        }
    }

    #[test]
    fn a_limit_stops_the_version_but_does_not_lower_it() {
        let mut backend = backend();
        let mut cluster = Cluster::from_members(1, []);
        for (current, expected) in [(0, Some(6)), (5, Some(6)), (6, None), (7, None)] {
            cluster.set_version(v(current, 0), &mut backend);
            let decided = target_version(&cluster, &[v(7, 4)], v(6, 0));
            assert_eq!(decided.map(|version| version.minor), expected, "3.{current}");
            assert_eq!(may_change(&cluster, v(6, 0)), expected.is_some(), "3.{current}");
        }
    }

    #[test]
    fn a_downgrade_begins_at_a_version_that_only_the_leader_pins() {
        let mut backend = backend();
        let mut cluster = Cluster::from_members(1, []);
        for (current, pinned) in [(6, 6), (6, 5), (7, 6), (7, 5)] {
            let target = v(current - 1, 0);
            cluster.set_version(v(current, 0), &mut backend);
            let downgrade = Downgrade { target_version: target.to_string(), enabled: true };
            cluster.set_downgrade(downgrade, &mut backend);
            assert_eq!(target_version(&cluster, &[VERSION], v(pinned, 0)), Some(target));
        }
    }

    #[test]
    fn a_downgrade_is_followed_and_ended() {
        let mut backend = backend();
        let mut cluster = Cluster::from_members(1, []);
        // The target, the cluster's version, the members' versions, the version to set, and whether
        // the downgrade is over.
        let cases = [
            ("3.6.0", v(7, 0), vec![v(7, 4), v(7, 4)], Some(v(6, 0)), false),
            ("3.6.0", v(6, 0), vec![v(7, 4), v(6, 8)], None, false),
            ("3.6.0", v(6, 0), vec![v(6, 8), v(6, 9)], None, true),
            ("3.6.0", v(7, 0), vec![], None, false),
            ("3.5.0", v(7, 0), vec![v(7, 4)], None, false),
            // An etcd member has enabled a downgrade that makes 3.5 exit.
            ("3.4.0", v(5, 0), vec![v(7, 4), v(5, 37)], None, false),
            // A downgrade from 3.8 to this release.
            ("3.7.0", v(7, 0), vec![v(7, 4), v(7, 1)], None, true),
        ];
        for (target, current, versions, expected, is_over) in cases {
            cluster.set_version(current, &mut backend);
            let downgrade = Downgrade { target_version: target.to_owned(), enabled: true };
            cluster.set_downgrade(downgrade, &mut backend);
            assert!(may_change(&cluster, v(7, 0)));
            assert_eq!(
                target_version(&cluster, &versions, v(7, 0)),
                expected,
                "{target} {current} {versions:?}"
            );
            assert_eq!(is_downgraded(&cluster, &versions), is_over, "{target} {versions:?}");
        }
        cluster.set_downgrade(Downgrade::default(), &mut backend);
        assert!(!may_change(&cluster, v(7, 0)));
    }
}

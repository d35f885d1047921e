//! Collects the cluster's state from the members. Only [`crate::query_auth_condition`] can append
//! to the Raft log: alarms are read from the status, because the `Alarm` RPC needs a quorum.

mod backups;
pub(crate) mod certificates;
pub(crate) mod command_line;
mod hashes;
mod reviews;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Instant;

use client::cluster::Member as Entry;
use client::maintenance::StatusResponse;
use client::{Client, Code, EtcdError};
use cluster::releases::Condition;
use futures_util::future::join_all;
use metrics::Readings;

use crate::state::{
    ClusterState, Endpoint, Failure, Identity, Member, Observation, Sample, is_fenced,
};
use crate::{Check, Options};

/// The maximum number of members, and of URLs per member, that are contacted. This bounds the
/// connections that a member list can cause.
const MEMBERS_MAX: usize = 64;
const URLS_MAX: usize = 8;

/// The status at each URL that was tried.
type Statuses = BTreeMap<String, Result<StatusResponse, Failure>>;

pub(crate) async fn gather(client: &Client, options: &Options) -> ClusterState {
    let client = &client.with_timeout(options.timeout);
    let configured_urls = client.endpoints();
    let mut statuses = fetch_statuses(client, configured_urls.iter().cloned().collect()).await;
    let endpoints =
        join_all(configured_urls.iter().map(|url| endpoint(client, url, &statuses[url]))).await;
    let first_identity = endpoints.iter().find_map(|endpoint| endpoint.identity.as_ref().ok());
    let cluster_id = first_identity.map_or(0, |identity| identity.cluster_id);
    let members = match newest_member_list(client, &statuses, cluster_id).await {
        Ok(entries) => {
            let advertised = entries.iter().flat_map(|entry| client_urls(client, entry));
            let new_urls = advertised.filter(|url| !statuses.contains_key(url)).collect();
            statuses.extend(fetch_statuses(client, new_urls).await);
            let locate = |entry| locate_member(client, entry, cluster_id, &statuses);
            Ok(observe(client, entries.into_iter().map(locate).collect(), options).await)
        }
        Err(failure) => Err(failure),
    };
    let member_list = members.as_deref().unwrap_or_default();
    let hashes = hashes::gather(client, member_list, options).await;
    let tls_listeners = certificates::gather(&configured_urls, member_list, options).await;
    let versioned = if options.skip.contains(&Check::Versions) { &[] } else { member_list };
    let v2_keys = join_all(versioned.iter().map(|member| v2_keys(client, member))).await;
    let v2_keys = v2_keys.into_iter().flatten().collect();
    let auth_condition = auth_condition(client, versioned).await;
    let forced = member_list.iter().map(|member| command_line::id_if_forced(client, member));
    let forced_by_flag = join_all(forced).await.into_iter().flatten().collect();
    let backup_reports = backups::gather(client, member_list, options).await;
    let reviews = reviews::gather(client, member_list, options).await;
    ClusterState {
        endpoints,
        cluster_id,
        members,
        hashes,
        backup_reports,
        tls_listeners,
        own_certificates: certificates::own(client),
        reviews,
        v2_keys,
        forced_by_flag,
        auth_condition,
    }
}

/// Queries a voter that has served a linearizable read. Without one there is no quorum, which
/// another check reports.
async fn auth_condition(client: &Client, members: &[Member]) -> Result<Option<Condition>, String> {
    let mut releases = Vec::new();
    let mut url = None;
    for member in members {
        let Ok(observation) = &member.observation else { continue };
        releases.push(observation.last.status.version.as_str());
        if let Ok(metrics) = &observation.last.metrics {
            releases.extend(metrics.texts("etcd_cluster_version", "cluster_version"));
        }
        let has_quorum = match &observation.last.linearizable_read {
            Some(Ok(())) => true,
            Some(Err(failure)) => failure.is_denied,
            None => false,
        };
        if has_quorum {
            url = Some(observation.url.as_str());
        }
    }
    let Some(url) = url else { return Ok(None) };
    let voter = client.with_endpoint(url).map_err(|error| error.to_string())?;
    crate::query_auth_condition(&voter, &releases).await
}

async fn v2_keys(client: &Client, member: &Member) -> Option<String> {
    let observation = member.observation.as_ref().ok()?;
    crate::v2_keys(client, &member.name(), &observation.url, &observation.last.status.version).await
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Self {
        let is_denied = matches!(error.code(), Code::PermissionDenied | Code::Unauthenticated)
            || error.is(EtcdError::UserEmpty);
        let is_timeout = matches!(error, client::Error::DeadlineExceeded { connection: None });
        let text = match error {
            client::Error::DeadlineExceeded { connection: Some(reason) } => reason,
            client::Error::DeadlineExceeded { connection: None } => "no answer in time".to_owned(),
            error if error.is(EtcdError::UserEmpty) => {
                format!("{error}; log in as a user with the role root. A login needs a quorum")
            }
            error if is_denied => format!("{error}; log in as a user with the role root"),
            error => error.to_string(),
        };
        Self { is_denied, is_timeout, ..Self::new(text) }
    }
}

async fn fetch_statuses(client: &Client, urls: BTreeSet<String>) -> Statuses {
    let fetch = |url: String| async move {
        // A member that is not ready lets the status time out, so both requests run at once.
        let mut status = pin!(client.status(&url));
        let mut reason = pin!(client.startup_reason(&url));
        let (status, reason) = tokio::select! {
            status = &mut status => match status {
                Err(_) => (status, reason.await),
                Ok(_) => (status, Ok(None)),
            },
            reason = &mut reason => (status.await, reason),
        };
        let status = status.map_err(|error| match reason {
            Ok(Some(reason)) => Failure { is_waiting: true, ..Failure::new(reason) },
            _ => error.into(),
        });
        (url.clone(), status)
    };
    join_all(urls.into_iter().map(fetch)).await.into_iter().collect()
}

async fn endpoint(
    client: &Client,
    url: &str,
    status: &Result<StatusResponse, Failure>,
) -> Endpoint {
    let identity = status.as_ref().map(Identity::of).map_err(Clone::clone);
    let is_denied = identity.as_ref().is_err_and(|failure| failure.is_denied);
    let has_errors = status.as_ref().is_ok_and(|status| !status.errors.is_empty());
    let readings = if is_denied || has_errors { metrics(client, url).await.ok() } else { None };
    let has_leader =
        readings.as_ref().and_then(|readings| readings.number("etcd_server_has_leader"));
    Endpoint {
        url: url.to_owned(),
        identity,
        lacks_leader: is_denied && has_leader == Some(0),
        is_fenced: readings.as_ref().is_some_and(is_fenced),
    }
}

/// The member list of the voter with the highest applied index.
async fn newest_member_list(
    client: &Client,
    statuses: &Statuses,
    cluster_id: u64,
) -> Result<Vec<Entry>, Failure> {
    let reachable = statuses.iter().filter_map(|(url, status)| Some((url, status.as_ref().ok()?)));
    let newest = reachable
        .filter(|(_, status)| Identity::of(status).cluster_id == cluster_id)
        .max_by_key(|(_, status)| (!status.is_learner, status.raft_applied_index));
    match newest {
        // Only a standby serves this request.
        Some((url, status)) if status.is_learner => {
            let text = "a learner does not list the members; give the endpoint of a voter";
            fetch_member_list(&client.with_endpoint(url)?).await.map_err(|_| Failure::new(text))
        }
        Some((url, _)) => fetch_member_list(&client.with_endpoint(url)?).await,
        None => {
            let mut failures = statuses.values().filter_map(|status| status.as_ref().err());
            let denial = failures.find(|failure| failure.is_denied).cloned();
            Err(denial.unwrap_or_else(|| Failure::new("no endpoint answers")))
        }
    }
}

async fn fetch_member_list(member: &Client) -> Result<Vec<Entry>, Failure> {
    let entries = member.member_list_serializable().await?.members;
    match entries.len() {
        1..=MEMBERS_MAX => Ok(entries),
        count => Err(Failure::new(format!("the list has {count} members, not 1 to {MEMBERS_MAX}"))),
    }
}

/// The advertised URLs that are contacted.
fn client_urls(client: &Client, entry: &Entry) -> Vec<String> {
    client.urls_of(entry).into_iter().take(URLS_MAX).collect()
}

/// A member, and where it responds.
struct LocatedMember {
    entry: Entry,
    misrouted_urls: Vec<(String, Identity)>,
    url: Result<String, Failure>,
}

/// Chooses the URL of a member. An advertised one comes first, because a given endpoint may be a
/// load balancer.
fn locate_member(
    client: &Client,
    entry: Entry,
    cluster_id: u64,
    statuses: &Statuses,
) -> LocatedMember {
    let configured_urls = client.endpoints();
    let expected = Identity { cluster_id, member_id: entry.id };
    let identity = |url: &String| statuses.get(url)?.as_ref().ok().map(Identity::of);
    let advertised = client_urls(client, &entry);
    let identities = advertised.iter().filter_map(|url| Some((url.clone(), identity(url)?)));
    let misrouted_urls = identities.filter(|(_, actual)| *actual != expected).collect();
    let url = advertised.iter().chain(&configured_urls).find(|url| identity(url) == Some(expected));
    let url = url.cloned().ok_or_else(|| match advertised.first() {
        Some(url) => match &statuses[url] {
            Ok(_) => Failure::new(format!("another member answers at {url}")),
            Err(failure) => failure.clone(),
        },
        None => Failure::new("it advertises no URL that can be used from here"),
    });
    LocatedMember { entry, misrouted_urls, url }
}

/// Samples all members, waits, and samples them again.
async fn observe(client: &Client, located: Vec<LocatedMember>, options: &Options) -> Vec<Member> {
    let first_samples = join_all(
        located.iter().map(|member| sample_member(client, member.entry.id, member.url.clone())),
    )
    .await;
    tokio::time::sleep(options.observation).await;
    let finish = |(located, first): (LocatedMember, Result<(Instant, Sample), Failure>)| async move {
        let LocatedMember { entry, misrouted_urls, url } = located;
        let observation = async {
            let (started_at, first) = first?;
            let (ended_at, last) = sample_member(client, entry.id, url.clone()).await?;
            Ok(Observation { url: url?, first, last, elapsed: ended_at - started_at })
        };
        Member { observation: observation.await, entry, misrouted_urls }
    };
    join_all(located.into_iter().zip(first_samples).map(finish)).await
}

/// Samples a member once. Also returns the time of its status.
async fn sample_member(
    client: &Client,
    id: u64,
    url: Result<String, Failure>,
) -> Result<(Instant, Sample), Failure> {
    let url = url?;
    let status = client.status(&url).await?;
    let sampled_at = Instant::now();
    if Identity::of(&status).member_id != id {
        return Err(Failure::new(format!("different members answer at {url} in turn")));
    }
    let member_client = client.with_endpoint(&url)?;
    let mut sample = Sample {
        status,
        metrics: metrics(client, &url).await,
        member_list: None,
        linearizable_read: None,
    };
    if !sample.status.is_learner {
        // The read comes first, so that the list is up to date after it.
        if sample.status.leader != 0 {
            sample.linearizable_read =
                Some(member_client.member_list().await.map(drop).map_err(Failure::from));
        }
        sample.member_list = Some(fetch_member_list(&member_client).await);
    }
    Ok((sampled_at, sample))
}

pub(crate) async fn metrics(client: &Client, url: &str) -> Result<Readings, Failure> {
    let to_failure =
        |reason: String| Failure::new(format!("no metrics at {url}/metrics: {reason}"));
    let response = client.http(url, "/metrics", None).await;
    let response = response.map_err(Failure::from).map_err(|failure| Failure {
        is_timeout: failure.is_timeout,
        ..to_failure(failure.text)
    })?;
    Readings::from_response(response.status, &response.body).map_err(to_failure)
}

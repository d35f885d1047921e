//! Finds the members of a cluster, and connects to each.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use client::cluster::Member;
use client::maintenance::StatusResponse;
use client::{Client, EtcdError};
pub(super) use cluster::SHADOW_NAME;
use cluster::Version;
use cluster::releases::{Condition, oldest_safe};
use metrics::Readings;

use super::hashes::{HASH_TIMEOUT, Hash, HashError, Replica};
use crate::command::cluster::NO_URL;
use crate::exit::{BAD_CONNECTION, ERROR, Exit};
use crate::session::Session;

/// The oldest release whose members can read what quorate writes to the Raft log.
pub(super) const OLDEST_SUPPORTED_RELEASE: Version = Version::new(3, 5, 0);
/// The interval between liveness checks of a member that is computing a hash.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(1);

/// The list of members, as confirmed by a quorum.
pub(super) struct Membership {
    pub(super) cluster_id: u64,
    pub(super) members: Vec<Member>,
}

/// A member that has responded.
pub(crate) struct Node {
    pub(super) member: Member,
    /// Its status when it was reached.
    pub(super) status: StatusResponse,
    /// Connected to this member alone, unless it is a learner. An etcd learner does not serve
    /// authentication.
    pub(crate) client: Client,
    endpoint: String,
    metrics_url: String,
    hash_timeout: Duration,
}

/// Connects to the configured endpoints.
pub(super) fn connect(session: &Session) -> Result<Client, Exit> {
    match session.connect(session.endpoints()) {
        Ok(client) => Ok(client.with_timeout(session.timeout())),
        Err(Exit { code: BAD_CONNECTION, message: Some(reason) }) => {
            let advice = "a login needs the right password and a cluster with a quorum";
            Err(Exit::new(BAD_CONNECTION, format!("cannot log in: {reason}; {advice}")))
        }
        Err(exit) => Err(exit),
    }
}

impl Membership {
    pub(super) async fn read(client: &Client) -> Result<Self, Exit> {
        const ADVICE: &str = "`etcdctl endpoint status` shows which members answer";
        match client.member_list().await {
            Ok(list) => {
                let cluster_id = list.header.unwrap_or_default().cluster_id;
                Ok(Self { cluster_id, members: list.members })
            }
            Err(error) if lacks_permission(&error) => Err(Exit::new(ERROR, explain_error(&error))),
            Err(error) if error.is(EtcdError::NotSupportedForLearner) => Err(Exit::new(
                BAD_CONNECTION,
                format!(
                    "no member with a vote answers at --endpoints, only a standby or a learner ({error}). Give the endpoints of the voters"
                ),
            )),
            Err(error) => Err(match client.member_list_serializable().await {
                Ok(_) => Exit::new(
                    ERROR,
                    format!("the cluster has no quorum ({error}); start its members. {ADVICE}"),
                ),
                Err(_) => Exit::new(
                    BAD_CONNECTION,
                    format!("no member with a vote answers at --endpoints ({error}). {ADVICE}"),
                ),
            }),
        }
    }
}

/// The value of `--metrics-urls`, by the names of members.
pub(super) struct MetricsUrls(BTreeMap<String, String>);

impl MetricsUrls {
    pub(super) fn read(session: &Session) -> Result<Self, Exit> {
        let parse_pair = |text: &String| match text.split_once('=') {
            Some((name, url)) => Ok((name.to_owned(), url.to_owned())),
            None => Err(Exit::arguments(format!("--metrics-urls: {text:?} is not NAME=URL"))),
        };
        session
            .input
            .list("metrics-urls")
            .iter()
            .map(parse_pair)
            .collect::<Result<_, _>>()
            .map(Self)
    }
}

impl Node {
    /// A member that has responded with `status` at `endpoint`.
    pub(crate) fn new(
        session: &Session,
        member: Member,
        status: StatusResponse,
        client: Client,
        endpoint: &str,
    ) -> Self {
        Self {
            member,
            status,
            client,
            endpoint: endpoint.to_owned(),
            metrics_url: endpoint.to_owned(),
            hash_timeout: HASH_TIMEOUT.max(session.timeout()),
        }
    }

    /// Connects to the first client URL at which this very member responds. The error is a message
    /// about the member.
    pub(super) async fn connect(
        session: &Session,
        cluster_client: &Client,
        member: &Member,
        metrics_urls: &MetricsUrls,
    ) -> Result<Self, String> {
        let name = display_name(member);
        let mut reason = match member.client_urls.is_empty() {
            true => format!("{name} has never started; start it or remove it"),
            false => format!("{name} {NO_URL}"),
        };
        for endpoint in &cluster_client.urls_of(member) {
            let client = match member.is_learner {
                true => Ok(cluster_client.clone()),
                false => connect_and_authenticate(session, endpoint).await,
            };
            let response = async {
                let client = client?;
                let status =
                    client.status(endpoint).await.map_err(|error| explain_error(&error))?;
                Ok::<_, String>((client, status))
            };
            match response.await {
                Ok((client, status))
                    if status.header.unwrap_or_default().member_id == member.id =>
                {
                    let metrics_url = metrics_urls.0.get(&member.name).unwrap_or(endpoint).clone();
                    let node = Self::new(session, member.clone(), status, client, endpoint);
                    return Ok(Self { metrics_url, ..node });
                }
                Ok(_) => {
                    reason = format!(
                        "{name} advertises {endpoint}, where another member answers; correct its --advertise-client-urls"
                    );
                }
                Err(error) => reason = format!("{name} does not answer at {endpoint}: {error}"),
            }
        }
        Err(reason)
    }

    pub(super) async fn current_status(&self) -> Result<StatusResponse, String> {
        self.client.status(&self.endpoint).await.map_err(|error| explain_error(&error))
    }

    /// Returns the reason once no connection to the member can be opened. An RPC would wait for it
    /// to come back.
    async fn wait_until_unreachable(&self) -> String {
        loop {
            tokio::time::sleep(LIVENESS_INTERVAL).await;
            let status = self.client.status(&self.endpoint).await;
            if let Err(client::Error::DeadlineExceeded { connection: Some(reason) }) = status {
                return reason;
            }
        }
    }

    pub(super) async fn scrape_metrics(&self) -> Result<Readings, String> {
        crate::metrics::read(self.client.http(&self.metrics_url, "/metrics", None).await)
    }

    /// The cluster version from `/version`. The gRPC port or the metrics port may not serve this
    /// endpoint.
    pub(super) async fn cluster_version(&self) -> Option<Version> {
        for url in [&self.endpoint, &self.metrics_url] {
            let Ok(response) = self.client.http(url, "/version", None).await else { continue };
            let response: serde_json::Value =
                serde_json::from_slice(&response.body).unwrap_or_default();
            if let Some(version) = response["etcdcluster"].as_str() {
                return Version::parse(version);
            }
        }
        None
    }

    /// The member's command line, if it serves that.
    pub(super) async fn command_line(&self) -> Option<Vec<String>> {
        doctor::command_line(&self.client, &self.endpoint).await
    }

    /// A message about the member, if it has keys that a migration would drop.
    pub(super) async fn v2_keys(&self) -> Option<String> {
        doctor::v2_keys(&self.client, &self.name(), &self.endpoint, &self.status.version).await
    }

    /// A message about the member, if its release cannot be in a cluster with quorate, whatever the
    /// operator allows.
    pub(super) fn check_release(&self) -> Result<(), String> {
        match Version::parse(&self.status.version) {
            Some(version) if version < OLDEST_SUPPORTED_RELEASE => Err(format!(
                "{} runs etcd {version}; upgrade the cluster to etcd {} or a later patch release first, or move it with all members stopped: see docs/migrate/rolling.md#migrate-offline",
                self.name(),
                oldest_safe(version)
            )),
            _ => Ok(()),
        }
    }
}

impl Replica for Node {
    fn name(&self) -> String {
        display_name(&self.member)
    }

    async fn applied_index(&self) -> Result<u64, String> {
        Ok(self.current_status().await?.raft_applied_index)
    }

    async fn hash(&self, revision: i64) -> Result<Hash, HashError> {
        let client_with_timeout = self.client.with_timeout(self.hash_timeout);
        let response = tokio::select! {
            response = client_with_timeout.hash_kv(&self.endpoint, revision) => response,
            reason = self.wait_until_unreachable() => return Err(HashError::Failed(reason)),
        };
        match response {
            Ok(response) => Ok(Hash::from_response(revision, &response)),
            Err(error) if error.is(EtcdError::Compacted) => Err(HashError::Compacted),
            Err(error) if error.is(EtcdError::FutureRev) => Err(HashError::FutureRevision),
            Err(error) => Err(HashError::Failed(explain_error(&error))),
        }
    }
}

async fn connect_and_authenticate(session: &Session, endpoint: &str) -> Result<Client, String> {
    let connector =
        session.connector_for(endpoint).map_err(|exit| exit.message.unwrap_or_default())?;
    let client = session.open_client(connector).await.map_err(|error| explain_error(&error))?;
    Ok(client.with_timeout(session.timeout()))
}

/// The observed conditions that affect the safety of the members' releases, and of the
/// `planned_release`.
pub(super) async fn release_safety_conditions(
    nodes: &[&Node],
    planned_release: Option<Version>,
) -> Result<Vec<Condition>, String> {
    let planned_release = planned_release.map(|release| release.to_string());
    let mut scrapes = Vec::new();
    for node in nodes {
        scrapes.push(node.scrape_metrics().await.unwrap_or_default());
    }
    let cluster_versions =
        scrapes.iter().flat_map(|metrics| metrics.texts("etcd_cluster_version", "cluster_version"));
    let releases = nodes.iter().map(|node| node.status.version.as_str());
    let releases: Vec<&str> =
        releases.chain(planned_release.as_deref()).chain(cluster_versions).collect();
    let mut conditions = Vec::new();
    if let Some(voter) = nodes.iter().find(|node| !node.member.is_learner) {
        conditions.extend(doctor::query_auth_condition(&voter.client, &releases).await?);
    }
    conditions.extend(scrapes.iter().flat_map(doctor::observed_conditions));
    Ok(conditions)
}

/// Why the hash comparison is skipped, if a database is larger than `--max-hash-bytes`.
pub(super) fn hash_skip_reason(session: &Session, nodes: &[Node]) -> Option<String> {
    let limit = session.input.uint("max-hash-bytes");
    let max_db_size = nodes.iter().map(|node| node.status.db_size_in_use.unsigned_abs()).max()?;
    if limit == 0 || max_db_size <= limit {
        return None;
    }
    Some(format!(
        "the database has {}, and etcd applies no writes while it computes a hash; --max-hash-bytes=0 accepts that",
        gotext::size(max_db_size)
    ))
}

/// A member's name, or its ID if it has none yet.
pub(super) fn display_name(member: &Member) -> String {
    if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() }
}

/// A message about a shadow that this run does not own.
pub(super) fn other_shadow_message(member: &Member) -> String {
    format!(
        "the cluster has the shadow {id:x} at {urls}. If its command still runs, wait for it. If not, run `etcdctl migrate shadow --clean-up` on that machine with the same --work-dir, or `etcdctl member remove {id:x}`",
        id = member.id,
        urls = member.peer_urls.join(","),
    )
}

/// The message of an error, with the remedy if a permission is missing.
pub(super) fn explain_error(error: &client::Error) -> String {
    match lacks_permission(error) {
        true => format!("{error}; this command needs a user with the role root (--user)"),
        false => error.to_string(),
    }
}

/// For some RPCs, etcd 3.5 sends these errors with the messages of its internal packages, which the
/// client does not know.
fn lacks_permission(error: &impl Display) -> bool {
    let text = error.to_string();
    text.ends_with(": permission denied") || text.ends_with(": user name is empty")
}

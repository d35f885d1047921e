//! A client for the HTTP endpoints of the peer port. None of them needs an auth token.

use std::io;
use std::time::Duration;

use api::http::PeerEndpoint;
use audit::{PeerHash, PeerReport, Standing};
use cluster::old_peers::Answer as ReleaseAnswer;
use cluster::{Cluster, Contact, InitialError, Member, PeerRelease, Version, hashes, hex};
use http::{HeaderName, HeaderValue};
use mvcc::KvHash;
use tracing::warn;
use transport::{
    AWAITS_REDUNDANCY_HEADER, Answer, Call, Connections, DATA_HEADER, HashKv, MAX_LEARNERS_HEADER,
    PeerUrl, STANDBY_HEADER, STARTING_HEADER, Tls,
};

use super::hedging::hedged_request;

/// The 503 response of an initial member that has no data yet. The other initial members recognise
/// it by this message.
pub(crate) const NO_DATA_MESSAGE: &str = "this member has no data and waits for the other founders";
/// The 503 response of any other member that does not know its cluster.
pub(crate) const JOINING_MESSAGE: &str = "this member waits to join";
const CLUSTER_ID_HEADER: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
/// The minimum hashing throughput expected of a member, in bytes per second.
const HASH_BYTES_PER_SEC_MIN: u64 = 20 << 20;

/// An HTTP client for peers. It keeps its connections until its last clone is dropped.
#[derive(Clone)]
pub(crate) struct PeerHttpClient {
    pub(crate) tls: Tls,
    pub(crate) connections: Connections,
    /// The request timeout.
    pub(crate) timeout: Duration,
}

/// Why a request to a peer endpoint failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerHttpError {
    #[error(transparent)]
    Unreachable(#[from] io::Error),
    #[error("status {status}: {body:.100}")]
    Status { status: u16, body: String },
    #[error(transparent)]
    Json(#[from] cluster::JsonError),
    /// Contains the malformed ID.
    #[error("no cluster ID")]
    ClusterId(String),
}

/// Why a member does not return its hash.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HashError {
    #[error("cluster ID mismatch")]
    OtherCluster,
    #[error("{0}")]
    Failed(String),
}

/// A member's response to `/version`.
pub(crate) struct VersionResponse {
    pub(crate) status: u16,
    pub(crate) text: String,
    pub(crate) server: Option<Version>,
    pub(crate) cluster: Option<Version>,
    /// What the member runs; `None` if it is starting or stopping.
    pub(crate) release: Option<PeerRelease>,
    pub(crate) contact: Contact,
    pub(crate) awaits_redundancy: bool,
    pub(crate) standing: Standing,
}

/// The response of a member that has applied everything that is committed.
pub(crate) struct CaughtUp {
    pub(crate) cluster_id: Option<u64>,
    pub(crate) is_downgrading: bool,
}

impl PeerHttpClient {
    pub(crate) fn new(tls: &Tls, timeout: Duration) -> Self {
        Self { tls: tls.clone(), connections: Connections::new(Some(tls)), timeout }
    }

    pub(crate) async fn version(&self, url: &str) -> io::Result<VersionResponse> {
        self.get(url, PeerEndpoint::Version).await.map(|response| VersionResponse::read(&response))
    }

    /// Reads `/version` at the first URL of a member that responds. Those that fail are logged if
    /// `log_failures` is set.
    pub(crate) async fn version_of(
        &self,
        member: &Member,
        log_failures: bool,
    ) -> io::Result<VersionResponse> {
        let query = |url| async move {
            let response = self.version(url).await;
            if log_failures && let Err(error) = &response {
                warn!(
                    address = format!("{url}/version"),
                    "remote-member-id" = hex(member.id),
                    error = error.to_string(),
                    "failed to reach the peer URL"
                );
            }
            response
        };
        let response = hedged_request(&member.peer_urls, query).await;
        response.map_err(|last| last.unwrap_or_else(|| io::Error::other(InitialError::NoUrls)))
    }

    /// Asks a member of the cluster `cluster_id` what it runs; `None` if it is silent. An old
    /// release of another cluster may have its address, and counts as silent.
    pub(crate) async fn release_of(
        &self,
        member: &Member,
        cluster_id: u64,
    ) -> Option<ReleaseAnswer> {
        let query = |url| async move {
            let response = self.get(url, PeerEndpoint::Version).await.map_err(drop)?;
            if response.headers.contains_key(STARTING_HEADER) {
                return Ok(ReleaseAnswer::Present);
            }
            let VersionResponse { release, cluster, .. } = VersionResponse::read(&response);
            let answer = ReleaseAnswer::Running(release.ok_or(())?, cluster);
            let is_foreign = answer.old_release().is_some()
                && self.members(url).await.is_ok_and(|other| other.id() != cluster_id);
            if is_foreign { Err(()) } else { Ok(answer) }
        };
        hedged_request(&member.peer_urls, query).await.ok()
    }

    /// The cluster as the member at `url` knows it.
    pub(crate) async fn members(&self, url: &str) -> Result<Cluster, PeerHttpError> {
        read_members(self.get(url, PeerEndpoint::Members).await?)
    }

    /// Waits until a member has applied all committed entries. `/downgrade/enabled` is the only
    /// endpoint of etcd's peer port that makes a linearizable read.
    pub(crate) async fn catch_up(&self, url: &str) -> Result<CaughtUp, PeerHttpError> {
        let response = expect_status(self.get(url, PeerEndpoint::DowngradeEnabled).await?, 200)?;
        let is_downgrading = response.body.trim_ascii() == b"true";
        Ok(CaughtUp { cluster_id: cluster_id(&response).ok(), is_downgrading })
    }

    /// Like [`PeerHttpClient::catch_up`], at the first URL of a member that responds.
    pub(crate) async fn catch_up_member(&self, member: &Member) -> Option<CaughtUp> {
        hedged_request(&member.peer_urls, |url| self.catch_up(url)).await.ok()
    }

    /// The hash of the member at `url` at a revision. Also returns the member's own revision, if it
    /// has given one.
    pub(crate) async fn hash(
        &self,
        url: &str,
        cluster_id: u64,
        revision: i64,
    ) -> Result<(PeerHash, Option<i64>), HashError> {
        let to_error = |err: &dyn std::fmt::Display| HashError::Failed(err.to_string());
        let cluster_id = HeaderValue::try_from(hex(cluster_id)).map_err(|err| to_error(&err))?;
        // Written as in Go's JSON, where a zero is left out.
        let content =
            if revision == 0 { "{}".to_owned() } else { format!("{{\"revision\":{revision}}}") };
        let call = Call {
            headers: vec![(CLUSTER_ID_HEADER, cluster_id)],
            content: Some(("application/json", content.into())),
            ..self.call(url, PeerEndpoint::HashKv).map_err(|err| to_error(&err))?
        };
        // Hashing is slow and rare. On a pooled connection, the delay would trigger a hedged
        // request, and the member would hash twice.
        let response = call.with_tls(Some(&self.tls)).send().await.map_err(|err| to_error(&err))?;
        if response.status == 200 {
            let HashKv { revision: current, hash, compact_revision, hash_revision } =
                HashKv::from_json(&response.body).map_err(|err| to_error(&err))?;
            let revision = match hash_revision {
                0 => hashes::hashed_revision(revision, current),
                given => given,
            };
            let hash = KvHash { hash, compact_revision, revision };
            return Ok((PeerHash::Known(hash), Some(current)));
        }
        let text = String::from_utf8_lossy(&response.body);
        let names = |error: mvcc::Error| text.contains(&error.to_string());
        match response.status {
            400 if names(mvcc::Error::Compacted) => Ok((PeerHash::Compacted, None)),
            400 if names(mvcc::Error::Future) => Ok((PeerHash::Future, None)),
            412 if text.contains("cluster ID mismatch") => Err(HashError::OtherCluster),
            _ => Err(HashError::Failed(format!("unknown error: {text}"))),
        }
    }

    /// Like [`PeerHttpClient::hash`], with time for a database of this size.
    pub(crate) async fn hash_to_compare(
        &self,
        url: &str,
        cluster_id: u64,
        revision: i64,
        database_bytes: u64,
    ) -> Result<(PeerHash, Option<i64>), HashError> {
        let hash_duration = Duration::from_secs(database_bytes / HASH_BYTES_PER_SEC_MIN);
        let client = Self { timeout: 2 * self.timeout + hash_duration, ..self.clone() };
        client.hash(url, cluster_id, revision).await
    }

    /// The report of self-healing, which is `None` if the member has none. The result is `None` if
    /// the request fails.
    pub(crate) async fn report(&self, url: &str) -> Option<Option<PeerReport>> {
        let response = self.get(url, PeerEndpoint::History).await.ok()?;
        match response.status {
            200 => PeerReport::from_json(&response.body).map(Some),
            404 => Some(None),
            _ => None,
        }
    }

    /// Sends a GET request, and returns the response whatever its status.
    pub(crate) async fn get(&self, url: &str, endpoint: PeerEndpoint) -> io::Result<Answer> {
        self.connections.send(self.call(url, endpoint)?).await
    }

    pub(crate) fn call(&self, url: &str, endpoint: PeerEndpoint) -> io::Result<Call> {
        Ok(Call::get(PeerUrl::parse(url).map_err(io::Error::other)?, endpoint.path(), self.timeout))
    }
}

impl VersionResponse {
    fn read(response: &Answer) -> Self {
        let text = String::from_utf8_lossy(&response.body).into_owned();
        let server = field(&text, "etcdserver").and_then(Version::parse);
        let cluster = field(&text, "etcdcluster").and_then(Version::parse);
        let max_learners_header = response.headers.get(MAX_LEARNERS_HEADER);
        let release = match max_learners_header.and_then(|value| value.to_str().ok()?.parse().ok())
        {
            Some(max_learners) => PeerRelease::Quorate { max_learners },
            None => server.map_or(PeerRelease::Unnamed, PeerRelease::Other),
        };
        let standby = response.headers.get(STANDBY_HEADER).map(HeaderValue::as_bytes);
        // An error comes from a proxy, or from a member that takes no part in its cluster.
        let is_participating = response.status < 500;
        Self {
            status: response.status,
            text,
            server,
            cluster,
            release: if is_participating { Some(release) } else { None },
            contact: if is_participating { Contact::from_header(standby) } else { Contact::Silent },
            awaits_redundancy: response.headers.contains_key(AWAITS_REDUNDANCY_HEADER),
            standing: Standing::from_header(
                response.headers.get(DATA_HEADER).map(HeaderValue::as_bytes),
            ),
        }
    }
}

/// Parses the cluster from a `/members` response.
pub(crate) fn read_members(response: Answer) -> Result<Cluster, PeerHttpError> {
    let response = expect_status(response, 200)?;
    let members = cluster::members_from_json(&response.body)?;
    Ok(Cluster::from_members(cluster_id(&response)?, members))
}

pub(crate) fn expect_status(response: Answer, status: u16) -> Result<Answer, PeerHttpError> {
    if response.status == status {
        return Ok(response);
    }
    Err(PeerHttpError::Status {
        status: response.status,
        body: String::from_utf8_lossy(&response.body).trim().to_owned(),
    })
}

pub(crate) fn cluster_id(response: &Answer) -> Result<u64, PeerHttpError> {
    let text = response.headers.get(CLUSTER_ID_HEADER).and_then(|id| id.to_str().ok());
    let text = text.unwrap_or("no such header");
    u64::from_str_radix(text, 16).map_err(|_| PeerHttpError::ClusterId(text.to_owned()))
}

/// The value of `name` in a flat JSON object whose strings have no escapes, like a version.
fn field<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = json.split_once(&format!("\"{name}\""))?;
    let rest = rest.trim_start().strip_prefix(':')?.trim_start().strip_prefix('"')?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_fields_are_parsed() {
        let json = r#"{"etcdserver":"3.7.5","etcdcluster": "3.6.0","storage":"3.6.0"}"#;
        assert_eq!(field(json, "etcdcluster"), Some("3.6.0"));
        assert_eq!(field(json, "etcd"), None);
        assert_eq!(field("", "etcdcluster"), None);
    }
}

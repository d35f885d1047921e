//! Polls the members' status in the background, so that a dead member never delays the web UI.

mod calls;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use client::maintenance::StatusResponse;
use doctor::{Size, SizeHistory};
use futures_util::future::{join, join_all};
use jiff::Timestamp;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use super::overview::{Alarm, Database, Member, Overview, Status};
use crate::error::{Code, Error};
use crate::wire::Id;
use calls::InFlightRpcs;

/// The time between two samples.
const INTERVAL: Duration = Duration::from_secs(2);
/// etcd's default quota. It ranks the members that do not report theirs.
const DEFAULT_QUOTA: i64 = 2 << 30;

/// Publishes an overview every two seconds, until the future is dropped. `timeout` is the client's
/// RPC timeout.
pub(crate) async fn sample(
    client: &Client,
    timeout: Duration,
    overviews: watch::Sender<Option<Arc<Overview>>>,
) {
    let mut sampler = Sampler {
        client: client.clone(),
        status_rpcs: InFlightRpcs::new(timeout),
        members: Vec::new(),
        endpoints: BTreeMap::new(),
        size_histories: BTreeMap::new(),
    };
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        overviews.send_replace(Some(Arc::new(Box::pin(sampler.overview()).await)));
    }
}

/// The response or the failure of each endpoint.
type Statuses = BTreeMap<String, Result<Status, Failure>>;

/// Why an endpoint has given no status.
struct Failure {
    responds: bool,
    message: String,
}

struct Sampler {
    client: Client,
    status_rpcs: InFlightRpcs<StatusResponse>,
    /// The last list of members that could be read.
    members: Vec<client::cluster::Member>,
    /// The endpoint at which each member last responded. Behind a tunnel, it is not the one that
    /// the member advertises.
    endpoints: BTreeMap<Id, String>,
    size_histories: BTreeMap<u64, SizeHistory>,
}

impl Sampler {
    async fn overview(&mut self) -> Overview {
        let mut endpoints: BTreeSet<String> = self.client.endpoints().into_iter().collect();
        endpoints.extend(self.members.iter().filter_map(|member| self.endpoint(member)));
        let timed_client = self.client.with_timeout(self.status_rpcs.longest_wait());
        let (list, mut responses) =
            join(timed_client.member_list_serializable(), self.fetch_statuses(endpoints)).await;
        if let Ok(list) = list {
            self.members = list.members;
        }
        for status in responses.values().flatten() {
            self.endpoints.insert(status.member_id, status.endpoint.clone());
        }
        self.endpoints.retain(|id, _| self.members.iter().any(|member| member.id == id.0));
        let mut new_endpoints: BTreeSet<String> =
            self.members.iter().filter_map(|member| self.endpoint(member)).collect();
        new_endpoints.retain(|endpoint| !responses.contains_key(endpoint));
        responses.extend(self.fetch_statuses(new_endpoints).await);
        self.status_rpcs.retain(|endpoint| responses.contains_key(endpoint));
        self.size_histories.retain(|id, _| self.endpoints.contains_key(&Id(*id)));
        self.summarize(&responses)
    }

    fn endpoint(&self, member: &client::cluster::Member) -> Option<String> {
        let advertised = || self.client.urls_of(member).into_iter().next();
        self.endpoints.get(&Id(member.id)).cloned().or_else(advertised)
    }

    async fn fetch_statuses(&mut self, endpoints: BTreeSet<String>) -> Statuses {
        for endpoint in &endpoints {
            let client = self.client.clone();
            let url = endpoint.clone();
            self.status_rpcs.start(endpoint, async move { Box::pin(client.status(&url)).await });
        }
        let outcomes = self.status_rpcs.wait(&endpoints).await;
        let client = &self.client;
        let statuses = outcomes.into_iter().map(|(endpoint, outcome)| async move {
            let status = match outcome {
                Some((Ok(response), latency)) => Ok(Status::new(&endpoint, response, latency)),
                Some((Err(error), _)) => Err(explain(client, &endpoint, error.into()).await),
                None => Err(explain(client, &endpoint, Error::timed_out()).await),
            };
            (endpoint, status)
        });
        join_all(statuses).await.into_iter().collect()
    }

    /// Records the sizes of all databases, and describes the one that is closest to its quota.
    fn fullest_database(&mut self, members: &[Member]) -> Option<Database> {
        let statuses = || members.iter().filter_map(|member| member.status.as_ref());
        let time = Timestamp::now().as_second() as f64;
        for status in statuses() {
            let sample = Size { time, size: status.db_size, in_use: status.db_size_in_use };
            self.size_histories.entry(status.member_id.0).or_default().add(sample);
        }
        let share =
            |status: &Status| status.db_size as f64 / status.quota.unwrap_or(DEFAULT_QUOTA) as f64;
        let fullest = statuses().max_by(|a, b| share(a).total_cmp(&share(b)))?;
        let history = self.size_histories.get(&fullest.member_id.0)?;
        Some(Database {
            member: fullest.member_id,
            size: fullest.db_size,
            in_use: fullest.db_size_in_use,
            quota: fullest.quota,
            samples: history.samples(),
            forecast: history.forecast(fullest.quota),
        })
    }

    fn summarize(&mut self, responses: &Statuses) -> Overview {
        let members: Vec<Member> =
            self.members.iter().map(|member| self.member(member, responses)).collect();
        let statuses = || members.iter().filter_map(|member| member.status.as_ref());
        let followers = statuses().filter(|status| status.leader_id.is_some());
        let leader =
            followers.max_by_key(|status| status.raft_term).and_then(|status| status.leader_id);
        let failures = responses.values().filter_map(|result| result.as_ref().err());
        let error = match (statuses().next(), failures.min_by_key(|failure| !failure.responds)) {
            (Some(_), _) if leader.is_some() => self.endpoints_error(responses),
            (Some(_), _) => Some(
                "The cluster has no leader. Check that a majority of its members is running."
                    .to_owned(),
            ),
            (None, Some(failure)) if failure.responds => Some(failure.message.clone()),
            (None, Some(failure)) => Some(format!("No member responds. {}", failure.message)),
            (None, None) => Some("The cluster does not list its members.".to_owned()),
        };
        let alarms: BTreeSet<Alarm> =
            statuses().flat_map(|status| &status.alarms).cloned().collect();
        let database = self.fullest_database(&members);
        let cluster_id = statuses().next().map(|status| status.cluster_id);
        let revision = statuses().map(|status| status.revision).max();
        let alarms = alarms.into_iter().collect();
        let size_histories = self.size_histories.clone();
        Overview { cluster_id, leader, revision, error, members, alarms, database, size_histories }
    }

    /// Why the web UI cannot use a cluster that has a leader. Keys are read only through the user's
    /// endpoints, while statuses also come from the other members.
    fn endpoints_error(&self, responses: &Statuses) -> Option<String> {
        let endpoints = self.client.endpoints();
        let is_usable = |endpoint: &String| match responses.get(endpoint) {
            Some(Ok(status)) => status.leader_id.is_some(),
            Some(Err(failure)) => failure.responds,
            None => true,
        };
        (!endpoints.iter().any(is_usable)).then(|| {
            format!(
                "The cluster has a leader, but it cannot be reached through {}. Start etcdctl ui with all members in --endpoints.",
                endpoints.join(", ")
            )
        })
    }

    fn member(&self, member: &client::cluster::Member, responses: &Statuses) -> Member {
        let id = Id(member.id);
        let response =
            self.endpoint(member).and_then(|endpoint| responses.get_key_value(&endpoint));
        let status = match response {
            Some((_, Ok(status))) if status.member_id == id => Ok(status.clone()),
            Some((endpoint, Ok(_))) => Err(format!("Another member answers at {endpoint}.")),
            Some((_, Err(failure))) => Err(failure.message.clone()),
            None if member.client_urls.is_empty() => Err("The member has not started yet.".to_owned()),
            None => Err("The member advertises no URL of the kind of the page's endpoints. If those all have TLS, no login is sent without it.".to_owned()),
        };
        Member {
            id,
            name: member.name.clone(),
            learner: member.is_learner,
            peer_urls: member.peer_urls.clone(),
            client_urls: member.client_urls.clone(),
            responds: status.is_ok()
                || matches!(response, Some((_, Err(failure))) if failure.responds),
            error: status.as_ref().err().cloned(),
            status: status.ok(),
        }
    }
}

/// Finds out whether a member without a status is alive. A status also times out while the client
/// tries to log in again without a quorum, but `/version` needs no login.
async fn explain(client: &Client, endpoint: &str, error: Error) -> Failure {
    if error.code != Code::Unavailable {
        return Failure { responds: true, message: error.message };
    }
    let reason = client.with_timeout(INTERVAL).startup_reason(endpoint).await;
    let message = match &reason {
        Ok(Some(reason)) => {
            format!("The member at {endpoint} runs, but does not serve yet: {reason}.")
        }
        Ok(None) => format!(
            "The member at {endpoint} runs, but gives no status in time. If the login has expired, a new one needs a quorum."
        ),
        Err(_) => format!("The member does not answer at {endpoint}."),
    };
    Failure { responds: reason.is_ok(), message }
}

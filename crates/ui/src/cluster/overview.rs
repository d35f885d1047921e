//! The state of the cluster at the last sample, as the web UI receives it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::maintenance::StatusResponse;
use doctor::{Forecast, Size, SizeHistory};
use serde::Serialize;
use tokio::sync::watch;

use crate::error::{Error, Result};
use crate::wire::Id;

/// The newest overview; `None` until the first sample is complete.
pub(crate) type OverviewReceiver = watch::Receiver<Option<Arc<Overview>>>;

/// Returns the newest overview, or waits for the first one.
pub(crate) async fn latest(overviews: &OverviewReceiver) -> Result<Arc<Overview>> {
    let mut overviews = overviews.clone();
    let overview = overviews.wait_for(Option::is_some).await.ok().and_then(|latest| latest.clone());
    overview.ok_or_else(Error::timed_out)
}

/// Waits for an overview whose sample begins after this call. The next one may have begun already.
pub(super) async fn await_fresh(overviews: &OverviewReceiver) {
    let mut overviews = overviews.clone();
    overviews.mark_unchanged();
    for _ in 0..2 {
        // This fails only while the server stops.
        let _ = overviews.changed().await;
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Overview {
    pub(super) cluster_id: Option<Id>,
    pub(super) leader: Option<Id>,
    pub(super) revision: Option<i64>,
    /// Why the cluster cannot serve requests.
    pub(crate) error: Option<String>,
    pub(super) members: Vec<Member>,
    pub(super) alarms: Vec<Alarm>,
    pub(super) database: Option<Database>,
    /// By the members' IDs. The doctor makes its forecast from the same samples.
    #[serde(skip)]
    pub(super) size_histories: BTreeMap<u64, SizeHistory>,
}

#[derive(Debug, Serialize)]
pub(super) struct Member {
    pub(super) id: Id,
    pub(super) name: String,
    pub(super) learner: bool,
    pub(super) peer_urls: Vec<String>,
    pub(super) client_urls: Vec<String>,
    /// A member that responds may still give no status, for lack of a login.
    pub(super) responds: bool,
    pub(super) error: Option<String>,
    pub(super) status: Option<Status>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Status {
    #[serde(skip)]
    pub(super) member_id: Id,
    #[serde(skip)]
    pub(super) cluster_id: Id,
    /// The leader that this member follows.
    #[serde(skip)]
    pub(super) leader_id: Option<Id>,
    pub(super) endpoint: String,
    version: String,
    leader: bool,
    pub(super) revision: i64,
    pub(super) raft_term: u64,
    raft_index: u64,
    raft_applied_index: u64,
    pub(super) db_size: i64,
    pub(super) db_size_in_use: i64,
    /// Servers before 3.6 do not report it.
    pub(super) quota: Option<i64>,
    latency_ms: f64,
    #[serde(skip)]
    pub(super) alarms: Vec<Alarm>,
    /// What the member reports, other than alarms.
    errors: Vec<String>,
}

impl Status {
    pub(super) fn new(endpoint: &str, response: StatusResponse, latency: Duration) -> Self {
        let header = response.header.unwrap_or_default();
        let alarms = response.errors.iter().filter_map(|error| Alarm::parse(error)).collect();
        let mut errors = response.errors;
        errors.retain(|error| Alarm::parse(error).is_none());
        Self {
            member_id: Id(header.member_id),
            cluster_id: Id(header.cluster_id),
            leader_id: if response.leader == 0 { None } else { Some(Id(response.leader)) },
            endpoint: endpoint.to_owned(),
            version: response.version,
            leader: response.leader == header.member_id,
            revision: header.revision,
            raft_term: response.raft_term,
            raft_index: response.raft_index,
            raft_applied_index: response.raft_applied_index,
            db_size: response.db_size,
            db_size_in_use: response.db_size_in_use,
            quota: if response.db_size_quota > 0 { Some(response.db_size_quota) } else { None },
            latency_ms: latency.as_secs_f64() * 1e3,
            alarms,
            errors,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Alarm {
    member: Id,
    alarm: String,
}

impl Alarm {
    /// Reads an error of a status, such as `memberID:12 alarm:NOSPACE`. The `Alarm` RPC is not
    /// used, because even a listing appends an entry to the Raft log.
    fn parse(error: &str) -> Option<Self> {
        let (kind, member) = doctor::parse_alarm(error)?;
        Some(Self { member: Id(member), alarm: kind.to_owned() })
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Database {
    pub(super) member: Id,
    pub(super) size: i64,
    pub(super) in_use: i64,
    pub(super) quota: Option<i64>,
    pub(super) samples: Vec<Size>,
    pub(super) forecast: Option<Forecast>,
}

#[cfg(test)]
mod tests {
    use super::{Alarm, Id};

    #[test]
    fn alarms_are_found_among_the_errors() {
        let alarm = Alarm { member: Id(12), alarm: "NOSPACE".to_owned() };
        assert_eq!(Alarm::parse("memberID:12  alarm:NOSPACE "), Some(alarm));
        assert_eq!(Alarm::parse("etcdserver: no leader"), None);
    }
}

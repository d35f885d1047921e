//! Raises an alarm for a learner that has added itself at a wrong URL, since it keeps others from
//! healing.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{Cluster, PeerRelease};
use replica::MemberType;

/// How long a learner that has added itself may stay unreachable before an alarm is raised.
const LEARNER_RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct LearnerWatch {
    unresponsive: Option<UnresponsiveLearner>,
    pub(super) alarm: Option<String>,
}

/// A learner that has added itself and has never responded.
#[derive(Clone, Copy, Debug)]
struct UnresponsiveLearner {
    id: u64,
    /// When the monitor first saw it.
    since: Duration,
}

impl LearnerWatch {
    /// `releases` has the members that have responded.
    pub(super) fn check(
        &mut self,
        uptime: Duration,
        cluster: &Cluster,
        releases: &BTreeMap<u64, PeerRelease>,
    ) {
        let unresponsive = cluster.members().find(|member| {
            let is_new =
                member.is_learner && !member.is_started() && member.id != cluster.local_id();
            is_new && !releases.contains_key(&member.id) && MemberType::from_id(member.id).is_some()
        });
        let since = match (self.unresponsive, unresponsive) {
            (Some(previous), Some(learner)) if learner.id == previous.id => previous.since,
            _ => uptime,
        };
        self.unresponsive =
            unresponsive.map(|learner| UnresponsiveLearner { id: learner.id, since });
        let overdue = if uptime >= since + LEARNER_RESPONSE_TIMEOUT { unresponsive } else { None };
        self.alarm = overdue.map(|learner| {
            format!(
                "a learner has added itself at {:?} and never answered there, and may keep others from healing. Start it with \
                 the right peer URL, or run `etcdctl member remove {:x}`",
                learner.peer_urls, learner.id
            )
        });
    }
}

//! The metrics about members whose data differs. A gauge has a series only for such a member, so
//! a healthy cluster shows none.

use std::sync::{Arc, Weak};

use audit::Standing;
use cluster::hex;
use metrics::{Metrics, optional};
use prometheus::IntGaugeVec;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

use crate::peers::requests::PeerRequests;

/// A gauge that is 1 for each of some members.
struct MemberGauge {
    requests: Weak<PeerRequests>,
    members: fn(&PeerRequests) -> Vec<u64>,
    new_gauge: fn() -> IntGaugeVec,
    description: IntGaugeVec,
}

pub(super) fn register(metrics: &Metrics, requests: &Arc<PeerRequests>) {
    let gauge = |new_gauge: fn() -> IntGaugeVec,
                 members: fn(&PeerRequests) -> Vec<u64>|
     -> Box<dyn Collector> {
        let requests = Arc::downgrade(requests);
        Box::new(MemberGauge { requests, members, new_gauge, description: new_gauge() })
    };
    metrics.show(vec![
        gauge(optional::server_data_outvoted, |requests| {
            local_member(requests, |standing| standing == Standing::Outvoted)
        }),
        gauge(optional::server_data_disputed, |requests| local_member(requests, Standing::is_tied)),
        gauge(optional::server_learner_data_differs, differing_learners),
    ]);
}

fn local_member(requests: &PeerRequests, applies: fn(Standing) -> bool) -> Vec<u64> {
    Vec::from_iter(
        applies(requests.audit.summary.read().standing).then_some(requests.state.member_id),
    )
}

fn differing_learners(requests: &PeerRequests) -> Vec<u64> {
    let cluster = requests.state.cluster();
    let is_learner = |id: &u64| cluster.member(*id).is_some_and(|member| member.is_learner);
    requests.audit.summary.read().dissenters.iter().copied().filter(is_learner).collect()
}

impl Collector for MemberGauge {
    fn desc(&self) -> Vec<&Desc> {
        self.description.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let ids = self.requests.upgrade().map(|requests| (self.members)(&requests));
        let Some(ids) = ids.filter(|ids| !ids.is_empty()) else { return Vec::new() };
        let gauge = (self.new_gauge)();
        for id in ids {
            gauge.with_label_values(&[hex(id).as_str()]).set(1);
        }
        gauge.collect()
    }
}

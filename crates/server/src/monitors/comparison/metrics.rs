//! The metrics about members whose data differs. A gauge has a series only for such a member, so
//! a healthy cluster shows none.

use std::sync::{Arc, Weak};

use cluster::hex;
use metrics::Metrics;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};
use replica::comparison::Standing;

use crate::peers::requests::PeerRequests;

/// A gauge that is 1 for each of some members.
struct MemberGauge {
    requests: Weak<PeerRequests>,
    members: fn(&PeerRequests) -> Vec<u64>,
    options: Opts,
    description: IntGaugeVec,
}

pub(crate) fn register_metrics(metrics: &Metrics, requests: &Arc<PeerRequests>) {
    let gauge = |name: &str,
                 help: &str,
                 members: fn(&PeerRequests) -> Vec<u64>|
     -> Box<dyn Collector> {
        let options = Opts::new(name, help);
        let description = new_gauge(&options);
        Box::new(MemberGauge { requests: Arc::downgrade(requests), members, options, description })
    };
    metrics.show(vec![
        gauge(
            "etcd_server_data_outvoted",
            "1 while this member's data is known to be wrong, so that it does not serve.",
            |requests| local_member(requests, |standing| standing == Standing::Outvoted),
        ),
        gauge(
            "etcd_server_data_disputed",
            "1 while this member serves no keys, because the voters differ and no majority decides.",
            |requests| local_member(requests, Standing::is_tied),
        ),
        gauge(
            "etcd_server_learner_data_differs",
            "1 for each learner whose KV hash has differed from this member's.",
            differing_learners,
        ),
    ]);
}

fn local_member(requests: &PeerRequests, applies: fn(Standing) -> bool) -> Vec<u64> {
    Vec::from_iter(applies(requests.findings.standing()).then_some(requests.state.member_id))
}

fn differing_learners(requests: &PeerRequests) -> Vec<u64> {
    let cluster = requests.state.cluster();
    let is_learner = |id: &u64| cluster.member(*id).is_some_and(|member| member.is_learner);
    requests.findings.dissenters.lock().iter().copied().filter(is_learner).collect()
}

fn new_gauge(options: &Opts) -> IntGaugeVec {
    IntGaugeVec::new(options.clone(), &["server_id"]).expect("the names are valid")
}

impl Collector for MemberGauge {
    fn desc(&self) -> Vec<&Desc> {
        self.description.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let ids = self.requests.upgrade().map(|requests| (self.members)(&requests));
        let Some(ids) = ids.filter(|ids| !ids.is_empty()) else { return Vec::new() };
        let gauge = new_gauge(&self.options);
        for id in ids {
            gauge.with_label_values(&[hex(id).as_str()]).set(1);
        }
        gauge.collect()
    }
}

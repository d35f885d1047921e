//! The metric for learners whose data differs, and for which no alarm is raised.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::hex;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};
use rpc::State;

/// The learners that have failed a comparison with this member. Each is shown until it is removed
/// or promoted.
#[derive(Clone)]
pub(super) struct DifferingLearners {
    state: Arc<State>,
    ids: Arc<Mutex<BTreeSet<u64>>>,
    gauge: IntGaugeVec,
}

impl DifferingLearners {
    pub(super) fn new(state: Arc<State>) -> Self {
        let help = "1 for each learner whose KV hash has differed from this member's.";
        let options = Opts::new("etcd_server_learner_data_differs", help);
        let gauge = IntGaugeVec::new(options, &["server_id"]).expect("the names are valid");
        Self { state, ids: Arc::default(), gauge }
    }

    pub(super) fn add(&self, ids: &[u64]) {
        self.ids.lock().extend(ids);
    }
}

impl Collector for DifferingLearners {
    fn desc(&self) -> Vec<&Desc> {
        self.gauge.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut ids = self.ids.lock();
        let cluster = self.state.cluster();
        ids.retain(|id| cluster.member(*id).is_some_and(|member| member.is_learner));
        if ids.is_empty() {
            return Vec::new();
        }
        self.gauge.reset();
        for id in ids.iter() {
            self.gauge.with_label_values(&[hex(*id).as_str()]).set(1);
        }
        self.gauge.collect()
    }
}

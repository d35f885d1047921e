//! What self-healing and `--join` add to a plan.

use crate::features::Feature;
use crate::membership::Change;
use crate::nemesis::Fault;
use crate::plan::{Plan, SECOND};
use crate::rng::Rng;

impl Plan {
    /// Lets members lose data among the other faults. Flipped bits are among the losses of
    /// [`Fault::Wipe`].
    pub(crate) fn add_healing(&mut self, rng: &mut Rng) {
        let others: u64 = self.weights.kinds.iter().sum();
        self.disable_operator_faults();
        self.members = self.members.max(3);
        self.fault_phase_duration += 2 * SECOND;
        self.weights.interval = self.weights.interval.min(SECOND);
        self.set_weight(1 + others * rng.between(1, 3) / 2, |fault| fault == Fault::Wipe);
        let adds_learner = |fault| fault == Fault::Members(Change::AddLearner);
        if self.features.has(Feature::Join) {
            self.set_weight(1 + others / 4, adds_learner);
        } else if self.features.has(Feature::EtcdMember) {
            // An etcd leader does not promote learners automatically.
            self.set_weight(0, adds_learner);
        }
    }
}

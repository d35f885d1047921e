//! The plan of a run with self-healing.

use crate::membership::Change;
use crate::nemesis::{Fault, KINDS};
use crate::plan::{MS, Plan, SECOND};
use crate::rng::Rng;

impl Plan {
    /// Draws a short run in which members lose data among the other faults, and have to heal.
    #[must_use]
    pub fn healing(rng: &mut Rng) -> Self {
        let mut plan = Self::draw(rng);
        plan.heals = true;
        plan.members = *rng.pick(&[3, 3, 3, 5]);
        plan.clients = plan.clients.min(3);
        plan.watchers = plan.watchers.min(1);
        plan.think = *rng.pick(&[50 * MS, 150 * MS]);
        plan.faults_for = rng.between(8, 18) * SECOND;
        plan.work_for = SECOND;
        plan.rest_for = 0;
        plan.distance = None;
        plan.value_bytes = plan.value_bytes.min(200);
        plan.large_values = 0;
        plan.settings.quota = None;
        plan.settings.log_bytes = None;
        plan.weights.interval = *rng.pick(&[500 * MS, SECOND]);
        let others: u64 = plan.weights.kinds.iter().sum();
        for ((fault, _), weight) in KINDS.iter().zip(&mut plan.weights.kinds) {
            match fault {
                Fault::Wipe => *weight = 1 + others * rng.between(1, 3) / 2,
                Fault::Members(Change::AddLearner) => {}
                // No operator helps with members or alarms. Flipped bits are among the losses of `Fault::Wipe`.
                Fault::Members(_) | Fault::Disarm | Fault::CorruptDisk => *weight = 0,
                _ => {}
            }
        }
        plan
    }
}

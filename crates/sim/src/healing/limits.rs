//! The known limitations of self-healing, and how often runs may hit them.

use crate::coverage::FrequencyCap;
use crate::features::Feature;
use crate::world::World;

const WITHOUT_AUTO_FREE: &str = "run with losses of data, without auto-free";
const WITH_AUTO_FREE: &str = "run with losses of data, with auto-free";
const WITH_ETCD_MEMBER: &str = "run with losses of data, beside etcd";

const TIE: &str = "known limit: a tie of hashes needs an operator";
const UNDETECTABLE: &str = "known limit: no voter could contradict a wrong snapshot";
const TIE_WITH_AUTO_FREE: &str = "known limit: with auto-free, a tie of hashes needs an operator";
const UNDETECTABLE_WITH_AUTO_FREE: &str =
    "known limit: with auto-free, no voter could contradict a wrong snapshot";
pub(super) const ETCD_MEMBER_LIMITATION: &str =
    "known limit: beside etcd, a wrong hash needs an operator";
/// It happens if a member's database breaks before a failing disk has let it save its journal.
pub(super) const UNPROVEN_LIMITATION: &str =
    "known limit: data that the others cannot be proved to have needs an operator";

/// With auto-free, the simulated members compact several times between two hash checks. A corrupted
/// member then cannot compare its data with the last confirmed hash, so these runs have caps of
/// their own.
pub(crate) const FREQUENCY_CAPS: [FrequencyCap; 6] = [
    FrequencyCap { name: UNPROVEN_LIMITATION, eligible_runs_counter: None, per_thousand: 1 },
    FrequencyCap { name: TIE, eligible_runs_counter: Some(WITHOUT_AUTO_FREE), per_thousand: 8 },
    FrequencyCap {
        name: UNDETECTABLE,
        eligible_runs_counter: Some(WITHOUT_AUTO_FREE),
        per_thousand: 2,
    },
    FrequencyCap {
        name: TIE_WITH_AUTO_FREE,
        eligible_runs_counter: Some(WITH_AUTO_FREE),
        per_thousand: 50,
    },
    FrequencyCap {
        name: UNDETECTABLE_WITH_AUTO_FREE,
        eligible_runs_counter: Some(WITH_AUTO_FREE),
        per_thousand: 10,
    },
    FrequencyCap {
        name: ETCD_MEMBER_LIMITATION,
        eligible_runs_counter: Some(WITH_ETCD_MEMBER),
        per_thousand: 100,
    },
];

impl World {
    fn has_auto_free(&self) -> bool {
        self.plan.features.has(Feature::AutoFree)
    }

    /// Counts this run among those that could hit the known limitations.
    pub(super) fn count_run_with_losses(&mut self) {
        self.count_event(if self.has_auto_free() { WITH_AUTO_FREE } else { WITHOUT_AUTO_FREE });
        if self.has_etcd() {
            self.count_event(WITH_ETCD_MEMBER);
        }
    }

    pub(super) fn tie_limitation(&self) -> &'static str {
        if self.has_auto_free() { TIE_WITH_AUTO_FREE } else { TIE }
    }

    pub(super) fn snapshot_limitation(&self) -> &'static str {
        if self.has_auto_free() { UNDETECTABLE_WITH_AUTO_FREE } else { UNDETECTABLE }
    }
}

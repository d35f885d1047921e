//! Links that pass heartbeats, but lose or delay large messages.

use sim::bottlenecks::Scenario;
use sim::run::Options;

#[test]
fn a_leader_gives_way_only_if_that_helps() {
    let options = Options { has_idle_phase: false, ..crate::options_with("none") };
    for (seed, scenario) in (1..).zip(Scenario::ALL) {
        let report = scenario.run(seed, &options);
        assert!(report.violations.is_empty(), "{scenario:?}: {:?}", report.violations);
    }
}

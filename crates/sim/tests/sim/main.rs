//! Short runs of each kind of simulation.

mod audits;
mod bottlenecks;
mod catch_up;
mod crash;
mod fault_pairs;
mod features;
mod healing;
mod leader_changes;
mod operator_errors;
mod restores;
mod seeds;
mod space;
mod standby;
mod tears;

use sim::features::Features;
use sim::run::Options;

/// The options for short runs with exactly these features.
fn options_with(features: &str) -> Options {
    Options {
        features: Some(Features::parse(features).expect("a list of features")),
        ..Options::default()
    }
}

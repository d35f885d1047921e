//! Short runs with two sites: standbys, moves and takeovers, with an operator's mistakes.
//!
//! The members are the [`Process`](crate::process::Process)es of all other runs. A takeover makes a second cluster, which the
//! [`World`](crate::world::World) cannot judge, so they live in `Sites` instead. There time passes in whole ticks.

mod checks;
mod commands;
mod faults;
mod machine;
mod serving;
mod sites;
mod space;
mod stories;

use std::panic::{AssertUnwindSafe, catch_unwind};

use self::sites::Sites;
use crate::process::panic_text;
use crate::run::{Options, Report};

/// What must happen in a run over many seeds.
pub const EVENTS: [&str; 21] = [
    "completed move",
    "interrupted move",
    "move held up",
    "completed takeover",
    "resumed takeover",
    "abandoned takeover",
    "takeover during a move",
    "refused: a member answers",
    "refused: a standby is forgotten",
    "refused: another takeover",
    "second source",
    "crash during a takeover",
    "lost write that was named",
    "write in the old cluster afterwards",
    "stale read served",
    "stale read refused",
    "leader forgotten",
    "tenant refused",
    "refused: an alarm is raised",
    "takeover during an alarm",
    "compacted for room",
];

const FORGOTTEN_REMOVAL: &str = "known limit: the only voter forgets a removal";
/// How many of a thousand runs may meet each known limit.
pub(crate) const CEILINGS: [(&str, u64); 1] = [(FORGOTTEN_REMOVAL, 2)];

/// What is wrong, if anything.
type Verdict<T = ()> = Result<T, String>;

/// Runs a seed.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Report {
    let mut sites = Sites::new(seed, options);
    let played = catch_unwind(AssertUnwindSafe(|| sites.play()));
    let verdict = played.unwrap_or_else(|panic| Err(format!("panic: {}", panic_text(&*panic))));
    Report {
        seed,
        violations: verdict.err().into_iter().collect(),
        trace: sites.trace.hash(),
        steps: sites.trace.steps(),
        time: sites.now.as_nanos() as u64,
        answered: sites.writes.len() as u64,
        states: sites.observers.values().map(|observer| observer.states_compared).sum(),
        counts: sites.counts,
        faults_struck: sites.faults.struck,
        story: sites.trace.story(),
        ..Report::default()
    }
}

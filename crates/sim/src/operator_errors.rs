//! Runs in which an operator makes errors. Self-healing must not make any of them worse.
//!
//! ```text
//! seed -> Schedule -+-> run with self-healing, its actions checked -> Outcome -+-> compared
//!                   +-> control run without it ---------------------> Outcome -+
//! ```
//!
//! The errors break the assumptions of Raft, so members may diverge or panic in both runs, and the
//! checks of ordinary runs are off. `safety.rs` has the invariant for the data, and
//! `action_checks.rs` those for what self-healing does. These invariants have no exemptions.
//! `outcome.rs` compares the availability of the two runs.

mod action_checks;
mod operator;
mod outcome;
mod safety;
mod schedule;
mod supervisor;
pub(crate) mod volume;
mod writes;

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) use self::operator::member_at;
pub use self::operator::{Deployment, Operator};
use self::outcome::{Exemption, Outcome, Regression};
pub use self::schedule::{Schedule, ScheduledAction};
use crate::features::Feature;
use crate::plan::{MS, Plan, SECOND};
use crate::process::panic_text;
use crate::rng::Rng;
use crate::run::{self, Options, Report};
use crate::trace::Trace;
use crate::world::World;

/// How many reruns with different random timing try to reproduce a regression, both with
/// self-healing and without.
const RERUNS: u64 = 8;
const CONTROL_RERUNS: u64 = 200;

/// The events that must occur at least once across many runs.
pub(crate) const EVENTS: [&str; 33] = [
    "one volume late",
    "some volumes late",
    "all volumes late",
    "copied configuration",
    "copied directory",
    "one member restored",
    "some members restored",
    "all members restored",
    "restore while the others run",
    "restore beside empty members",
    "one machine rolled back",
    "some machines rolled back",
    "all machines rolled back",
    "forced new cluster",
    "flag left in the configuration",
    "removal done",
    "addition done",
    "corruption while a member is down",
    "corrupted value",
    "corrupted page",
    "power failure",
    "partition",
    "corrupted snapshot",
    "startup recovery interrupted",
    "member stopped to heal",
    "files quarantined",
    "replacement member started",
    "page repaired",
    "database copied",
    "message from a diverged history",
    "diverged history discarded",
    "better than the control run",
    CONTROL_VIOLATES_SAFETY,
];

/// Shows that the safety invariant can be violated, and that its check notices.
const CONTROL_VIOLATES_SAFETY: &str = "control run violates safety";

/// How many of a thousand runs may hit each known limitation or need each exemption.
pub(crate) fn frequency_caps() -> impl Iterator<Item = (&'static str, u64)> {
    let exemptions = Exemption::ALL.into_iter().map(|(_, name, cap)| (name, cap));
    exemptions.chain([(safety::UNDETECTABLE, 10)])
}

impl Plan {
    /// Draws a run whose only faults and requests are those of its schedule.
    #[must_use]
    pub fn with_operator_errors(rng: &mut Rng) -> Self {
        let mut plan = Self::scripted(rng);
        plan.members = *rng.pick(&[3, 3, 3, 3, 3, 5]);
        plan.weights.interval = 3600 * SECOND;
        // A leader and a follower whose Raft log was rolled back exchange appends and rejections as
        // fast as the network allows.
        plan.net.min_delay = 4 * MS;
        plan.net.max_delay = *rng.pick(&[6 * MS, 20 * MS]);
        plan.net.queue = 8;
        plan.settings.election_ticks = 5;
        plan.settings.pre_vote = true;
        plan.settings.segment_bytes = 16 << 10;
        plan.settings.batch_interval = std::time::Duration::from_millis(100);
        plan.settings.batch_limit = 10_000;
        plan.settings.compaction_batch_limit = 1000;
        plan.schedule = Some(Schedule::draw(rng, plan.members));
        plan
    }
}

/// A seed with its plan, which can be run repeatedly.
struct SeedRunner<'a> {
    seed: u64,
    plan: Plan,
    rng: Rng,
    options: &'a Options,
    /// The reports of the reruns that found a violation.
    failed_reruns: RefCell<Vec<Report>>,
}

/// Runs a seed with self-healing and without, and compares the two.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Report {
    let mut rng = Rng::new(seed);
    let mut plan = Plan::with_operator_errors(&mut rng).for_seed(seed);
    plan.set_features(options.features_of(seed).among(&[Feature::PinnedVersion]), &rng);
    let runner = SeedRunner { seed, plan, rng, options, failed_reruns: RefCell::default() };
    let (mut report, healing_outcome) = runner.run_once(true, 0);
    for scenario in runner.plan.schedule.iter().flat_map(|schedule| &schedule.scenarios) {
        report.counts.add(scenario);
    }
    if !report.violations.is_empty() {
        return report;
    }
    let (control_report, control) = runner.run_once(false, 0);
    report.append(control_report);
    if !control.regressions_from(&healing_outcome).is_empty() {
        report.counts.mark("better than the control run");
    }
    if !control.evidence.violations().is_empty() {
        report.counts.mark(CONTROL_VIOLATES_SAFETY);
    }
    for (regression, detail) in healing_outcome.regressions_from(&control) {
        let limitation = healing_outcome.known_limitation(regression, &control);
        let flakiness =
            || runner.check_flakiness(regression, &healing_outcome, &control, limitation.is_none());
        match healing_outcome.exemption(regression, &control).or_else(flakiness).or(limitation) {
            Some(exemption) => report.counts.mark(exemption.name()),
            None => report.violations.push(format!("{regression}, but not in the twin: {detail}")),
        }
    }
    for rerun in runner.failed_reruns.take() {
        report.log_lines.extend(rerun.log_lines);
        report.violations.extend(
            rerun.violations.iter().map(|violation| format!("with other luck: {violation}")),
        );
    }
    report
}

impl SeedRunner<'_> {
    /// Runs the schedule. `timing_seed` seeds everything that the schedule leaves open, such as
    /// delays and the winners of elections.
    fn run_once(&self, heals: bool, timing_seed: u64) -> (Report, Outcome) {
        let mut trace = Trace::new(self.options.keeps_log);
        trace.log(0, || {
            format!("--- self-healing: {heals}; luck {timing_seed}; {:?}", self.plan.settings)
        });
        let rng = Rng::new(self.rng.clone().draw() ^ timing_seed).fork();
        let mut plan = self.plan.clone();
        if heals {
            plan.features = plan.features.with(Feature::SelfHeal);
        }
        let mut world = World::new(plan, rng, trace);
        world.mask = self.options.mask.clone();
        // Startup recovery slows startup down, and a faster start of the control run must not count
        // against self-healing.
        world.operator.start_delay = timing_seed % 2 * 3 * SECOND;
        let outcome = catch_unwind(AssertUnwindSafe(|| world.follow_schedule()));
        let outcome = outcome.unwrap_or_else(|panic| {
            world.observer.violations.push(format!("panic: {}", panic_text(&*panic)));
            Outcome::default()
        });
        if heals {
            world.observer.violations.extend(outcome.evidence.violations());
        }
        world.trace.log(world.now, || format!("{outcome:?}"));
        (run::report(self.seed, world), outcome)
    }

    fn rerun(&self, heals: bool, timing_seed: u64) -> Outcome {
        let (report, outcome) = self.run_once(heals, timing_seed);
        if !report.violations.is_empty() {
            self.failed_reruns.borrow_mut().push(report);
        }
        outcome
    }

    /// Reruns the schedule to find out whether a regression is due to chance. The long search among
    /// control runs happens only if the run would otherwise fail.
    fn check_flakiness(
        &self,
        regression: Regression,
        healing_outcome: &Outcome,
        first_control: &Outcome,
        would_fail: bool,
    ) -> Option<Exemption> {
        let is_worse = |healing_outcome: &Outcome, control: &Outcome| {
            let has_regression = healing_outcome
                .regressions_from(control)
                .iter()
                .any(|(other, _)| *other == regression);
            has_regression && healing_outcome.exemption(regression, control).is_none()
        };
        let mut controls = Vec::new();
        let mut is_comparable = healing_outcome.has_same_members(first_control);
        for timing_seed in 1..=RERUNS {
            let control = self.rerun(false, timing_seed);
            if !is_worse(healing_outcome, &control) {
                return Some(Exemption::Flaky);
            }
            is_comparable |= healing_outcome.has_same_members(&control);
            if timing_seed == RERUNS / 2 && !is_comparable {
                return Some(Exemption::OtherMembers);
            }
            controls.push(control);
        }
        if !would_fail {
            return None;
        }
        let reruns = (1..=RERUNS).zip(&controls);
        let reproduced = reruns.filter(|(timing_seed, control)| {
            let healing_outcome = self.rerun(true, *timing_seed);
            healing_outcome.has_same_members(control) && is_worse(&healing_outcome, control)
        });
        if reproduced.count() < RERUNS as usize / 2 {
            return Some(Exemption::Rare);
        }
        let mut extra_controls =
            (RERUNS + 1..=CONTROL_RERUNS).map(|timing_seed| self.rerun(false, timing_seed));
        let is_flaky = extra_controls.any(|control| !is_worse(healing_outcome, &control));
        if is_flaky { Some(Exemption::Flaky) } else { None }
    }
}

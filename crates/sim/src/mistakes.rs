//! Runs in which an operator makes mistakes. Self-healing must not make any of them worse.
//!
//! ```text
//! seed -> Schedule -+-> run with self-healing: its deeds and its end are judged -> Outcome -+-> compared
//!                   +-> twin without it -----------------------------------------> Outcome -+
//! ```
//!
//! Mistakes break the assumptions of Raft, so members may diverge or panic in both runs, and the
//! checks of ordinary runs are off. `rule.rs` has the rule for the data, and `deeds.rs` those for
//! what self-healing does. These rules have no exemptions. `outcome.rs` compares the availability
//! of the two runs.

mod deeds;
mod operator;
mod outcome;
mod rule;
mod schedule;
mod supervisor;
pub(crate) mod volume;
mod writes;

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

pub(crate) use self::operator::member_at;
pub use self::operator::{Machine, Operator};
use self::outcome::{Excuse, Harm, Outcome};
pub use self::schedule::{Act, Schedule};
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
    "damage while a member is down",
    "damaged value",
    "damaged page",
    "power failure",
    "partition",
    "damaged snapshot",
    "admission interrupted",
    "member stopped to heal",
    "files moved aside",
    "successor started",
    "page mended",
    "database copied",
    "message of another history",
    "history given up",
    "better than the twin",
    CONTROL_BREAKS_RULE,
];

/// Shows that the rule can be broken, and that its check notices.
const CONTROL_BREAKS_RULE: &str = "the twin breaks the rule";

/// How many of a thousand runs may hit each known limitation or need each exemption.
pub(crate) fn ceilings() -> impl Iterator<Item = (&'static str, u64)> {
    let excuses = Excuse::ALL.into_iter().map(|(_, name, ceiling)| (name, ceiling));
    excuses.chain([(rule::UNCONTRADICTED, 10)])
}

impl Plan {
    /// Draws a run whose only faults and requests are those of its schedule.
    #[must_use]
    pub fn mistakes(rng: &mut Rng) -> Self {
        let mut plan = Self::quiet(rng);
        plan.members = *rng.pick(&[3, 3, 3, 3, 3, 5]);
        plan.clients = 0;
        plan.watchers = 0;
        plan.drift = 0;
        plan.weights.interval = 3600 * SECOND;
        // A leader and a follower whose Raft log was rolled back exchange appends and rejections as
        // fast as the network allows.
        plan.net.delay = (4 * MS, *rng.pick(&[6 * MS, 20 * MS]));
        plan.net.queue = 8;
        plan.settings.tick = std::time::Duration::from_millis(100);
        plan.settings.election_ticks = 5;
        plan.settings.pre_vote = true;
        plan.settings.segment_bytes = 16 << 10;
        plan.settings.batch_interval = std::time::Duration::from_millis(100);
        plan.settings.batch_limit = 10_000;
        plan.settings.compaction_batch_limit = 1000;
        plan.settings.quota = None;
        plan.settings.log_bytes = None;
        plan.schedule = Some(Schedule::draw(rng, plan.members));
        plan
    }
}

/// A seed with its plan, which can be run repeatedly.
struct Trial<'a> {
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
    let mut plan = Plan::mistakes(&mut rng).for_seed(seed);
    plan.set_features(options.features_of(seed).among(&[Feature::HeldVersion]), &rng);
    let trial = Trial { seed, plan, rng, options, failed_reruns: RefCell::default() };
    let (mut report, healed) = trial.play(true, 0);
    for scenario in trial.plan.schedule.iter().flat_map(|schedule| &schedule.scenarios) {
        *report.counts.entry(scenario).or_default() += 1;
    }
    if !report.violations.is_empty() {
        return report;
    }
    let (twin_report, twin) = trial.play(false, 0);
    report.append(twin_report);
    if !twin.harms_beyond(&healed).is_empty() {
        report.counts.insert("better than the twin", 1);
    }
    if !twin.evidence.violations().is_empty() {
        report.counts.insert(CONTROL_BREAKS_RULE, 1);
    }
    for (harm, detail) in healed.harms_beyond(&twin) {
        let limit = healed.known_limit(harm, &twin);
        let luck = || trial.attribute_to_chance(harm, &healed, &twin, limit.is_none());
        match healed.excuse(harm, &twin).or_else(luck).or(limit) {
            Some(excuse) => drop(report.counts.insert(excuse.name(), 1)),
            None => report.violations.push(format!("{harm}, but not in the twin: {detail}")),
        }
    }
    for rerun in trial.failed_reruns.take() {
        report.log_lines.extend(rerun.log_lines);
        report
            .violations
            .extend(rerun.violations.iter().map(|it| format!("with other luck: {it}")));
    }
    report
}

impl Trial<'_> {
    /// Runs the schedule. `luck` seeds everything that the schedule leaves open, such as delays and
    /// the winners of elections.
    fn play(&self, heals: bool, luck: u64) -> (Report, Outcome) {
        let mut trace = if self.options.keeps_log { Trace::with_log() } else { Trace::default() };
        trace
            .log(0, || format!("--- self-healing: {heals}; luck {luck}; {:?}", self.plan.settings));
        let rng = Rng::new(self.rng.clone().draw() ^ luck).fork();
        let mut plan = self.plan.clone();
        if heals {
            plan.features = plan.features.with(Feature::SelfHeal);
        }
        let mut world = World::new(plan, rng, trace);
        world.mask = self.options.mask.clone();
        // Startup recovery slows startup down, and a faster start of the control run must not count
        // against self-healing.
        world.operator.start_delay = luck % 2 * 3 * SECOND;
        let outcome = catch_unwind(AssertUnwindSafe(|| world.follow_schedule()));
        let outcome = outcome.unwrap_or_else(|panic| {
            world.observer.violations.push(format!("panic: {}", panic_text(&*panic)));
            Outcome::default()
        });
        if heals {
            world.observer.violations.extend(outcome.evidence.violations());
        }
        world.trace.log(world.now, || format!("{outcome:?}"));
        let mut report = run::report(self.seed, world, 0);
        report.counts.retain(|_, count| *count > 0);
        (report, outcome)
    }

    fn rerun(&self, heals: bool, luck: u64) -> Outcome {
        let (report, outcome) = self.play(heals, luck);
        if !report.violations.is_empty() {
            self.failed_reruns.borrow_mut().push(report);
        }
        outcome
    }

    /// Reruns the schedule to find out whether a regression is due to chance. The long search among
    /// control runs happens only if the run would otherwise fail.
    fn attribute_to_chance(
        &self,
        harm: Harm,
        healed: &Outcome,
        first: &Outcome,
        would_fail: bool,
    ) -> Option<Excuse> {
        let is_worse = |healed: &Outcome, twin: &Outcome| {
            let suffers = healed.harms_beyond(twin).iter().any(|(found, _)| *found == harm);
            suffers && healed.excuse(harm, twin).is_none()
        };
        let mut twins = Vec::new();
        let mut is_comparable = healed.has_same_members(first);
        for luck in 1..=RERUNS {
            let twin = self.rerun(false, luck);
            if !is_worse(healed, &twin) {
                return Some(Excuse::Luck);
            }
            is_comparable |= healed.has_same_members(&twin);
            if luck == RERUNS / 2 && !is_comparable {
                return Some(Excuse::OtherMembers);
            }
            twins.push(twin);
        }
        if !would_fail {
            return None;
        }
        let reruns = (1..=RERUNS).zip(&twins);
        let again = reruns.filter(|(luck, twin)| {
            let healed = self.rerun(true, *luck);
            healed.has_same_members(twin) && is_worse(&healed, twin)
        });
        if again.count() < RERUNS as usize / 2 {
            return Some(Excuse::Rare);
        }
        let mut further = (RERUNS + 1..=CONTROL_RERUNS).map(|luck| self.rerun(false, luck));
        further.any(|twin| !is_worse(healed, &twin)).then_some(Excuse::Luck)
    }
}

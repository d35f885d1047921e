//! Crash-consistency testing: simulates a power failure after each disk operation of a workload,
//! and checks that the member recovers from every resulting disk image.
//!
//! ```text
//! workload, seed -> Harness runs it on a recording disk -> Incarnation: crash points, acks
//!     crash point x Survivors -> image -> Reference::check_image -> the same for its recovery
//! ```

pub mod check;
mod forced;
pub mod harness;
pub mod image;
pub mod workload;

use std::collections::BTreeSet;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::str::FromStr;

use platform::{MemDisk, Moment};

use self::check::{ExpectedState, LeaderLog};
use self::harness::{Acked, Harness, Incarnation, TARGET};
use self::image::SurvivingWrites;
use self::workload::{Target, WORKLOADS, Workload, settings};
use crate::process::panic_text;
use crate::rng::Rng;

/// One image in this many gets a second power failure after the member has recovered.
const SECOND_FAILURE_EVERY: u64 = 4;
/// For one image in this many, the power also fails at each disk operation of the recovery.
const RECOVERY_EVERY: u64 = 150;

/// A workload and the seed that decides everything random in it.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The workload.
    pub workload: &'static Workload,
    /// The seed.
    pub seed: u64,
}

/// How thoroughly a case is examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sampling {
    /// Only one image in this many is checked.
    pub stride: u64,
    /// Pretends that members sent each acknowledgement this many disk operations too early, so that
    /// images must fail. This tests the checker.
    pub early_ack_ops: u64,
}

impl Default for Sampling {
    fn default() -> Self {
        Self { stride: 1, early_ack_ops: 0 }
    }
}

/// A simulated power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PowerFailure {
    /// The number of the member's incarnation in which the power fails.
    pub incarnation: usize,
    /// How many disk operations had been done in that incarnation.
    pub crash_point: usize,
    /// The index of the variant that decides which unsynced data survives.
    pub variant: usize,
}

/// Names an image: the case, and the power failures that led to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageId {
    /// The workload's name.
    pub workload: String,
    /// The seed.
    pub seed: u64,
    /// The power failures, in their order.
    pub failures: Vec<PowerFailure>,
}

/// The results of a case.
#[derive(Clone, Debug, Default)]
pub struct CrashStats {
    /// Images from which the member has recovered.
    pub passed: u64,
    /// Images from which it has not, with what is wrong.
    pub failed: Vec<(ImageId, String)>,
    /// Images of disks that failed during a recovery.
    pub recoveries: u64,
    /// Operations at which the power failed.
    pub crash_points: u64,
    /// Images that were skipped, since an equal one had been checked.
    pub duplicates: u64,
}

impl CrashStats {
    /// Adds the results of another case.
    pub fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.recoveries += other.recoveries;
        self.crash_points += other.crash_points;
        self.duplicates += other.duplicates;
    }
}

impl fmt::Display for ImageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.workload, self.seed)?;
        for PowerFailure { incarnation, crash_point, variant } in &self.failures {
            write!(f, ":{incarnation}.{crash_point}.{variant}")?;
        }
        Ok(())
    }
}

impl FromStr for ImageId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid_id = || format!("{text} is not an image id");
        let mut parts = text.split(':');
        let workload = parts.next().ok_or_else(invalid_id)?.to_owned();
        let seed = parts.next().and_then(|seed| seed.parse().ok()).ok_or_else(invalid_id)?;
        let failures = parts.map(|part| {
            let numbers: Result<Vec<usize>, _> = part.split('.').map(str::parse).collect();
            match &numbers.as_deref() {
                &Ok(&[incarnation, crash_point, variant]) => {
                    Ok(PowerFailure { incarnation, crash_point, variant })
                }
                _ => Err(invalid_id()),
            }
        });
        Ok(Self { workload, seed, failures: failures.collect::<Result<_, _>>()? })
    }
}

/// An infinite sequence of cases: all workloads with the first seed, then all with the next, and so
/// on.
pub fn cases(first_seed: u64) -> impl Iterator<Item = Case> {
    (first_seed..).flat_map(|seed| WORKLOADS.iter().map(move |workload| Case { workload, seed }))
}

/// A workload that was run, with what is needed to check its images.
#[derive(Debug)]
struct Recording {
    expected_state: ExpectedState,
    incarnations: Vec<Incarnation>,
}

impl Case {
    fn record_run(&self) -> Recording {
        let mut rng = Rng::new(self.seed);
        let settings = settings(self.workload, &mut rng);
        let mut harness = Harness::new(self.workload, settings.clone(), rng);
        if let Err(exit) = harness.record_run(self.workload) {
            panic!("{} with seed {} ends: {exit:?}", self.workload.name, self.seed);
        }
        let violations = &harness.observer.violations;
        assert!(
            violations.is_empty(),
            "{} with seed {}: {violations:?}",
            self.workload.name,
            self.seed
        );
        let target = self.workload.target;
        let log = match target {
            Target::SingleMember | Target::Survivor => None,
            Target::Follower | Target::Learner => {
                Some(LeaderLog::of(&harness.members[1]).unwrap_or_else(|reason| panic!("{reason}")))
            }
        };
        let identity = harness.members[TARGET].identity.clone();
        let observer = std::mem::take(&mut harness.observer);
        let expected_state =
            ExpectedState { identity, target, settings, observer, recoveries: 0, log };
        Recording { expected_state, incarnations: harness.incarnations }
    }

    fn id(&self, failures: Vec<PowerFailure>) -> ImageId {
        ImageId { workload: self.workload.name.to_owned(), seed: self.seed, failures }
    }

    /// Simulates a power failure at every operation of the case, with every variant.
    #[must_use]
    pub fn run(&self, sampling: Sampling) -> CrashStats {
        let mut run = CaseRun { case: *self, stats: CrashStats::default(), sampling, images: 0 };
        let recording = match catch_unwind(AssertUnwindSafe(|| self.record_run())) {
            Ok(recording) => recording,
            Err(panic) => {
                run.stats.failed.push((self.id(Vec::new()), panic_text(&*panic)));
                return run.stats;
            }
        };
        for (image_seed, incarnation) in recording.incarnations.iter().enumerate() {
            run.incarnation(&recording.expected_state, incarnation, &[], image_seed);
        }
        run.stats
    }
}

/// A case that is being examined.
struct CaseRun {
    case: Case,
    stats: CrashStats,
    sampling: Sampling,
    images: u64,
}

impl CaseRun {
    fn incarnation(
        &mut self,
        expected_state: &ExpectedState,
        incarnation: &Incarnation,
        earlier_failures: &[PowerFailure],
        incarnation_index: usize,
    ) {
        let mut seen = BTreeSet::new();
        for (position, crash_point) in incarnation.crash_points.iter().enumerate() {
            let acked =
                incarnation.acked_at(crash_point.operations() + self.sampling.early_ack_ops);
            self.stats.crash_points += 1;
            for (variant, survivors) in variants(crash_point).into_iter().enumerate() {
                self.images += 1;
                if !self.images.is_multiple_of(self.sampling.stride) {
                    continue;
                }
                let disk = survivors.image(crash_point);
                if !seen.insert((
                    disk.fingerprint(),
                    acked.applied,
                    acked.last_acked_index,
                    acked.term,
                )) {
                    self.stats.duplicates += 1;
                    continue;
                }
                let mut failures = earlier_failures.to_vec();
                failures.push(PowerFailure {
                    incarnation: incarnation_index,
                    crash_point: position,
                    variant,
                });
                self.image(expected_state, &disk, &acked, failures);
            }
        }
    }

    fn image(
        &mut self,
        expected_state: &ExpectedState,
        disk: &MemDisk,
        acked: &Acked,
        failures: Vec<PowerFailure>,
    ) {
        let image_seed = seed_of(&failures);
        let is_first = failures.len() == 1;
        let records_recovery = is_first && image_seed.is_multiple_of(RECOVERY_EVERY);
        self.stats.recoveries += u64::from(!is_first);
        match check_image(expected_state, disk, acked, image_seed, records_recovery) {
            Err(reason) => self.stats.failed.push((self.case.id(failures), reason)),
            Ok(harness) => {
                self.stats.passed += 1;
                if records_recovery {
                    let (expected_state, incarnation) =
                        record_recovery(expected_state, harness, acked);
                    self.incarnation(&expected_state, &incarnation, &failures, 0);
                }
            }
        }
    }
}

/// A pseudo-random number derived from the last power failure, which decides what else is drawn.
fn seed_of(failures: &[PowerFailure]) -> u64 {
    let PowerFailure { incarnation, crash_point, variant } =
        failures.last().copied().unwrap_or_default();
    Rng::new((incarnation as u64) << 48 | (crash_point as u64) << 16 | variant as u64).draw() >> 24
}

/// Checks an image; a panic counts as a failure.
fn check_image(
    expected_state: &ExpectedState,
    disk: &MemDisk,
    acked: &Acked,
    image_seed: u64,
    records_disk_ops: bool,
) -> Result<Harness, String> {
    let result = catch_unwind(AssertUnwindSafe(|| {
        if expected_state.target == Target::Survivor {
            return forced::check_image(expected_state, disk, acked, image_seed, records_disk_ops);
        }
        let harness = expected_state.check_image(disk, acked, image_seed, records_disk_ops)?;
        if !records_disk_ops && image_seed.is_multiple_of(SECOND_FAILURE_EVERY) {
            crash_again(expected_state, harness, acked, image_seed)
                .map_err(|reason| format!("the second time: {reason}"))
        } else {
            Ok(harness)
        }
    }));
    result.unwrap_or_else(|panic| Err(format!("it panics: {}", panic_text(&*panic))))
}

/// Lets the power fail once more, keeping only what was fsynced, and checks the result.
fn crash_again(
    expected_state: &ExpectedState,
    harness: Harness,
    acked: &Acked,
    image_seed: u64,
) -> Result<Harness, String> {
    let disk = harness.members[TARGET].disk.crashed();
    let (expected_state, acked) = resumed(expected_state, harness, acked);
    expected_state.check_image(&disk, &acked, image_seed, false)
}

/// Records a recovery as an `Incarnation`, so that power failures can be injected into it as well.
fn record_recovery(
    expected_state: &ExpectedState,
    harness: Harness,
    acked: &Acked,
) -> (ExpectedState, Incarnation) {
    let crash_points = harness.members[TARGET].disk.recorded();
    let first = Acked { operations: 0, ..*acked };
    let acks = std::iter::once(first).chain(harness.acks.iter().copied()).collect();
    let (expected_state, _) = resumed(expected_state, harness, acked);
    (expected_state, Incarnation { crash_points, acks })
}

/// The reference for a member that has recovered, and all that it has acknowledged by then.
fn resumed(
    expected_state: &ExpectedState,
    mut harness: Harness,
    acked: &Acked,
) -> (ExpectedState, Acked) {
    let acked = harness.acks.iter().copied().fold(*acked, Acked::merge);
    let ExpectedState { identity, target, settings, log, .. } = expected_state;
    let expected_state = ExpectedState {
        identity: identity.clone(),
        target: *target,
        settings: settings.clone(),
        observer: std::mem::take(&mut harness.observer),
        recoveries: expected_state.recoveries + 1,
        log: log.clone(),
    };
    (expected_state, acked)
}

/// The ways in which unsynced data may survive a power failure at this crash point.
fn variants(crash_point: &Moment) -> Vec<SurvivingWrites> {
    SurvivingWrites::variants(&crash_point.unsynced(), crash_point.operations())
}

impl Incarnation {
    /// What the member had acknowledged by the time its disk had done `until` operations.
    fn acked_at(&self, until: u64) -> Acked {
        let sent = self.acks.iter().filter(|acked| acked.operations <= until);
        sent.copied().reduce(Acked::merge).unwrap_or_default()
    }
}

/// Checks one image by its name, and describes it.
///
/// # Errors
/// If there is no such image.
pub fn replay(id: &ImageId) -> Result<(String, Result<(), String>), String> {
    let workload = WORKLOADS.iter().find(|workload| workload.name == id.workload);
    let workload = workload.ok_or(format!("no history {}", id.workload))?;
    let case = Case { workload, seed: id.seed };
    let Recording { mut expected_state, mut incarnations } = case.record_run();
    let mut description = format!("{id}: {:#?}", expected_state.settings);
    let mut outcome = Ok(());
    for (depth, &PowerFailure { incarnation, crash_point, variant }) in
        id.failures.iter().enumerate()
    {
        let missing = || format!("{id} has no failure {incarnation}.{crash_point}.{variant}");
        let incarnation = incarnations.get(incarnation).ok_or_else(missing)?;
        let crash_point = incarnation.crash_points.get(crash_point).ok_or_else(missing)?;
        let survivors = *variants(crash_point).get(variant).ok_or_else(missing)?;
        let acked = incarnation.acked_at(crash_point.operations());
        let operation = crash_point.operations();
        description
            .push_str(&format!("\nafter operation {operation}, kept {survivors:?}, {acked:?}\n"));
        for op in crash_point.unsynced() {
            description.push_str(&format!("  not synced: {op:?}\n"));
        }
        let records_disk_ops = depth + 1 < id.failures.len();
        let disk = survivors.image(crash_point);
        description.push_str(&disk.describe());
        let image_seed = seed_of(&id.failures[..=depth]);
        match check_image(&expected_state, &disk, &acked, image_seed, records_disk_ops) {
            Err(reason) => outcome = Err(reason),
            Ok(harness) if records_disk_ops => {
                let (next, incarnation) = record_recovery(&expected_state, harness, &acked);
                expected_state = next;
                incarnations = vec![incarnation];
            }
            Ok(_) => {}
        }
    }
    Ok((description, outcome))
}

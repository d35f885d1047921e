//! Crash-consistency testing: simulates a power failure after each disk operation of a workload,
//! and checks that the member recovers from every resulting disk image.
//!
//! ```text
//! history, seed -> Scene plays it on a recorded disk -> Life: moments, promises
//!     moment x Kept -> image -> Reference::judge: start, compare, go on -> the same again for its recovery
//! ```

pub mod check;
pub mod history;
pub mod image;
pub mod scene;

use std::collections::BTreeSet;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::str::FromStr;

use platform::{MemDisk, Moment};

use self::check::{LeaderLog, Reference};
use self::history::{CrashHistory, HISTORIES, Target, settings};
use self::image::Kept;
use self::scene::{Incarnation, Promise, Scene, TARGET};
use crate::rng::Rng;

/// One image in this many gets a second power failure after the member has recovered.
const SECOND_FAILURE_EVERY: u64 = 4;
/// For one image in this many, the power also fails at each disk operation of the recovery.
const RECOVERY_EVERY: u64 = 150;

/// A history and the seed that decides everything random in it.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    /// The history.
    pub history: &'static CrashHistory,
    /// The seed.
    pub seed: u64,
}

/// How thoroughly a case is examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Look {
    /// Only one image in this many is checked.
    pub stride: u64,
    /// Pretends that members sent each acknowledgement this many disk operations too early, so that
    /// images must fail. This tests the checker.
    pub foresight: u64,
}

impl Default for Look {
    fn default() -> Self {
        Self { stride: 1, foresight: 0 }
    }
}

/// A simulated power failure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PowerFailure {
    /// The number of the member's incarnation in which the power fails.
    pub incarnation: usize,
    /// How many disk operations had been done in that incarnation.
    pub moment: usize,
    /// The index of the variant that decides which unsynced data survives.
    pub way: usize,
}

/// Names an image: the case, and the power failures that led to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageId {
    /// The history's name.
    pub history: String,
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
    pub moments: u64,
    /// Images that were skipped, since an equal one had been checked.
    pub repeated: u64,
}

impl CrashStats {
    /// Adds the results of another case.
    pub fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed.extend(other.failed);
        self.recoveries += other.recoveries;
        self.moments += other.moments;
        self.repeated += other.repeated;
    }
}

impl fmt::Display for ImageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.history, self.seed)?;
        for PowerFailure { incarnation, moment, way } in &self.failures {
            write!(f, ":{incarnation}.{moment}.{way}")?;
        }
        Ok(())
    }
}

impl FromStr for ImageId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bad = || format!("{text} is not an image id");
        let mut parts = text.split(':');
        let history = parts.next().ok_or_else(bad)?.to_owned();
        let seed = parts.next().and_then(|seed| seed.parse().ok()).ok_or_else(bad)?;
        let failures = parts.map(|part| {
            let numbers: Result<Vec<usize>, _> = part.split('.').map(str::parse).collect();
            match &numbers.as_deref() {
                &Ok(&[incarnation, moment, way]) => Ok(PowerFailure { incarnation, moment, way }),
                _ => Err(bad()),
            }
        });
        Ok(Self { history, seed, failures: failures.collect::<Result<_, _>>()? })
    }
}

/// An infinite sequence of cases: all histories with the first seed, then all with the next, and so
/// on.
pub fn cases(first_seed: u64) -> impl Iterator<Item = Case> {
    (first_seed..).flat_map(|seed| HISTORIES.iter().map(move |history| Case { history, seed }))
}

/// A history that was run, with what is needed to check its images.
#[derive(Debug)]
struct Played {
    reference: Reference,
    incarnations: Vec<Incarnation>,
}

impl Case {
    fn play(&self) -> Played {
        let mut rng = Rng::new(self.seed);
        let settings = settings(self.history, &mut rng);
        let mut scene = Scene::new(self.history, settings.clone(), rng);
        if let Err(exit) = scene.play(self.history) {
            panic!("{} with seed {} ends: {exit:?}", self.history.name, self.seed);
        }
        let violations = &scene.observer.violations;
        assert!(
            violations.is_empty(),
            "{} with seed {}: {violations:?}",
            self.history.name,
            self.seed
        );
        let target = self.history.target;
        let log = (target != Target::Alone).then(|| LeaderLog::of(&scene.seats[1]));
        let log = log.map(|log| log.unwrap_or_else(|why| panic!("{why}")));
        let identity = scene.seats[TARGET].identity.clone();
        let observer = std::mem::take(&mut scene.observer);
        let reference = Reference { identity, target, settings, observer, recoveries: 0, log };
        Played { reference, incarnations: scene.incarnations }
    }

    fn id(&self, failures: Vec<PowerFailure>) -> ImageId {
        ImageId { history: self.history.name.to_owned(), seed: self.seed, failures }
    }

    /// Simulates a power failure at every operation of the case, in every way.
    #[must_use]
    pub fn run(&self, look: Look) -> CrashStats {
        let mut run = Run { case: *self, stats: CrashStats::default(), look, images: 0 };
        let played = match catch_unwind(AssertUnwindSafe(|| self.play())) {
            Ok(played) => played,
            Err(panic) => {
                run.stats.failed.push((self.id(Vec::new()), panic_message(&*panic)));
                return run.stats;
            }
        };
        for (number, incarnation) in played.incarnations.iter().enumerate() {
            run.incarnation(&played.reference, incarnation, &[], number);
        }
        run.stats
    }
}

/// A case that is being examined.
struct Run {
    case: Case,
    stats: CrashStats,
    look: Look,
    images: u64,
}

impl Run {
    fn incarnation(
        &mut self,
        reference: &Reference,
        incarnation: &Incarnation,
        before: &[PowerFailure],
        number: usize,
    ) {
        let mut seen = BTreeSet::new();
        for (position, moment) in incarnation.moments.iter().enumerate() {
            let promise = incarnation.promise_at(moment.operations() + self.look.foresight);
            self.stats.moments += 1;
            for (way, kept) in ways(moment).into_iter().enumerate() {
                self.images += 1;
                if !self.images.is_multiple_of(self.look.stride) {
                    continue;
                }
                let disk = kept.image(moment);
                if !seen.insert((disk.fingerprint(), promise.applied, promise.logged, promise.term))
                {
                    self.stats.repeated += 1;
                    continue;
                }
                let mut failures = before.to_vec();
                failures.push(PowerFailure { incarnation: number, moment: position, way });
                self.image(reference, &disk, &promise, failures);
            }
        }
    }

    fn image(
        &mut self,
        reference: &Reference,
        disk: &MemDisk,
        promise: &Promise,
        failures: Vec<PowerFailure>,
    ) {
        let number = number_of(&failures);
        let is_first = failures.len() == 1;
        let recorded = is_first && number.is_multiple_of(RECOVERY_EVERY);
        self.stats.recoveries += u64::from(!is_first);
        match check_image(reference, disk, promise, number, recorded) {
            Err(why) => self.stats.failed.push((self.case.id(failures), why)),
            Ok(scene) => {
                self.stats.passed += 1;
                if recorded {
                    let (reference, incarnation) = recovery(reference, scene, promise);
                    self.incarnation(&reference, &incarnation, &failures, 0);
                }
            }
        }
    }
}

/// A pseudo-random number derived from the last power failure, which decides what else is drawn.
fn number_of(failures: &[PowerFailure]) -> u64 {
    let PowerFailure { incarnation, moment, way } = failures.last().copied().unwrap_or_default();
    Rng::new((incarnation as u64) << 48 | (moment as u64) << 16 | way as u64).draw() >> 24
}

/// Checks an image; a panic counts as a failure.
fn check_image(
    reference: &Reference,
    disk: &MemDisk,
    promise: &Promise,
    number: u64,
    record: bool,
) -> Result<Scene, String> {
    let judged = catch_unwind(AssertUnwindSafe(|| {
        let scene = reference.check_image(disk, promise, number, record)?;
        if !record && number.is_multiple_of(SECOND_FAILURE_EVERY) {
            again(reference, scene, promise, number)
                .map_err(|why| format!("the second time: {why}"))
        } else {
            Ok(scene)
        }
    }));
    judged.unwrap_or_else(|panic| Err(format!("it panics: {}", panic_message(&*panic))))
}

/// Lets the power fail once more, keeping only what was fsynced, and checks the result.
fn again(
    reference: &Reference,
    scene: Scene,
    promise: &Promise,
    number: u64,
) -> Result<Scene, String> {
    let disk = scene.seats[TARGET].disk.crashed();
    let (reference, promise) = resumed(reference, scene, promise);
    reference.check_image(&disk, &promise, number, false)
}

/// Records a recovery as an `Incarnation`, so that power failures can be injected into it as well.
fn recovery(reference: &Reference, scene: Scene, promise: &Promise) -> (Reference, Incarnation) {
    let moments = scene.seats[TARGET].disk.recorded();
    let first = Promise { operations: 0, ..*promise };
    let promises = std::iter::once(first).chain(scene.promises.iter().copied()).collect();
    let (reference, _) = resumed(reference, scene, promise);
    (reference, Incarnation { moments, promises })
}

/// The reference for a member that has recovered, and all that it has acknowledged by then.
fn resumed(reference: &Reference, mut scene: Scene, promise: &Promise) -> (Reference, Promise) {
    let promise = scene.promises.iter().copied().fold(*promise, Promise::and);
    let Reference { identity, target, settings, log, .. } = reference;
    let reference = Reference {
        identity: identity.clone(),
        target: *target,
        settings: settings.clone(),
        observer: std::mem::take(&mut scene.observer),
        recoveries: reference.recoveries + 1,
        log: log.clone(),
    };
    (reference, promise)
}

/// The ways in which unsynced data may survive a power failure at this moment.
fn ways(moment: &Moment) -> Vec<Kept> {
    Kept::ways(&moment.unsynced(), moment.operations())
}

impl Incarnation {
    /// What the member had acknowledged by the time its disk had done `until` operations.
    fn promise_at(&self, until: u64) -> Promise {
        let made = self.promises.iter().filter(|promise| promise.operations <= until);
        made.copied().reduce(Promise::and).unwrap_or_default()
    }
}

/// Checks one image by its name, and describes it.
///
/// # Errors
/// If there is no such image.
pub fn repeat(id: &ImageId) -> Result<(String, Result<(), String>), String> {
    let history = HISTORIES.iter().find(|history| history.name == id.history);
    let history = history.ok_or(format!("no history {}", id.history))?;
    let case = Case { history, seed: id.seed };
    let Played { mut reference, mut incarnations } = case.play();
    let mut panic_message = format!("{id}: {:#?}", reference.settings);
    let mut outcome = Ok(());
    for (depth, &PowerFailure { incarnation, moment, way }) in id.failures.iter().enumerate() {
        let missing = || format!("{id} has no failure {incarnation}.{moment}.{way}");
        let incarnation = incarnations.get(incarnation).ok_or_else(missing)?;
        let moment = incarnation.moments.get(moment).ok_or_else(missing)?;
        let kept = *ways(moment).get(way).ok_or_else(missing)?;
        let promise = incarnation.promise_at(moment.operations());
        let operation = moment.operations();
        panic_message
            .push_str(&format!("\nafter operation {operation}, kept {kept:?}, {promise:?}\n"));
        for one in moment.unsynced() {
            panic_message.push_str(&format!("  not synced: {one:?}\n"));
        }
        let record = depth + 1 < id.failures.len();
        let disk = kept.image(moment);
        panic_message.push_str(&disk.describe());
        let number = number_of(&id.failures[..=depth]);
        match check_image(&reference, &disk, &promise, number, record) {
            Err(why) => outcome = Err(why),
            Ok(scene) if record => {
                let (next, incarnation) = recovery(&reference, scene, &promise);
                reference = next;
                incarnations = vec![incarnation];
            }
            Ok(_) => {}
        }
    }
    Ok((panic_message, outcome))
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic").to_owned()
}

//! Part `turns`: Go's bbolt and our `bolt` take turns in writing to one file.
//!
//! bbolt reads many trees on which it cannot go on writing, so only its own writes show that a file
//! suits it. [`model`] draws the changes from a seed, and knows the rows that they leave. [`bbolt`]
//! and [`ours`] make the changes. After each commit the file must be intact and well formed. At
//! each hand-over both sides must read the model's rows, and bbolt's check must pass.

mod bbolt;
mod model;
mod ours;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use fastrand::Rng;
use harness::Outcome;

use super::Setup;
use bbolt::Bbolt;
use model::Model;

/// The releases of etcd that have bbolt 1.3, 1.4 and 1.5.
const RELEASES: [&str; 3] = ["3.5.37", "3.6.18", "3.7.5"];
/// The number of commits, unless the command line has another.
const COMMITS: u64 = 1000;
/// Each file has its own seed, sizes and options, and gets this many commits.
const COMMITS_PER_FILE: u64 = 100;
/// A tree of this many levels has branches that have branches both above and below them.
const DEEP: u64 = 4;

type Result<T = (), E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

/// What the commits of one side have reached.
#[derive(Debug, Default)]
struct Reach {
    commits: u64,
    /// The commits that have left a tree of at least [`DEEP`] levels.
    deep: u64,
    depth_max: u64,
    /// The commits to a file that already had page checksums.
    sealed: u64,
}

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, work, .. } = *setup;
    let start = |release| Bbolt::start(&tools.with_release("turns", release)?, release, work);
    let mut table = Table {
        path: &work.join("db"),
        bbolts: RELEASES.into_iter().map(start).collect::<Result<_, String>>()?,
        by_ours: Reach::default(),
        by_bbolt: Reach::default(),
        turns: 0,
        listed: 0,
    };
    let commits = setup.commits.unwrap_or(COMMITS);
    let mut seed = setup.random.seed;
    while table.commits() < commits {
        let before = table.commits();
        let count = COMMITS_PER_FILE.min(commits - before);
        let played = catch_unwind(AssertUnwindSafe(|| table.play(seed, before + count)));
        if let Err(why) = played.unwrap_or_else(|_| Err("a panic on our side".into())) {
            return Err(format!(
                "seed {seed}, after {} commits to {}: {why}\n    \
                 To repeat it: cargo xtask conformance {part} --seed {seed} --commits {count}",
                table.commits() - before,
                table.path.display(),
            ));
        }
        seed = Rng::with_seed(seed).u64(..);
    }
    outcome.case("bbolt and ours take turns", Ok(()));
    let Table { by_ours, by_bbolt, turns, listed, .. } = table;
    println!(
        "{part}: {commits} commits in {turns} turns, {listed} of ours after a written free list"
    );
    for (side, reach) in [("ours", by_ours), ("bbolt", by_bbolt)] {
        let Reach { commits: own, deep, depth_max, sealed } = reach;
        println!(
            "{part}: {side}: {own} commits, {sealed} to a sealed file, \
             {deep} with {DEEP} or more levels (at most {depth_max})"
        );
        // A shorter run, such as the repetition of one file, need not reach everything.
        if commits >= COMMITS {
            let is_reached = deep > 0 && (1..own).contains(&sealed) && listed > 0;
            let result = if is_reached { Ok(()) } else { Err("see the counts above".to_owned()) };
            outcome.case(&format!("{side} writes to deep trees and to each kind of file"), result);
        }
    }
    Ok(())
}

/// The file, and the sides that take turns on it.
struct Table<'a> {
    path: &'a Path,
    bbolts: Vec<Bbolt>,
    by_ours: Reach,
    by_bbolt: Reach,
    turns: u64,
    /// Our turns on a file in which bbolt has left a freelist.
    listed: u64,
}

impl Table<'_> {
    fn commits(&self) -> u64 {
        self.by_ours.commits + self.by_bbolt.commits
    }

    /// Lets either side make a new file, and both write to it until the run has `end` commits.
    fn play(&mut self, seed: u64, end: u64) -> Result {
        let _ = fs::remove_file(self.path);
        let mut random = Rng::with_seed(seed);
        let mut model = Model::new(random.fork());
        // A member adds page checksums whenever it takes over the file, and the offline tools do
        // not.
        let sealing_chance = [0.0, 0.5, 1.0][random.usize(..3)];
        let mut is_ours = random.bool();
        while self.commits() < end {
            let commits = random.u64(1..=6).min(end - self.commits());
            if is_ours {
                let seals = random.f64() < sealing_chance;
                self.our_turn(&mut model, commits, seals).map_err(|why| format!("ours: {why}"))?;
            } else {
                self.bbolts_turn(&mut model, commits, &mut random)?;
            }
            self.turns += 1;
            // Sometimes the same side opens the file again.
            is_ours ^= random.u8(..5) > 0;
        }
        // bbolt also reads what the last turn has left.
        self.bbolts_turn(&mut model, 0, &mut random)
    }

    fn our_turn(&mut self, model: &mut Model, commits: u64, seals: bool) -> Result {
        self.listed += u64::from(ours::has_free_list(self.path));
        let mut db = ours::open(self.path, model.page_bytes)?;
        let mut before = ours::inspect(self.path)?;
        if seals {
            db.seal(|_| {})?;
            before.is_sealed = ours::inspect(self.path)?.is_sealed;
        }
        for _ in 0..commits {
            ours::commit(&mut db, &model.draw_commit())?;
            before = self.by_ours.count(before, ours::inspect(self.path)?);
        }
        Ok(())
    }

    fn bbolts_turn(&mut self, model: &mut Model, commits: u64, random: &mut Rng) -> Result {
        let bbolt = &mut self.bbolts[random.usize(..RELEASES.len())];
        let release = bbolt.release;
        let mut turn = || -> Result {
            bbolt.open(self.path, model.page_bytes, random.u8(..4) > 0)?;
            let mut before = ours::inspect(self.path)?;
            compare(self.path, bbolt, model).map_err(|why| format!("before its turn: {why}"))?;
            for _ in 0..commits {
                bbolt.commit(&model.draw_commit())?;
                before = self.by_bbolt.count(before, ours::inspect(self.path)?);
            }
            compare(self.path, bbolt, model)?;
            bbolt.close()
        };
        Ok(turn().map_err(|why| format!("the bbolt of etcd {release}: {why}"))?)
    }
}

impl Reach {
    /// Counts a commit, and returns the state after it.
    fn count(&mut self, before: ours::State, after: ours::State) -> ours::State {
        self.commits += 1;
        self.deep += u64::from(after.depth >= DEEP);
        self.depth_max = self.depth_max.max(after.depth);
        self.sealed += u64::from(before.is_sealed);
        after
    }
}

/// Checks that both sides read the rows of the model.
fn compare(path: &Path, bbolt: &mut Bbolt, model: &Model) -> Result {
    let want = model.list();
    for (side, got) in [("ours", ours::list(path)?), ("bbolt", bbolt.list()?)] {
        if got != want {
            let same = got.lines().zip(want.lines()).take_while(|(got, want)| got == want).count();
            let got = got.lines().nth(same);
            let want = want.lines().nth(same);
            return Err(format!("{side} reads {got:?} where the model has {want:?}").into());
        }
    }
    Ok(())
}

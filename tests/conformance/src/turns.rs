//! Part `turns`: Go's bbolt and our `bolt` take turns in writing to one file.
//!
//! bbolt reads many trees on which it cannot go on writing, so only its own writes show that a file
//! suits it. [`model`] draws the changes from a seed, and knows the rows that they leave. [`bbolt`]
//! and [`quorate`] make the changes. After each commit the file must be intact and well formed. At
//! each hand-over both sides must read the model's rows, and bbolt's check must pass.

mod bbolt;
mod model;
mod quorate;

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
struct Coverage {
    commits: u64,
    /// The commits that have left a tree of at least [`DEEP`] levels.
    deep: u64,
    depth_max: u64,
    /// The commits to a file that already had page checksums.
    checksummed: u64,
}

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, work, .. } = *setup;
    let start = |release| Bbolt::start(&tools.with_release("turns", release)?, release, work);
    let mut fixture = Fixture {
        path: &work.join("db"),
        bbolts: RELEASES.into_iter().map(start).collect::<Result<_, String>>()?,
        by_quorate: Coverage::default(),
        by_bbolt: Coverage::default(),
        turns: 0,
        turns_with_freelist: 0,
    };
    let commits = setup.commits.unwrap_or(COMMITS);
    let mut seed = setup.random.seed;
    while fixture.commits() < commits {
        let before = fixture.commits();
        let count = COMMITS_PER_FILE.min(commits - before);
        let unwind_result =
            catch_unwind(AssertUnwindSafe(|| fixture.run_file(seed, before + count)));
        if let Err(reason) = unwind_result.unwrap_or_else(|_| Err("a panic on our side".into())) {
            return Err(format!(
                "seed {seed}, after {} commits to {}: {reason}\n    \
                 To repeat it: cargo xtask conformance {part} --seed {seed} --commits {count}",
                fixture.commits() - before,
                fixture.path.display(),
            ));
        }
        seed = Rng::with_seed(seed).u64(..);
    }
    outcome.case("bbolt and ours take turns", Ok(()));
    let Fixture { by_quorate, by_bbolt, turns, turns_with_freelist, .. } = fixture;
    println!(
        "{part}: {commits} commits in {turns} turns, {turns_with_freelist} of ours after a written free list"
    );
    for (side, coverage) in [("ours", by_quorate), ("bbolt", by_bbolt)] {
        let Coverage { commits: side_commits, deep, depth_max, checksummed } = coverage;
        println!(
            "{part}: {side}: {side_commits} commits, {checksummed} to a sealed file, \
             {deep} with {DEEP} or more levels (at most {depth_max})"
        );
        // A shorter run, such as the repetition of one file, need not reach everything.
        if commits >= COMMITS {
            let is_covered =
                deep > 0 && (1..side_commits).contains(&checksummed) && turns_with_freelist > 0;
            let result = if is_covered { Ok(()) } else { Err("see the counts above".to_owned()) };
            outcome.case(&format!("{side} writes to deep trees and to each kind of file"), result);
        }
    }
    Ok(())
}

/// The file, and the sides that take turns on it.
struct Fixture<'a> {
    path: &'a Path,
    bbolts: Vec<Bbolt>,
    by_quorate: Coverage,
    by_bbolt: Coverage,
    turns: u64,
    /// Our turns on a file in which bbolt has left a freelist.
    turns_with_freelist: u64,
}

impl Fixture<'_> {
    fn commits(&self) -> u64 {
        self.by_quorate.commits + self.by_bbolt.commits
    }

    /// Lets either side make a new file, and both write to it until the run has `end` commits.
    fn run_file(&mut self, seed: u64, end: u64) -> Result {
        let _ = fs::remove_file(self.path);
        let mut random = Rng::with_seed(seed);
        let mut model = Model::new(random.fork());
        // A member adds page checksums whenever it takes over the file, and the offline tools do
        // not.
        let checksum_probability = [0.0, 0.5, 1.0][random.usize(..3)];
        let mut is_quorate = random.bool();
        while self.commits() < end {
            let commits = random.u64(1..=6).min(end - self.commits());
            if is_quorate {
                let adds_checksums = random.f64() < checksum_probability;
                self.quorate_turn(&mut model, commits, adds_checksums)
                    .map_err(|reason| format!("ours: {reason}"))?;
            } else {
                self.bbolt_turn(&mut model, commits, &mut random)?;
            }
            self.turns += 1;
            // Sometimes the same side opens the file again.
            is_quorate ^= random.u8(..5) > 0;
        }
        // bbolt also reads what the last turn has left.
        self.bbolt_turn(&mut model, 0, &mut random)
    }

    fn quorate_turn(&mut self, model: &mut Model, commits: u64, adds_checksums: bool) -> Result {
        self.turns_with_freelist += u64::from(quorate::has_free_list(self.path));
        let mut db = quorate::open(self.path, model.page_bytes)?;
        let mut before = quorate::inspect(self.path)?;
        if adds_checksums {
            db.add_checksums(|_| {})?;
            before.has_checksums = quorate::inspect(self.path)?.has_checksums;
        }
        for _ in 0..commits {
            quorate::commit(&mut db, &model.random_commit())?;
            before = self.by_quorate.count(before, quorate::inspect(self.path)?);
        }
        Ok(())
    }

    fn bbolt_turn(&mut self, model: &mut Model, commits: u64, random: &mut Rng) -> Result {
        let bbolt = &mut self.bbolts[random.usize(..RELEASES.len())];
        let release = bbolt.release;
        let mut turn = || -> Result {
            bbolt.open(self.path, model.page_bytes, random.u8(..4) > 0)?;
            let mut before = quorate::inspect(self.path)?;
            compare(self.path, bbolt, model)
                .map_err(|reason| format!("before its turn: {reason}"))?;
            for _ in 0..commits {
                bbolt.commit(&model.random_commit())?;
                before = self.by_bbolt.count(before, quorate::inspect(self.path)?);
            }
            compare(self.path, bbolt, model)?;
            bbolt.close()
        };
        Ok(turn().map_err(|reason| format!("the bbolt of etcd {release}: {reason}"))?)
    }
}

impl Coverage {
    /// Counts a commit, and returns the state after it.
    fn count(&mut self, before: quorate::State, after: quorate::State) -> quorate::State {
        self.commits += 1;
        self.deep += u64::from(after.depth >= DEEP);
        self.depth_max = self.depth_max.max(after.depth);
        self.checksummed += u64::from(before.has_checksums);
        after
    }
}

/// Checks that both sides read the rows of the model.
fn compare(path: &Path, bbolt: &mut Bbolt, model: &Model) -> Result {
    let want = model.list();
    for (side, got) in [("ours", quorate::list(path)?), ("bbolt", bbolt.list()?)] {
        if got != want {
            let same = got.lines().zip(want.lines()).take_while(|(got, want)| got == want).count();
            let got = got.lines().nth(same);
            let want = want.lines().nth(same);
            return Err(format!("{side} reads {got:?} where the model has {want:?}").into());
        }
    }
    Ok(())
}

//! Parses the command line.

use std::time::Duration;

use lexopt::prelude::{Long, ValueExt as _};
use sim::features::Features;
use sim::mask::RangeSet;
use sim::run;

pub(crate) const USAGE: &str =
    "usage: sim [--seed S] [--seeds N] [--first-seed F] [--minutes M] [--threads T]
           [--traces] [--first-failure] [--story] [--shrink] [--faults LIST] [--calls LIST] [--no-rest] [--long]
           [--known-bug NAME] [--quiet-hour] [--features LIST] [--with LIST] [--mistakes] [--restores]
  --seed S         run one seed, and print its checksum
  --seeds N        run N seeds (100), from the first on
  --first-seed F   start at seed F (1)
  --minutes M      begin no further seed after that time
  --threads T      run T seeds at a time (one for each processor)
  --traces         print the checksum of each seed
  --first-failure  end at the first seed that fails
  --story          with --seed: print the events of the run
  --shrink         with --seed: leave out faults and calls while it fails, and print how to repeat
                   what is left
  --faults LIST    with --seed: only these faults take place, such as 3,7-12 or none
  --calls LIST     with --seed: only these calls
  --no-rest        end when the members agree, without the long rest
  --long           long runs with many calls and a long rest, which draw fewer features
  --features LIST  exactly these features instead of those that each seed draws: none, or some of
                   self-heal,join,auto-free,prefix-quotas,standbys,backups,held-version,etcd-member
  --with LIST      these features in addition
  --mistakes       short runs with an operator's mistakes, each with self-healing and without
  --restores       sequences of restores and forced starts
  --quiet-hour     measure the CPU cost of simulating three idle members for an hour
  --known-bug NAME reintroduce a bug; only in the builds of `cargo xtask sim` and of the tests";

/// What to run.
#[derive(Debug)]
pub(crate) struct Options {
    pub(crate) first_seed: u64,
    pub(crate) seeds: u64,
    pub(crate) time_limit: Option<Duration>,
    pub(crate) threads: usize,
    pub(crate) prints_checksums: bool,
    /// Whether to stop at the first seed that fails.
    pub(crate) stops_at_first_failure: bool,
    pub(crate) should_shrink: bool,
    pub(crate) is_quiet_hour: bool,
    /// The name of the known bug that was reintroduced.
    pub(crate) known_bug: Option<String>,
    pub(crate) run: run::Options,
}

pub(crate) fn parse(mut args: lexopt::Parser) -> Result<Options, lexopt::Error> {
    let mut options = Options {
        first_seed: 1,
        seeds: 100,
        time_limit: None,
        threads: std::thread::available_parallelism().map_or(1, usize::from),
        prints_checksums: false,
        stops_at_first_failure: false,
        should_shrink: false,
        is_quiet_hour: false,
        known_bug: None,
        run: run::Options::default(),
    };
    let features = |text: &str| Features::parse(text).ok_or("not a list of features");
    let list = |text: &str| RangeSet::parse(text).ok_or("not a list of numbers");
    while let Some(arg) = args.next()? {
        match arg {
            Long("seed") => {
                options.first_seed = args.value()?.parse()?;
                options.seeds = 1;
                options.prints_checksums = true;
            }
            Long("seeds") => options.seeds = args.value()?.parse()?,
            Long("first-seed") => options.first_seed = args.value()?.parse()?,
            Long("minutes") => {
                options.time_limit = Some(Duration::from_mins(args.value()?.parse()?));
                options.seeds = u64::MAX / 2;
            }
            Long("threads") => options.threads = args.value()?.parse::<usize>()?.clamp(1, 64),
            Long("traces") => options.prints_checksums = true,
            Long("first-failure") => options.stops_at_first_failure = true,
            Long("story") => options.run.keeps_log = true,
            Long("quiet-hour") => options.is_quiet_hour = true,
            Long("long") => options.run.is_long = true,
            Long("features") => options.run.features = Some(args.value()?.parse_with(features)?),
            Long("with") => options.run.extra_features = args.value()?.parse_with(features)?,
            Long("mistakes") => options.run.has_operator_errors = true,
            Long("restores") => options.run.has_restores = true,
            Long("shrink") => options.should_shrink = true,
            Long("faults") => options.run.mask.faults = Some(args.value()?.parse_with(list)?),
            Long("calls") => options.run.mask.calls = Some(args.value()?.parse_with(list)?),
            Long("no-rest") => options.run.has_idle_phase = false,
            Long("known-bug") => {
                let name = args.value()?.string()?;
                if !known_bugs::put_back(&name) {
                    return Err("this build has no known bugs to reintroduce".into());
                }
                options.known_bug = Some(name);
            }
            _ => return Err(arg.unexpected()),
        }
    }
    Ok(options)
}

//! Parses the command line.

use std::time::Duration;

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

pub(crate) fn parse(arguments: &[String]) -> Result<Options, String> {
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
    let mut args = arguments.iter();
    while let Some(flag) = args.next() {
        let mut value = || args.next().ok_or(format!("{flag} needs a value"));
        match flag.as_str() {
            "--seed" => {
                options.first_seed = number(value()?)?;
                options.seeds = 1;
                options.prints_checksums = true;
            }
            "--seeds" => options.seeds = number(value()?)?,
            "--first-seed" => options.first_seed = number(value()?)?,
            "--minutes" => {
                options.time_limit = Some(Duration::from_secs(number(value()?)? * 60));
                options.seeds = u64::MAX / 2;
            }
            "--threads" => options.threads = number(value()?)?.clamp(1, 64) as usize,
            "--traces" => options.prints_checksums = true,
            "--first-failure" => options.stops_at_first_failure = true,
            "--story" => options.run.keeps_log = true,
            "--quiet-hour" => options.is_quiet_hour = true,
            "--long" => options.run.is_long = true,
            "--features" => options.run.features = Some(features(value()?)?),
            "--with" => options.run.extra_features = features(value()?)?,
            "--mistakes" => options.run.has_operator_errors = true,
            "--restores" => options.run.has_restores = true,
            "--shrink" => options.should_shrink = true,
            "--faults" => options.run.mask.faults = Some(list(value()?)?),
            "--calls" => options.run.mask.calls = Some(list(value()?)?),
            "--no-rest" => options.run.has_idle_phase = false,
            "--known-bug" | "--mutant" => {
                let name = value()?;
                if !known_bugs::put_back(name) {
                    return Err("this build has no known bugs to reintroduce".to_owned());
                }
                options.known_bug = Some(name.clone());
            }
            _ => return Err(format!("unknown option {flag}")),
        }
    }
    Ok(options)
}

fn features(text: &str) -> Result<Features, String> {
    Features::parse(text).ok_or(format!("{text} is not a list of features"))
}

fn list(text: &str) -> Result<RangeSet, String> {
    RangeSet::parse(text).ok_or(format!("{text} is not a list of numbers"))
}

fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|_| format!("{text} is not a number"))
}

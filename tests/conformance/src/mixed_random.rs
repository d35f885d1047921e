//! Part `mixed-random`: runs `go/cmd/mixedrandom`, which sends random requests to a cluster of ours
//! and etcd's members, compares them, and rolls our data directories back to etcd.
//!
//! Part `random-answers`: the same program sends its requests to a member of etcd and to one of
//! ours, and compares the answers.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use harness::{Outcome, process};

use super::Setup;

/// The oldest supported and the newest patch release of each minor version.
const RELEASES: [&str; 6] = ["3.5.36", "3.5.37", "3.6.14", "3.6.18", "3.7.1", "3.7.5"];
/// The releases of a run without `--all`.
const SAMPLE: [&str; 2] = ["3.5.37", "3.6.18"];
/// The number of requests for each release in `mixed-random`.
const REQUESTS: u64 = 5000;
/// The number of steps in each configuration of `random-answers`.
const STEPS: u64 = 150;
/// The number of seeds of `random-answers` with `--all`. Each draws other sizes.
const SEEDS_OF_ALL: u64 = 10;

/// The options of the command line for these parts. `spellings` and `turns` also read the seed.
pub(super) struct Options {
    /// Versions such as `3.5.37`, or paths of etcd's server. If there are none, the part chooses.
    pub(super) releases: Vec<String>,
    pub(super) seed: u64,
    /// The number of requests or steps, if it was given.
    pub(super) requests: Option<u64>,
    /// The kinds of request, separated by commas.
    pub(super) kinds: String,
}

impl Default for Options {
    fn default() -> Self {
        Self { releases: Vec::new(), seed: 1, requests: None, kinds: "all".to_owned() }
    }
}

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, quorate, work, all, random, .. } = *setup;
    let requests = random.requests.unwrap_or(REQUESTS);
    let mut releases: Vec<&str> = random.releases.iter().map(String::as_str).collect();
    if releases.is_empty() {
        releases.extend(if all { &RELEASES[..] } else { &SAMPLE });
    }
    for (number, release) in releases.into_iter().enumerate() {
        let is_path = release.contains('/');
        let etcd = if is_path { PathBuf::from(release) } else { tools.release(release)? };
        let mut command = Command::new(tools.bin("mixedrandom"));
        command.arg("-server").arg(quorate).arg("-etcd").arg(etcd);
        command.arg("-work").arg(work.join(number.to_string()));
        command.arg(format!("-seed={}", random.seed)).arg(format!("-requests={requests}"));
        command.arg(format!("-kinds={}", random.kinds));
        let limit = Duration::from_secs(300 + requests / 50);
        outcome.lines(&format!("{part}, {release}"), &process::run(&mut command, b"", limit)?);
    }
    Ok(())
}

pub(super) fn compare_answers(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, quorate, work, all, random, .. } = *setup;
    let steps = random.requests.unwrap_or(STEPS);
    for offset in 0..if all { SEEDS_OF_ALL } else { 1 } {
        let seed = random.seed.wrapping_add(offset);
        let mut command = Command::new(tools.bin("mixedrandom"));
        command.arg("-answers").arg("-server").arg(quorate).arg("-etcd").arg(tools.bin("etcd"));
        command.arg("-work").arg(work.join(seed.to_string()));
        command.arg(format!("-seed={seed}")).arg(format!("-requests={steps}"));
        let limit = Duration::from_secs(600 + steps);
        outcome.lines(part, &process::run(&mut command, b"", limit)?);
    }
    Ok(())
}

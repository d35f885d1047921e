//! Part `mixed-random`: runs `go/cmd/mixedrandom`, which sends random requests to a cluster of ours
//! and etcd's members, compares them, and rolls our data directories back to etcd.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use harness::{Outcome, process};

use super::Setup;

/// The oldest supported and the newest patch release of each minor version.
const RELEASES: [&str; 6] = ["3.5.36", "3.5.37", "3.6.14", "3.6.18", "3.7.1", "3.7.5"];
/// The releases of a run without `--all`.
const SAMPLE: [&str; 2] = ["3.5.37", "3.6.18"];

/// The options of the command line for this part. `spellings` and `turns` also read the seed.
pub(super) struct Options {
    /// Versions such as `3.5.37`, or paths of etcd's server. If there are none, the part chooses.
    pub(super) releases: Vec<String>,
    pub(super) seed: u64,
    /// The number of requests for each release.
    pub(super) requests: u64,
    /// The kinds of request, separated by commas.
    pub(super) kinds: String,
}

impl Default for Options {
    fn default() -> Self {
        Self { releases: Vec::new(), seed: 1, requests: 5000, kinds: "all".to_owned() }
    }
}

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, part, quorate, work, all, random, .. } = *setup;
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
        command.arg(format!("-seed={}", random.seed)).arg(format!("-requests={}", random.requests));
        command.arg(format!("-kinds={}", random.kinds));
        let limit = Duration::from_secs(300 + random.requests / 50);
        outcome.lines(&format!("{part}, {release}"), &process::run(&mut command, b"", limit)?);
    }
    Ok(())
}

//! What the scenarios of `mixed` and `migrate` share: the kinds of servers, the cases of a
//! scenario, and writers.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use harness::Wait;
use harness::process::KillOnDrop;

use crate::Setup;

/// The release of [`Kind::Etcd35`].
pub(crate) const RELEASE_35: &str = "3.5.37";

/// The server that runs a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The release of 3.4 that this machine's distribution has.
    Etcd34,
    /// Release 3.5.1, which is not safe beside ours.
    Etcd351,
    Etcd35,
    Etcd36,
    Etcd37,
    /// A release that `conformance/releases` pins.
    Pinned(&'static str),
    Ours,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Etcd34 => "3.4",
            Self::Etcd351 => "3.5.1",
            Self::Etcd35 => RELEASE_35,
            Self::Etcd36 => "3.6",
            Self::Etcd37 => "3.7.5",
            Self::Pinned(release) => release,
            Self::Ours => "ours",
        }
    }

    /// The version of a cluster of such members.
    pub(crate) fn version(self) -> &'static str {
        match self {
            Self::Etcd34 => "3.4",
            Self::Etcd351 | Self::Etcd35 => "3.5",
            Self::Etcd36 => "3.6",
            Self::Etcd37 | Self::Ours => "3.7",
            Self::Pinned(release) => release.rsplit_once('.').map_or(release, |(minor, _)| minor),
        }
    }

    /// The path of the server. The part must have built or unpacked it, unless it is ours, 3.5.1 or
    /// 3.7.5.
    pub(crate) fn binary(self, setup: &Setup<'_>) -> PathBuf {
        match self {
            Self::Etcd34 => etcd34_dir(setup).join("usr/bin/etcd"),
            Self::Etcd351 => setup.tools.bin35("etcd"),
            Self::Etcd35 => setup.tools.bin(&format!("etcd-{RELEASE_35}")),
            Self::Etcd36 => setup.tools.bin("etcd36"),
            Self::Etcd37 => setup.tools.bin("etcd"),
            Self::Pinned(release) => setup.tools.bin(&format!("etcd-{release}")),
            Self::Ours => setup.quorate.to_owned(),
        }
    }
}

/// Where the package with [`Kind::Etcd34`] is unpacked.
pub(crate) fn etcd34_dir(setup: &Setup<'_>) -> PathBuf {
    setup.tools.work.with_file_name("etcd-server")
}

/// The cases of one scenario, which runs beside others.
pub(crate) struct Cases {
    part: &'static str,
    scenario: String,
    started_at: Instant,
    pub(crate) results: Vec<(String, Result<(), String>)>,
}

impl Cases {
    pub(crate) fn new(part: &'static str, scenario: &str) -> Self {
        Self {
            part,
            scenario: scenario.to_owned(),
            started_at: Instant::now(),
            results: Vec::new(),
        }
    }

    /// Records a case, and prints it as progress.
    pub(crate) fn add(&mut self, name: &str, result: Result<(), String>) {
        let status = if result.is_ok() { "ok" } else { "FAIL" };
        let seconds = self.started_at.elapsed().as_secs_f64();
        eprintln!("{}: {} {seconds:5.1} s {status} {name}", self.part, self.scenario);
        self.results.push((format!("{}: {name}", self.scenario), result));
    }
}

/// A program that writes until it is dropped, and records what was acknowledged.
pub(crate) struct Writers {
    _child: KillOnDrop,
    record: PathBuf,
    step: usize,
    wait: Wait,
}

impl Writers {
    /// Starts a command `writer load`. [`Writers::wait_for_more`] waits for `step` writes.
    pub(crate) fn start(
        load: &mut Command,
        record: &Path,
        step: usize,
        wait: Wait,
    ) -> Result<Self, String> {
        load.args(["-persist", "-record"]).arg(record);
        load.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let child = KillOnDrop::spawn(load)?;
        Ok(Self { _child: child, record: record.to_owned(), step, wait })
    }

    /// Writes a record that has only the writes of some revisions.
    pub(crate) fn copy_record(
        &self,
        revisions: RangeInclusive<i64>,
        to: &Path,
    ) -> Result<(), String> {
        let record = fs::read_to_string(&self.record).map_err(|e| format!("the record: {e}"))?;
        let is_in_range = |line: &&str| {
            let revision = line.split_once(' ').and_then(|(revision, _)| revision.parse().ok());
            line.ends_with('\n') && revision.is_some_and(|written| revisions.contains(&written))
        };
        let lines: String = record.split_inclusive('\n').filter(is_in_range).collect();
        fs::write(to, lines).map_err(|e| format!("{}: {e}", to.display()))
    }

    pub(crate) fn wait_for_more(&self) -> Result<(), String> {
        let count =
            || fs::read_to_string(&self.record).map_or(0, |text| text.matches('\n').count());
        let target = count() + self.step;
        self.wait
            .until("writes", || ensure(count() >= target, || format!("{} of {target}", count())))
    }
}

pub(crate) fn ensure(condition: bool, message: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(message()) }
}

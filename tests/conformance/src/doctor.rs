//! Plants problems in clusters of etcd and of ours, and requires `etcdctl doctor` to find each, and
//! nothing in healthy clusters. Where a remedy is a command, it is run, and must end the finding.

mod config;
mod consistency;
mod fixture;
mod links;
mod members;
mod resources;
mod security;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::{Outcome, process, run_parallel};

use crate::Setup;
use fixture::Fixture;

type Result<T = ()> = std::result::Result<T, String>;
type Scenario = (&'static str, fn(&mut Fixture) -> Result);

const HEALTHY: Scenario = ("healthy", consistency::healthy);
const DATA: Scenario = ("data", consistency::different_data);
const SPACE: Scenario = ("space", resources::space);
const CERTIFICATES: Scenario = ("certificates", security::certificates);

/// The longest come first.
const SCENARIOS: [Scenario; 10] = [
    ("links", links::slow_and_cut),
    ("members", members::membership_changes),
    ("permissions", security::permissions),
    ("settings", members::settings),
    ("versions", members::versions),
    ("host", resources::host),
    SPACE,
    DATA,
    CERTIFICATES,
    HEALTHY,
];
/// These scenarios read what differs between releases: statuses, hashes, metrics and TLS.
const OLD_RELEASE_SCENARIOS: [Scenario; 4] = [SPACE, DATA, CERTIFICATES, HEALTHY];

/// The scenarios mostly wait.
const WORKERS: usize = 4;

pub(crate) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result {
    let etcdctl = setup.our_tool("etcdctl")?;
    let previous = setup.tools.last_release()?;
    let mut old = vec![("3.6", previous.clone())];
    old.extend(setup.tools.has_35().then(|| ("3.5", setup.tools.bin35("etcd"))));
    match install_34(&setup.tools.work.with_file_name("etcd34")) {
        Ok(binary) => old.push(("3.4", binary)),
        Err(reason) => outcome.skipped.push(format!("doctor: etcd 3.4: {reason}")),
    }
    let current = [("ours", setup.quorate.to_owned()), ("3.7", setup.tools.bin("etcd"))];
    let mut jobs = Vec::new();
    for (scenarios, servers) in
        [(&SCENARIOS[..], &current[..]), (&OLD_RELEASE_SCENARIOS[..], &old[..])]
    {
        for scenario in scenarios.iter().filter(|(name, _)| name.starts_with(&setup.tools.only)) {
            jobs.extend(servers.iter().map(|server| (scenario, server)));
        }
    }
    let results = run_parallel(jobs, WORKERS, |((name, scenario), (server, binary))| {
        let dir = setup.work.join(format!("{name}-{server}"));
        let mut fixture = Fixture::new(server, binary, &previous, &etcdctl, dir);
        let result = scenario(&mut fixture);
        (format!("doctor {name}, {server}"), fixture.passed, result)
    });
    for (title, cases, result) in results {
        outcome.passed += cases;
        if result.is_err() {
            outcome.case(&title, result);
        }
    }
    if "config".starts_with(&setup.tools.only) {
        config::run(setup, &etcdctl, outcome)?;
    }
    Ok(())
}

/// Installs etcd 3.4 from conda-forge, unless that is done.
fn install_34(prefix: &Path) -> Result<PathBuf> {
    let binary = prefix.join("bin/etcd");
    if !binary.exists() {
        let mut install = Command::new("micromamba");
        install.args(["create", "-y", "-p"]).arg(prefix).args(["-c", "conda-forge", "etcd=3.4.16"]);
        process::succeed(&mut install, Duration::from_secs(600))?;
    }
    Ok(binary)
}

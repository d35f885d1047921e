//! Runs `dist/check/debian.sh` in a Debian root that has Debian's etcd, our package, and none of
//! our sources.

use std::path::PathBuf;

use harness::Outcome;

use crate::binaries::Binaries;
use crate::command::{TIMEOUT, output, run, tool};
use crate::release::Release;
use crate::{Result, deb, files};

/// The histories of a machine in the script. Each begins in a new root.
const UPGRADE_SCENARIOS: [&str; 3] = ["from_debian", "in_two_steps", "from_removed_debian"];

pub(super) fn check(
    release: &Release,
    binaries: &Binaries,
    suite: &str,
    outcome: &mut Outcome,
) -> Result {
    for scenario in UPGRADE_SCENARIOS {
        let root = release.scratch("debian-root")?;
        files::extract(&bootstrap(release, suite)?, &root)?;
        files::copy(&deb::path(release, binaries), &root.join("quorate.deb"))?;
        files::copy(&deb::transitional_path(release), &root.join("etcd-server.deb"))?;
        files::copy_source("dist/check/debian.sh", &root.join("check.sh"))?;
        files::copy_source("dist/check/systemctl.sh", &root.join("usr/bin/systemctl"))?;
        // With namespaces of its own, the server can use the default ports, and no process or mount
        // outlives the check.
        let mut check = tool("unshare", &root);
        check.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        check.args([
            "--net",
            "--pid",
            "--kill-child",
            "--mount",
            "chroot",
            ".",
            "/check.sh",
            scenario,
        ]);
        let name = format!("{suite} {scenario}");
        outcome.lines(&name, &harness::process::run(&mut check, b"", TIMEOUT)?);
    }
    Ok(())
}

/// Runs Debian's policy checker on both packages.
pub(super) fn lintian(release: &Release, binaries: &Binaries) -> Result {
    let mut lintian = tool("lintian", &release.out);
    lintian.args(["--fail-on=error,warning", "--allow-root"]);
    run(lintian.args([deb::path(release, binaries), deb::transitional_path(release)]))
}

/// Returns a tar file of the root, which is kept for later runs.
fn bootstrap(release: &Release, suite: &str) -> Result<PathBuf> {
    let tar = release.work.join(format!("debian-{suite}.tar"));
    if !tar.exists() {
        eprintln!("dist: installing Debian {suite} with mmdebstrap, which takes about a minute");
        let partial = tar.with_extension("partial");
        let mut mmdebstrap = tool("mmdebstrap", &release.work);
        mmdebstrap.args([
            "--mode=unshare",
            "--variant=apt",
            "--format=tar",
            "--dpkgopt=force-unsafe-io",
        ]);
        output(
            mmdebstrap.args(["--include=etcd-server,etcd-client,busybox", suite]).arg(&partial),
        )?;
        std::fs::rename(partial, &tar).map_err(|err| format!("{}: {err}", tar.display()))?;
    }
    Ok(tar)
}

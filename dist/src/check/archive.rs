//! Checks the release archive, and the static binaries in it.

use std::path::Path;
use std::process::Command;

use super::{chroot, expect_text, round_trip};
use crate::binaries::{Binaries, PROGRAMS};
use crate::command::{output, tool};
use crate::release::{CHECKSUMS, Release};
use crate::{Result, archive, files};

pub(super) fn content(release: &Release, binaries: &Binaries) -> Result {
    let name = archive::name(binaries);
    let verified = output(tool("sha256sum", &release.out).args(["--check", CHECKSUMS]))?;
    let scratch = release.scratch("check-archive")?;
    for file in [format!("{name}.tar.gz"), format!("{name}-debug.tar.gz")] {
        expect_text(&verified, &format!("{file}: OK"))?;
        files::extract(&release.out.join(file), &scratch)?;
    }
    let folder = scratch.join(name);
    for (file, text) in [
        ("README-etcdctl.md", "## etcdctl lease grant"),
        ("README-etcdutl.md", "--bump-revision"),
        ("Documentation/getting-started/install.md", CHECKSUMS),
        ("THIRD-PARTY-LICENSES", "rustls@"),
        ("sbom.cdx.json", "pkg:cargo/rustls@"),
    ] {
        expect_text(&files::read(&folder.join(file))?, text)?;
    }
    PROGRAMS.iter().try_for_each(|program| separate_symbols(&folder, program))?;
    if !binaries.arch.is_native() {
        return Ok(());
    }
    round_trip(&scratch.join("etcd.log"), ".", |program| {
        let mut command = Command::new(folder.join(program));
        command.current_dir(&scratch);
        command
    })
}

fn separate_symbols(folder: &Path, program: &str) -> Result {
    let sections =
        |file: &str| output(tool("readelf", folder).args(["--wide", "--sections", file]));
    let stripped = sections(program)?;
    if stripped.contains(".symtab") {
        return Err(format!("{program} is not stripped"));
    }
    expect_text(&stripped, ".gnu_debuglink")?;
    expect_text(&sections(&format!("{program}.debug"))?, ".symtab")
}

/// Runs the binaries in a root without libraries, `/etc`, `/dev` or `/proc`.
pub(super) fn empty_root(release: &Release, binaries: &Binaries) -> Result {
    let root = release.scratch("empty-root")?;
    binaries.copy_to(&root)?;
    let emulator = binaries.arch.emulator()?;
    if let Some(emulator) = &emulator {
        files::copy(emulator, &root.join("qemu"))?;
    }
    round_trip(&root.with_extension("log"), ".", |program| {
        let mut command = chroot(&root);
        command.args(emulator.is_some().then_some("/qemu")).arg(format!("/{program}"));
        command
    })
}

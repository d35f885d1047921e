//! `cargo xtask dist`: builds the release artifacts in `target/dist`, and checks them as a user
//! would.
//!
//! ```text
//! binaries --> help --> man, completion --+--> archive, deb --> SHA256SUMS
//! metadata --> sbom ----------------------+
//!          --> stage --> crates
//! ```
//!
//! Nothing is uploaded, and nothing is installed on this machine.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports for people to read")]

mod archive;
mod binaries;
mod check;
mod command;
mod completion;
mod crates;
mod deb;
mod files;
mod help;
mod image;
mod man;
mod metadata;
mod options;
mod pgo;
mod release;
mod sbom;
mod stage;
mod systemd;

use std::process::ExitCode;
use std::time::Instant;

use harness::Outcome;

use binaries::Binaries;
use help::Manual;
use options::{Options, Part, USAGE};
use release::Release;
use sbom::Sbom;

type Result<T = ()> = std::result::Result<T, String>;

fn main() -> ExitCode {
    harness::main(USAGE, Options::parse, |options| {
        let started_at = Instant::now();
        let mut outcome = Outcome::default();
        let release = Release::new(&options)?;
        let build_result = build(&options, &release);
        if let Ok(binaries) = &build_result
            && options.check
        {
            check::run(&options, &release, binaries, &mut outcome);
        }
        outcome.case("build", build_result.map(drop));
        Ok(outcome.finish("dist", started_at))
    })
}

/// Builds the chosen parts, and returns the binaries in them.
fn build(options: &Options, release: &Release) -> Result<Vec<Binaries>> {
    let mut binaries = Vec::new();
    if options.has(Part::Archive) || options.has(Part::Deb) || options.has(Part::Image) {
        binaries = binaries::prepare(options, release)?;
    }
    if options.has(Part::Archive) || options.has(Part::Deb) {
        package_binaries(options, release, &binaries)?;
    }
    if options.has(Part::Image) {
        image::build(release)?;
    }
    if options.has(Part::Crates) {
        crates::build(release)?;
    }
    Ok(binaries)
}

fn package_binaries(options: &Options, release: &Release, all_binaries: &[Binaries]) -> Result {
    // The help is the same for all architectures, and native binaries need no emulator.
    let native = all_binaries.iter().find(|binaries| binaries.arch.is_native());
    let manuals = Manual::read_all(native.unwrap_or(&all_binaries[0]))?;
    for binaries in all_binaries {
        let sbom = Sbom::new(release, binaries)?;
        if options.has(Part::Archive) {
            archive::build(release, binaries, &manuals, &sbom)?;
        }
        if options.has(Part::Deb) {
            deb::build(release, binaries, &manuals, &sbom)?;
        }
    }
    if options.has(Part::Deb) {
        deb::build_transitional(release)?;
    }
    release.write_checksums()
}

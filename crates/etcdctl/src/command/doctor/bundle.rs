//! `doctor bundle` writes a support bundle as a gzipped tar archive.

use std::io;
use std::path::{Path, PathBuf};

use cobra::{Command, Flag, Kind};
use doctor::Bundle;
use flate2::Compression;
use flate2::write::GzEncoder;
use platform::PartialFile;
use stdio::words::os_str;

use crate::exit::Exit;
use crate::printable::escape;
use crate::session::{Action, Session};
use crate::{output, terminal};

pub(super) const COMMAND: Command<Action> = Command::<Action>::new(
    "bundle <filename>",
    "Writes the diagnostics of all members into one file, for a bug report",
    run,
)
.long(LONG)
.flags(FLAGS)
.refusal_code(super::UNKNOWN);

const LONG: &str =
    "Writes a .tar.gz file with the doctor's report, and the status, settings, metrics and CPU
profile of each member. It has no values, passwords, tokens or private keys. It needs no quorum,
and lists what it lacks. Give all members in --endpoints, in case none can list the others.

The exit code is 0 if the file was written, even with parts missing, and otherwise 3.
";

#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    Flag::new("profile-seconds", Kind::Uint, "10", "length of the CPU profiles, which need --enable-pprof on the members (0 takes no profile)"),
];

/// The directory into which the archive unpacks.
const DIR: &str = "quorate-bundle";

fn run(session: &mut Session) -> Result<(), Exit> {
    write_bundle(session).map_err(super::with_unknown_code)
}

fn write_bundle(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "doctor bundle expects one argument <filename>")?;
    session.configure(&[])?;
    let path = PathBuf::from(&os_str(&session.args()[0]));
    let name = escape(&path.to_string_lossy());
    let failed = |error| Exit::new(super::UNKNOWN, format!("cannot write {name}: {error}"));
    let file = PartialFile::create(&path).map_err(failed)?;
    let client = super::connect(session)?;
    let spinner = terminal::spinner("Collecting from the members".to_owned());
    let seconds = session.input.uint("profile-seconds");
    let bundle = session.wait(doctor::collect_bundle(&client, session.timeout(), seconds));
    spinner.finish_and_clear();
    let missing: String = bundle.missing.iter().map(|line| escape(line) + "\n").collect();
    write_archive(&bundle, &missing, file).map_err(failed)?;
    output::line(&format!("Bundle saved at {name}"));
    if !missing.is_empty() {
        output::line(&format!("It lacks these parts:\n{}", missing.trim_end()));
    }
    Ok(())
}

fn write_archive(bundle: &Bundle, missing: &str, file: PartialFile) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file.file(), Compression::default()));
    let now = jiff::Timestamp::now().as_second().unsigned_abs();
    let files = bundle.files.iter().map(|(path, contents)| (path.as_str(), contents.as_slice()));
    for (path, contents) in files.chain([("missing.txt", missing.as_bytes())]) {
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now);
        archive.append_data(&mut header, Path::new(DIR).join(path), contents)?;
    }
    archive.into_inner()?.finish()?.sync_all()?;
    file.rename()
}

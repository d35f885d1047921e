//! The commands. Each takes the flags and arguments of its command line.

mod advice;
pub(crate) mod backup;
pub(crate) mod bbolt;
pub(crate) mod defrag;
pub(crate) mod dump_db;
pub(crate) mod dump_logs;
pub(crate) mod dump_metrics;
pub(crate) mod inspect;
pub(crate) mod migrate;
pub(crate) mod restore;
pub(crate) mod verify;

use std::borrow::Cow;
use std::io::Write;
use std::path::{Path, PathBuf};

use cobra::{Input, Shell};
use datadir::DataDir;
use platform::OsDisk;
use platform::fs::Stat as _;
use stdio::output;

pub(crate) use self::advice::words;
use crate::failure::{Failure, Result};

/// Buffered standard output.
pub(crate) type Out<'a> = &'a mut dyn Write;

/// The function of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    /// Prints a short result, or none.
    Unbuffered(fn(&Input) -> Result),
    /// Writes a result of any length. What it has written is printed even if it fails.
    Buffered(fn(&Input, Out<'_>) -> Result),
}

impl Action {
    pub(crate) fn run(self, input: &Input) -> Result {
        match self {
            Self::Unbuffered(run) => run(input),
            Self::Buffered(run) => {
                let mut out = output::buffered();
                let result = run(input, &mut out);
                out.flush().map_err(Failure::disk("write", Path::new("standard output")))?;
                result
            }
        }
    }
}

pub(crate) fn version(_: &Input) -> Result {
    output::line(&version_lines());
    Ok(())
}

/// The lines that the upstream tool prints for `version`.
pub(crate) fn version_lines() -> String {
    format!("etcdutl version: {}\nAPI version: {}", api::ETCD_VERSION, api::API_VERSION)
}

pub(crate) fn completion(input: &Input) -> Result {
    let shell = input.args.first().and_then(|name| Shell::named(&String::from_utf8_lossy(name)));
    output::stdout(cobra::script(shell.expect("the table has the shells"), "etcdutl").as_bytes());
    Ok(())
}

/// A path from the command line, which need not be UTF-8.
fn path(bytes: &[u8]) -> &Path {
    Path::new(match stdio::words::os_str(bytes) {
        Cow::Borrowed(path) => path,
        // This is an argument that is not valid text on Windows. Like the others, it is kept until
        // the process exits.
        Cow::Owned(path) => path.leak(),
    })
}

/// The database that the first argument names, which may be its data directory.
fn db_path(input: &Input) -> PathBuf {
    let path = path(&input.args[0]);
    if path.is_directory() {
        crate::database::data_dir(path).database_path()
    } else {
        path.to_owned()
    }
}

/// The layout of the data directory at `path`, for a command with `--wal-dir`.
fn data_dir(input: &Input, path: &Path) -> DataDir<OsDisk> {
    DataDir::new(OsDisk, path, path_flag(input, "wal-dir"))
}

/// The path in a flag; `None` if it is empty.
fn path_flag<'a>(input: &'a Input, flag: &str) -> Option<&'a Path> {
    let bytes = input.bytes(flag);
    if bytes.is_empty() { None } else { Some(path(bytes)) }
}

/// The value of a flag for which 0 means no limit.
fn limit_flag(input: &Input, flag: &str) -> usize {
    match usize::try_from(input.uint(flag)) {
        Ok(0) | Err(_) => usize::MAX,
        Ok(limit) => limit,
    }
}

fn quoted(path: &Path) -> String {
    gotext::quote(path.as_os_str().as_encoded_bytes())
}

/// Formats a list as Go does.
fn list(items: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", Vec::from_iter(items).join(" "))
}

/// Writes a line that need not be UTF-8.
fn write_line(out: Out<'_>, bytes: &[u8]) -> Result {
    out.write_all(bytes)?;
    Ok(writeln!(out)?)
}

/// The file that is the only argument of `command`.
fn file_argument<'a>(input: &'a Input, command: &str) -> Result<&'a Path> {
    match input.args.as_slice() {
        [file] => Ok(path(file)),
        _ => Err(Failure::arguments(format!("{command} requires exactly one argument"))),
    }
}

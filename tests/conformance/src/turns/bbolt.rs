//! Gives commands to a process of `conformance/releases/turns`, which has the bbolt of one release
//! of etcd.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use harness::process::KillOnDrop;

use super::Result;
use super::model::{Change, Edit};

/// This many lines of the log have a panic's message and its place in bbolt.
const LOG_LINES: usize = 12;
/// A process that takes longer for a request hangs, and is killed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Bbolt {
    /// The release of etcd.
    pub(super) release: &'static str,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    log: PathBuf,
    child: KillOnDrop,
}

impl Bbolt {
    pub(super) fn start(binary: &Path, release: &'static str, work: &Path) -> Result<Self, String> {
        let log = work.join(format!("{release}.log"));
        let errors = File::create(&log).map_err(|e| format!("{}: {e}", log.display()))?;
        let mut command = Command::new(binary);
        // The variable turns on the assertions that bbolt has only for tests.
        command.env("BBOLT_VERIFY", "all");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors).spawn();
        let mut child = KillOnDrop(child.map_err(|e| format!("{}: {e}", binary.display()))?);
        let input = child.0.stdin.take().ok_or("no stdin")?;
        let output = BufReader::new(child.0.stdout.take().ok_or("no stdout")?);
        Ok(Self { release, input, output, log, child })
    }

    /// Opens or makes a file. Unless it does so as etcd does, bbolt writes a freelist.
    pub(super) fn open(&mut self, path: &Path, page_bytes: u32, as_etcd: bool) -> Result {
        let options = if as_etcd { "etcd" } else { "default" };
        self.request(&format!("open {options} {page_bytes} {}\n", path.display())).map(drop)
    }

    pub(super) fn commit(&mut self, changes: &[Change]) -> Result {
        let mut lines = String::new();
        for change in changes {
            match change {
                Change::Drop(path) => writeln!(lines, "drop {path}")?,
                Change::Edit { path, fill, edits } => {
                    writeln!(lines, "bucket {path} {fill}")?;
                    for edit in edits {
                        match edit {
                            Edit::Put(key, value) => writeln!(lines, "put {key} {value}")?,
                            Edit::Delete(key) => writeln!(lines, "delete {key}")?,
                            Edit::Sequence(number) => writeln!(lines, "sequence {number}")?,
                        }
                    }
                }
            }
        }
        self.request(&(lines + "commit\n")).map(drop)
    }

    /// Runs bbolt's check, and returns all rows.
    pub(super) fn list(&mut self) -> Result<String> {
        self.request("list\n")
    }

    pub(super) fn close(&mut self) -> Result {
        self.request("close\n").map(drop)
    }

    /// Sends commands, of which only the last has a response. If the process exits instead, the
    /// error has its last output.
    fn request(&mut self, lines: &str) -> Result<String> {
        let Self { input, output, child, .. } = self;
        let (running, ended) = mpsc::channel::<()>();
        let (response, has_hung) = thread::scope(|scope| {
            let watchdog = scope.spawn(move || {
                ended.recv_timeout(REQUEST_TIMEOUT) == Err(RecvTimeoutError::Timeout)
                    && child.0.kill().is_ok()
            });
            let response = exchange(input, output, lines);
            drop(running);
            (response, watchdog.join().expect("the watchdog does not panic"))
        });
        if has_hung {
            return Err(format!("it has not responded within {REQUEST_TIMEOUT:?}").into());
        }
        if let Some(response) = response? {
            return Ok(response);
        }
        let log = fs::read_to_string(&self.log)?;
        let log_lines: Vec<&str> = log.lines().take(LOG_LINES).collect();
        Err(format!("it has ended: {}", log_lines.join("\n    ")).into())
    }
}

/// Sends commands, and reads the response; `None` if the process exits instead.
fn exchange(
    input: &mut ChildStdin,
    output: &mut BufReader<ChildStdout>,
    lines: &str,
) -> Result<Option<String>> {
    let mut response = String::new();
    if input.write_all(lines.as_bytes()).is_ok() {
        while output.read_line(&mut response)? > 0 {
            if response == "\n" || response.ends_with("\n\n") {
                response.pop();
                return Ok(Some(response));
            }
        }
    }
    Ok(None)
}

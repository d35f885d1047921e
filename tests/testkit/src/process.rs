//! Starts child processes, sends them signals, and waits for them.
//!
//! [`run()`] and its relatives run a command to completion. A [`KillOnDrop`] runs beside the test,
//! and so does a [`Process`], whose log the test reads. Every server of a test or a suite is one.

mod run;

use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::io::Errno;
pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

pub use self::run::{
    Output, finish, last_lines, output_of, run, run_closed, run_interrupted, run_lines, succeed,
};
use crate::{PATIENCE, Wait, wait_for};

/// The polling interval for the end of a process or a thread, which is usually about to come.
const END_INTERVAL: Duration = Duration::from_millis(1);
/// The wait for a line that a server logs a little after its response.
const LOG_WAIT: Wait = Wait::new(Duration::from_secs(40)).every(Duration::from_millis(20));

fn spawn(command: &mut Command) -> Result<Child, String> {
    let child = command.spawn();
    child.map_err(|e| format!("cannot run {}: {e}", command.get_program().display()))
}

/// Waits for a thread that reads the output of a process which has exited. A child of that process
/// may still hold the pipe.
fn join_reader<T>(reader: JoinHandle<io::Result<T>>, output: &str) -> Result<T, String> {
    let what = format!("the end of {output}");
    Wait::new(PATIENCE).every(END_INTERVAL).until(&what, || reader.is_finished())?;
    reader.join().map_err(|_| "reader panicked")?.map_err(|e| e.to_string())
}

/// Reads a pipe to its end in another thread.
fn read_in_background(mut pipe: impl Read + Send + 'static) -> JoinHandle<io::Result<Vec<u8>>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        pipe.read_to_end(&mut bytes).map(|_| bytes)
    })
}

/// Reads the lines of a pipe in another thread. That goes on without a receiver, so that the writer
/// never blocks at a full pipe.
pub fn lines_of(pipe: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    let lines = BufReader::new(pipe).lines().map_while(Result::ok);
    thread::spawn(move || lines.for_each(|line| drop(sender.send(line))));
    receiver
}

/// Makes a command append its output to `log`, and gives it no input.
pub fn log_to<'a>(log: &Path, command: &'a mut Command) -> Result<&'a mut Command, String> {
    let describe = |error| format!("{}: {error}", log.display());
    let file = File::options().create(true).append(true).open(log).map_err(describe)?;
    Ok(command.stdin(Stdio::null()).stdout(file.try_clone().map_err(describe)?).stderr(file))
}

/// Sends a signal to a child. It is no error if the child has already exited.
pub fn signal(child: &Child, signal: Signal) -> Result<(), String> {
    match kill_process(Pid::from_child(child), signal) {
        Ok(()) | Err(Errno::SRCH) => Ok(()),
        Err(error) => Err(format!("cannot send {signal:?} to process {}: {error}", child.id())),
    }
}

/// Sends a signal to the process with this ID, which must exist.
pub fn signal_id(id: u32, signal: Signal) -> io::Result<()> {
    let pid = i32::try_from(id).ok().and_then(Pid::from_raw);
    Ok(kill_process(pid.ok_or(io::ErrorKind::InvalidInput)?, signal)?)
}

/// Waits until a child has exited, and returns its exit code as a shell shows it. After `timeout`
/// the result is `None`.
pub fn wait_within(
    child: &mut Child,
    timeout: Duration,
    interval: Duration,
) -> Result<Option<i32>, String> {
    let ended = wait_for(timeout, interval, || child.try_wait().transpose());
    Ok(ended.transpose().map_err(|e| e.to_string())?.map(exit_code))
}

fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or(0))
}

/// A helper process that is killed when the test ends.
#[derive(Debug)]
pub struct KillOnDrop(pub Child);

impl KillOnDrop {
    /// Starts a command. The error names its program.
    pub fn spawn(command: &mut Command) -> Result<Self, String> {
        spawn(command).map(Self)
    }
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Where the log of a [`Process`] goes.
pub trait Log {
    /// What the process has logged so far.
    fn text(&self) -> String;
}

/// The standard error of a process is its log, and the test gets each line at once.
#[derive(Debug)]
pub struct Pipes {
    unread: Receiver<String>,
    read: RefCell<Vec<String>>,
    stdout: Option<JoinHandle<io::Result<Vec<u8>>>>,
}

impl Log for Pipes {
    fn text(&self) -> String {
        let mut read = self.read.borrow_mut();
        read.extend(self.unread.try_iter());
        read.join("\n")
    }
}

/// All output of a process goes to a file, which is kept over restarts.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    /// Where this process begins in the file.
    start: usize,
}

impl Log for LogFile {
    fn text(&self) -> String {
        let bytes = fs::read(&self.path).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(self.start..).unwrap_or_default()).into_owned()
    }
}

/// A server or another program with a log. It is killed when it is dropped.
#[derive(Debug)]
pub struct Process<L = Pipes> {
    child: KillOnDrop,
    log: L,
}

impl<L: Log> Process<L> {
    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }

    pub fn signal(&self, which: Signal) -> Result<(), String> {
        signal(&self.child.0, which)
    }

    /// How the process has ended; `None` while it runs.
    pub fn status(&mut self) -> Result<Option<ExitStatus>, String> {
        self.child.0.try_wait().map_err(|e| e.to_string())
    }

    /// Waits for at most `timeout` until the process exits, and returns the exit code as seen by a
    /// shell.
    pub fn wait(&mut self, timeout: Duration) -> Result<i32, String> {
        wait_within(&mut self.child.0, timeout, Duration::from_millis(5))?
            .ok_or_else(|| format!("the process still runs after {timeout:?}: {}", self.log_tail()))
    }

    /// The log so far.
    pub fn log(&self) -> String {
        self.log.text()
    }

    pub fn log_tail(&self) -> String {
        last_lines(&self.log(), 3)
    }

    /// Checks that the log contains a string. The error is the end of the log.
    pub fn has_logged(&self, text: &str) -> Result<(), String> {
        if self.log().contains(text) { Ok(()) } else { Err(self.log_tail()) }
    }

    /// Waits until the log contains a string. A line may appear later than the response that it
    /// belongs to.
    pub fn wait_for_log(&self, text: &str) -> Result<(), String> {
        LOG_WAIT.until(&format!("{text:?} in the log"), || self.has_logged(text))
    }
}

impl Process<LogFile> {
    /// Starts a command as [`log_to`] prepares it, and creates the directory of its log.
    pub fn spawn_to(log: &Path, command: &mut Command) -> Result<Self, String> {
        if let Some(parent) = log.parent() {
            fs::create_dir_all(parent).map_err(|e| format!("{}: {e}", parent.display()))?;
        }
        let start = fs::metadata(log).map_or(0, |metadata| metadata.len() as usize);
        let child = KillOnDrop::spawn(log_to(log, command)?)?;
        Ok(Self { child, log: LogFile { path: log.to_owned(), start } })
    }

    pub fn log_path(&self) -> &Path {
        &self.log.path
    }
}

impl Process {
    pub fn spawn(command: &mut Command) -> Result<Self, String> {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = KillOnDrop::spawn(command)?;
        let unread = lines_of(child.0.stderr.take().ok_or("no stderr")?);
        let stdout = Some(read_in_background(child.0.stdout.take().ok_or("no stdout")?));
        Ok(Self { child, log: Pipes { unread, read: RefCell::default(), stdout } })
    }

    /// Reads the log up to the next line that is wanted; `None` if the log ends before. If neither
    /// happens within [`PATIENCE`], the error contains the log.
    pub fn wait_for_line(
        &mut self,
        is_match: impl Fn(&str) -> bool,
    ) -> Result<Option<&str>, String> {
        self.read_until("a line of the log", is_match)
    }

    /// Like [`Process::wait_for_line`]. The error says that it has waited for `what`.
    pub fn read_until(
        &mut self,
        what: &str,
        is_match: impl Fn(&str) -> bool,
    ) -> Result<Option<&str>, String> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let timeout = deadline.saturating_duration_since(Instant::now());
            match self.log.unread.recv_timeout(timeout) {
                Ok(line) => {
                    let is_found = is_match(&line);
                    self.log.read.get_mut().push(line);
                    if is_found {
                        return Ok(self.log.read.get_mut().last().map(String::as_str));
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
                Err(RecvTimeoutError::Timeout) => {
                    return Err(format!("waited {PATIENCE:?} in vain for {what}:\n{}", self.log()));
                }
            }
        }
    }

    /// Waits until the process has exited.
    pub fn finish(&mut self) -> Result<End, String> {
        let what = "the end of the process";
        self.read_until(what, |_| false)?;
        let wait = Wait::new(PATIENCE).every(END_INTERVAL);
        let status = wait.until(what, || self.status().transpose())??;
        let stdout =
            self.log.stdout.take().map(|reader| join_reader(reader, "stdout")).transpose()?;
        let stdout = String::from_utf8_lossy(&stdout.unwrap_or_default()).into_owned();
        Ok(End { status, lines: self.log.read.take(), stdout })
    }
}

/// A process that has exited.
#[derive(Debug)]
pub struct End {
    pub status: ExitStatus,
    /// The lines that it wrote to stderr.
    pub lines: Vec<String>,
    pub stdout: String,
}

impl End {
    pub fn log(&self) -> String {
        self.lines.join("\n")
    }

    /// The exit code. The process must have ended with one.
    pub fn code(&self) -> i32 {
        let code = self.status.code();
        code.unwrap_or_else(|| panic!("{:?}:\n{}", self.status, self.log()))
    }

    /// The signal that ended it.
    pub fn signal(&self) -> Option<i32> {
        self.status.signal()
    }
}

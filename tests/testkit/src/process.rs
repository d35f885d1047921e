//! Starts child processes, sends them signals, and waits for them.
//!
//! [`run()`] and its relatives run a command to completion. A [`KillOnDrop`] runs beside the test,
//! and so does a [`Process`], whose log the test reads.

mod run;

use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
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

/// A process whose standard error is its log.
#[derive(Debug)]
pub struct Process {
    child: KillOnDrop,
    unread: Receiver<String>,
    read: Vec<String>,
    stdout: Option<JoinHandle<io::Result<Vec<u8>>>>,
}

impl Process {
    pub fn spawn(command: &mut Command) -> Result<Self, String> {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = KillOnDrop::spawn(command)?;
        let stderr = BufReader::new(child.0.stderr.take().ok_or("no stderr")?);
        let stdout = read_in_background(child.0.stdout.take().ok_or("no stdout")?);
        let (sender, unread) = mpsc::channel();
        thread::spawn(move || {
            stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { child, unread, read: Vec::new(), stdout: Some(stdout) })
    }

    pub fn pid(&self) -> u32 {
        self.child.0.id()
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
            match self.unread.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    let is_found = is_match(&line);
                    self.read.push(line);
                    if is_found {
                        return Ok(self.read.last().map(String::as_str));
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
                Err(RecvTimeoutError::Timeout) => {
                    return Err(format!("waited {PATIENCE:?} in vain for {what}:\n{}", self.log()));
                }
            }
        }
    }

    /// Reads all lines that have arrived, and returns the log so far.
    pub fn log(&mut self) -> String {
        self.read.extend(self.unread.try_iter());
        self.read.join("\n")
    }

    pub fn signal(&self, which: Signal) -> Result<(), String> {
        signal(&self.child.0, which)
    }

    /// Waits until the process has exited.
    pub fn finish(&mut self) -> Result<End, String> {
        let what = "the end of the process";
        self.read_until(what, |_| false)?;
        let wait = Wait::new(PATIENCE).every(END_INTERVAL);
        let status = wait.until(what, || self.child.0.try_wait().transpose())?;
        let status = status.map_err(|e| e.to_string())?;
        let stdout = self.stdout.take().map(|reader| join_reader(reader, "stdout")).transpose()?;
        let stdout = String::from_utf8_lossy(&stdout.unwrap_or_default()).into_owned();
        Ok(End { status, lines: std::mem::take(&mut self.read), stdout })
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

//! Child processes that end with the test, and their logs.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use rustix::process::{Pid, Signal};

use crate::PATIENCE;

/// A helper process that ends with the test.
#[derive(Debug)]
pub struct KillOnDrop(pub Child);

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
    stdout: Option<JoinHandle<String>>,
}

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the program starts");
        let stderr = BufReader::new(child.stderr.take().expect("piped"));
        let mut stdout = child.stdout.take().expect("piped");
        let (sender, unread) = mpsc::channel();
        thread::spawn(move || {
            stderr.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        let stdout = thread::spawn(move || {
            let mut text = String::new();
            let _ = stdout.read_to_string(&mut text);
            text
        });
        Self { child: KillOnDrop(child), unread, read: Vec::new(), stdout: Some(stdout) }
    }

    pub fn pid(&self) -> u32 {
        self.child.0.id()
    }

    /// Reads the log up to the next line that is wanted; `None` if the log ends before.
    pub fn wait_for_line(&mut self, is_wanted: impl Fn(&str) -> bool) -> Option<&str> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            match self.unread.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(line) => {
                    let is_found = is_wanted(&line);
                    self.read.push(line);
                    if is_found {
                        return self.read.last().map(String::as_str);
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => panic!("hangs:\n{}", self.log()),
            }
        }
    }

    /// Reads all lines that have arrived, and returns the log so far.
    pub fn log(&mut self) -> String {
        self.read.extend(self.unread.try_iter());
        self.read.join("\n")
    }

    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child.0);
        rustix::process::kill_process(pid, signal).expect("the process exists");
    }

    /// Waits until the process has ended.
    pub fn finish(&mut self) -> End {
        self.wait_for_line(|_| false);
        let status = self.child.0.wait().expect("the end of the process");
        let stdout = self.stdout.take().map(|reader| reader.join().expect("stdout"));
        End { status, lines: std::mem::take(&mut self.read), stdout: stdout.unwrap_or_default() }
    }
}

/// A process that has ended.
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

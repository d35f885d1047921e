//! Makes the system calls of a running process fail, or delays them, with strace.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::PATIENCE;
use crate::process::{KillOnDrop, Signal, lines_of, signal, wait_within};
use crate::wait::POLL_INTERVAL;

/// Why system calls can't be made to fail on this machine; `None` if they can.
pub fn missing() -> Option<String> {
    // Under Yama, strace may trace the programs that it starts, but not their siblings.
    let sleeper = KillOnDrop::spawn(Command::new("sleep").arg("60"));
    let Ok(sleeper) = sleeper else { return Some("no process can be started".to_owned()) };
    Injection::start(sleeper.0.id(), "fsync", "error=EIO").err()
}

/// strace, attached to a process. The fault ends when this is dropped.
#[derive(Debug)]
pub struct Injection {
    strace: KillOnDrop,
}

impl Injection {
    /// Applies `fault`, in strace's notation, to the system calls `calls` of a process from now on.
    pub fn start(pid: u32, calls: &str, fault: &str) -> Result<Self, String> {
        Self::on_files(pid, &[], calls, fault)
    }

    /// Like [`Injection::start`], but affects only system calls on `files`. An empty list means all
    /// files. The paths must be canonical.
    pub fn on_files(pid: u32, files: &[PathBuf], calls: &str, fault: &str) -> Result<Self, String> {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-p", &pid.to_string()]);
        strace.args(files.iter().flat_map(|file| [OsStr::new("-P"), file.as_os_str()]));
        Self::attach(strace, calls, fault)
    }

    /// Like [`Injection::start`], for the threads with these names only. strace stops a thread at
    /// each of its system calls, which would hold up a busy one.
    pub fn on_threads(pid: u32, names: &[&str], calls: &str, fault: &str) -> Result<Self, String> {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task")).map_err(|e| e.to_string())?;
        let mut strace = Command::new("strace");
        for thread in threads.flatten() {
            let name = std::fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
            if names.contains(&name.trim_end()) {
                strace.arg("-p").arg(thread.file_name());
            }
        }
        Self::attach(strace, calls, fault)
    }

    fn attach(mut strace: Command, calls: &str, fault: &str) -> Result<Self, String> {
        strace.args(["-e", &format!("trace={calls}"), "-e", &format!("inject={calls}:{fault}")]);
        strace.args(["-o", "/dev/null"]).stdin(Stdio::null()).stderr(Stdio::piped());
        let mut injection = Self { strace: KillOnDrop::spawn(&mut strace)? };
        // strace prints a line when it has attached.
        let lines = lines_of(injection.strace.0.stderr.take().ok_or("no stderr")?);
        let line = lines.recv_timeout(PATIENCE);
        let line = line.map_err(|e| format!("waited in vain for strace to attach: {e}"))?;
        if line.contains("attached") { Ok(injection) } else { Err(format!("strace: {line}")) }
    }
}

impl Drop for Injection {
    fn drop(&mut self) {
        // At SIGINT, strace detaches from the process before it ends.
        let _ = signal(&self.strace.0, Signal::INT);
        let _ = wait_within(&mut self.strace.0, PATIENCE, POLL_INTERVAL);
    }
}

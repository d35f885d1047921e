//! Ends the command that `lock` has started, together with the processes that it has started itself.
//!
//! The command gets no process group of its own. In one, it would miss Ctrl-C and the signals of a supervisor, and could not ask for a
//! password on the terminal.

/// Sends SIGTERM to a process and its descendants, and SIGKILL to those that are left after a second. Another holder of the lock may
/// be at work already, so they get no longer.
#[cfg(unix)]
pub(super) fn end(process: u32) {
    use std::thread;
    use std::time::{Duration, Instant};

    use rustix::process::{Signal, test_kill_process};

    const GRACE: Duration = Duration::from_secs(1);
    const PAUSE: Duration = Duration::from_millis(10);

    let mut left = vec![process];
    signal_with_descendants(&mut left, Signal::TERM);
    let deadline = Instant::now() + GRACE;
    while !left.is_empty() && Instant::now() < deadline {
        thread::sleep(PAUSE);
        left.retain(|id| pid(*id).is_some_and(|pid| test_kill_process(pid).is_ok()));
    }
    signal_with_descendants(&mut left, Signal::KILL);
}

/// Adds the descendants of the processes to them, and sends a signal to all.
#[cfg(unix)]
fn signal_with_descendants(processes: &mut Vec<u32>, signal: rustix::process::Signal) {
    use rustix::process::{Signal, kill_process};

    /// A process that cannot be stopped may start others without end.
    const GENERATIONS_MAX: usize = 64;

    let send = |processes: &[u32], signal: Signal| {
        for pid in processes.iter().copied().filter_map(pid) {
            // The process may have ended, or belong to another user.
            let _ = kill_process(pid, signal);
        }
    };
    let mut generation = processes.clone();
    for _ in 0..GENERATIONS_MAX {
        if generation.is_empty() {
            break;
        }
        // A stopped process starts no child that the list would lack.
        send(&generation, Signal::STOP);
        generation = platform::children_of(&generation);
        generation.retain(|id| !processes.contains(id));
        processes.extend(&generation);
    }
    send(processes, signal);
    send(processes, Signal::CONT);
}

#[cfg(unix)]
fn pid(process: u32) -> Option<rustix::process::Pid> {
    rustix::process::Pid::from_raw(i32::try_from(process).ok()?)
}

/// Ends a process and its descendants at once, since Windows has no signal that asks for it.
#[cfg(windows)]
pub(super) fn end(process: u32) {
    // This fails if the process has ended, or belongs to another user.
    let _ = std::process::Command::new("taskkill")
        .args(["/F", "/T", "/PID"])
        .arg(process.to_string())
        .output();
}

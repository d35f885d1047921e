//! This process's limits, and the state of other processes.

use std::fs;
use std::process::Command;

/// Raises the soft limit on descriptors as far as the system permits, as Go's runtime does. The usual limit, 1,024 on Linux
/// and 256 on macOS, leaves room for few clients. After a failure the old limit applies.
#[cfg(unix)]
pub fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum.into_iter().chain(descriptors_per_process()).min();
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
}

/// The hard limit of macOS is usually "unlimited", and this one applies instead.
#[cfg(target_os = "macos")]
fn descriptors_per_process() -> Option<u64> {
    let name = c"kern.maxfilesperproc";
    let mut limit = libc::c_int::default();
    let mut len = size_of_val(&limit);
    let nothing = std::ptr::null_mut();
    // SAFETY: the call writes at most `len` bytes to `limit`, and sets no new value.
    let status = unsafe {
        libc::sysctlbyname(name.as_ptr(), (&raw mut limit).cast(), &raw mut len, nothing, 0)
    };
    u64::try_from(limit).ok().filter(|_| status == 0)
}

#[cfg(all(unix, not(target_os = "macos")))]
fn descriptors_per_process() -> Option<u64> {
    None
}

/// Has the system kill the process of `command` when the thread that starts it ends, also by SIGKILL. Only Linux does.
pub fn end_with_parent(command: &mut Command) -> &mut Command {
    #[cfg(target_os = "linux")]
    {
        use std::os::unix::process::CommandExt as _;

        use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};
        let parent = getpid();
        let arm = move || {
            set_parent_process_death_signal(Some(Signal::KILL))?;
            // The parent may have ended before that call.
            if getppid() == Some(parent) { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
        };
        // SAFETY: between fork and exec, `arm` only makes two system calls. It neither allocates nor takes a lock.
        unsafe { command.pre_exec(arm) };
    }
    command
}

/// Identifies this boot of the machine, and the namespaces that give processes their ids and times. Only Linux tells.
#[must_use]
pub fn process_scope() -> Option<String> {
    if !crate::is_linux() {
        return None;
    }
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let ids = fs::read_link("/proc/self/ns/pid").ok()?;
    let times = fs::read_link("/proc/self/ns/time").unwrap_or_default();
    Some(format!("{} {} {}", boot.trim(), ids.display(), times.display()))
}

/// Whether a process in [`process_scope`] is neither stopped nor dead, and when it was started, in ticks since the boot.
#[must_use]
pub fn process_state(process: u32) -> Option<(bool, u64)> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let is_running = !matches!(fields.next()?, "T" | "Z" | "X");
    Some((is_running, fields.nth(18)?.parse().ok()?))
}

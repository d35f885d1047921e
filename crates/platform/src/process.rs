//! This process's limits, and the state of other processes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
#[cfg(unix)]
use std::sync::OnceLock;
use std::{fs, io};

/// The soft limit on descriptors before it was first raised. The inner `None` means no limit.
#[cfg(unix)]
static INHERITED_DESCRIPTOR_LIMIT: OnceLock<Option<u64>> = OnceLock::new();

/// Raises the soft limit on descriptors as far as the system permits, as Go's runtime does. The
/// usual limit, 1,024 on Linux and 256 on macOS, allows too few clients. After a failure the old
/// limit applies.
#[cfg(unix)]
pub fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Some(inherited) = crate::Limits::read().open_files else { return };
    let maximum = getrlimit(Resource::Nofile).maximum;
    let current = maximum.into_iter().chain(descriptors_per_process()).min();
    // A seccomp filter may kill the process even for a call that changes nothing.
    if current != Some(inherited) {
        INHERITED_DESCRIPTOR_LIMIT.get_or_init(|| Some(inherited));
        let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    }
}

/// Gives the child process the soft limit that [`raise_descriptor_limit`] has replaced.
#[cfg(unix)]
pub(crate) fn restore_descriptor_limit(command: &mut Command) {
    use std::os::unix::process::CommandExt as _;

    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Some(&current) = INHERITED_DESCRIPTOR_LIMIT.get() else { return };
    let restore = move || {
        // This fails if the hard limit has been lowered below the old soft one.
        let _ = setrlimit(Resource::Nofile, Rlimit { current, ..getrlimit(Resource::Nofile) });
        Ok(())
    };
    // SAFETY: between fork and exec, `restore` only makes two system calls.
    unsafe { command.pre_exec(restore) };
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
    if status == 0 { u64::try_from(limit).ok() } else { None }
}

#[cfg(all(unix, not(target_os = "macos")))]
fn descriptors_per_process() -> Option<u64> {
    None
}

/// Makes the kernel kill the child process when the thread that spawned it exits, even through
/// SIGKILL. Linux only.
pub fn end_with_parent(command: &mut Command) -> &mut Command {
    #[cfg(target_os = "linux")]
    {
        use std::os::unix::process::CommandExt as _;

        use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};
        let parent = getpid();
        let set_death_signal = move || {
            // A sandbox may reject the call. The child then outlives a kill, as on other systems.
            let _ = set_parent_process_death_signal(Some(Signal::KILL));
            // The parent may have exited before that call.
            if getppid() == Some(parent) { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
        };
        // SAFETY: between fork and exec, `set_death_signal` only makes two system calls. It neither
        // allocates nor takes a lock.
        unsafe { command.pre_exec(set_death_signal) };
    }
    command
}

/// What a running process was started with.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ProcessStart {
    /// Its program and arguments.
    pub arguments: Vec<String>,
    /// Its environment variables, each as `NAME=value`.
    pub variables: Vec<String>,
    /// A path that leads to its working directory.
    pub directory: PathBuf,
}

impl ProcessStart {
    /// Reads the arguments, environment and working directory of a process. Linux only.
    ///
    /// # Errors
    /// If there is no such process, or it belongs to another user.
    pub fn of(process: u32) -> io::Result<Self> {
        if !crate::is_linux() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        let read_strings = |name| -> io::Result<Vec<String>> {
            let bytes = fs::read(format!("/proc/{process}/{name}"))?;
            Ok(String::from_utf8_lossy(&bytes).split_terminator('\0').map(Into::into).collect())
        };
        let directory = format!("/proc/{process}/cwd").into();
        Ok(Self {
            arguments: read_strings("cmdline")?,
            variables: read_strings("environ")?,
            directory,
        })
    }
}

/// The name of this machine; empty if it is unknown.
#[cfg(unix)]
#[must_use]
pub fn host_name() -> String {
    let mut name = [0_u8; 256];
    // rustix's `uname` would return uninitialised memory if a seccomp filter rejected the call.
    // SAFETY: the call writes at most as many bytes as the buffer has.
    if unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len()) } != 0 {
        let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        return name.trim_end().to_owned();
    }
    String::from_utf8_lossy(name.split(|byte| *byte == 0).next().unwrap_or_default()).into_owned()
}

/// Identifies this boot of the machine, and the namespaces that give processes their IDs and times.
/// Linux only.
#[must_use]
pub fn process_scope() -> Option<String> {
    if !crate::is_linux() {
        return None;
    }
    let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let pid_namespace = fs::read_link("/proc/self/ns/pid").ok()?;
    let time_namespace = fs::read_link("/proc/self/ns/time").unwrap_or_default();
    Some(format!("{} {} {}", boot_id.trim(), pid_namespace.display(), time_namespace.display()))
}

/// Whether a process in [`process_scope`] is neither stopped nor dead, and when it was started, in
/// ticks since the boot.
#[must_use]
pub fn process_state(process: u32) -> Option<(bool, u64)> {
    let stat = stat_after_name(process)?;
    let mut fields = stat.split_whitespace();
    let is_running = !matches!(fields.next()?, "T" | "Z" | "X");
    Some((is_running, fields.nth(18)?.parse().ok()?))
}

/// The descendants of this process, each after its parent. Linux only.
#[must_use]
pub fn descendants() -> Vec<u32> {
    let pid = std::process::id();
    // If /proc was mounted for another PID namespace, its IDs would name the wrong processes.
    if fs::read_link("/proc/self").ok() != Some(pid.to_string().into()) {
        return Vec::new();
    }
    let mut children = BTreeMap::<u32, Vec<u32>>::new();
    for id in processes() {
        if let Some(parent) = parent_of(id) {
            children.entry(parent).or_default().push(id);
        }
    }
    let mut descendants = children.remove(&pid).unwrap_or_default();
    let mut next = 0;
    while let Some(&parent) = descendants.get(next) {
        descendants.extend(children.remove(&parent).unwrap_or_default());
        next += 1;
    }
    descendants
}

/// Makes this process a subreaper, so that a descendant whose parent exits becomes its child. Linux
/// only.
pub fn adopt_orphans() {
    // A sandbox may reject the call. Orphans then go to init, as on other systems.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

/// A path that starts this process's binary. On Linux it does so even after the file was removed or
/// replaced.
#[must_use]
pub fn own_binary() -> PathBuf {
    let self_exe = PathBuf::from("/proc/self/exe");
    if crate::is_linux() && self_exe.exists() {
        return self_exe;
    }
    // A chroot may lack /proc.
    std::env::current_exe()
        .unwrap_or_else(|_| std::env::args_os().next().unwrap_or_default().into())
}

fn processes() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn parent_of(process: u32) -> Option<u32> {
    stat_after_name(process)?.split_whitespace().nth(1)?.parse().ok()
}

/// The fields that Linux shows for a process after the name of its program. That name is in
/// parentheses, and may be any bytes.
fn stat_after_name(process: u32) -> Option<String> {
    let stat = fs::read(format!("/proc/{process}/stat")).ok()?;
    Some(String::from_utf8_lossy(&stat).rsplit_once(')')?.1.to_owned())
}

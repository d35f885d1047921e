//! Faults of a member's disk. strace makes the system calls of a running process fail or delays
//! them, and a small separate file system is filled.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use harness::process::{KillOnDrop, Signal, signal};

/// The size of the small file system: enough for two segments of the log, and little else.
const MEGABYTES: u32 = 160;
/// The file that takes the remaining space.
const BALLAST: &str = "ballast";

/// Why disks can't be made to fail on this machine; `None` if they can.
pub(super) fn missing() -> Option<String> {
    let sleeper = Command::new("sleep").arg("60").spawn();
    let Ok(mut sleeper) = sleeper else { return Some("no process can be started".to_owned()) };
    let attached = Injection::start(sleeper.id(), "fsync", "error=EIO");
    let _ = sleeper.kill();
    let _ = sleeper.wait();
    attached.err()
}

/// A way for this user to get a mount namespace: options for `unshare` and `nsenter` in addition to `--mount`.
#[derive(Clone, Copy, Debug)]
struct Namespace {
    unshare: &'static [&'static str],
    nsenter: &'static [&'static str],
}

const NAMESPACES: [Namespace; 2] = [
    Namespace { unshare: &[], nsenter: &[] },
    // A user who may not mount may do so as root of a user namespace.
    Namespace { unshare: &["--map-root-user"], nsenter: &["--user", "--preserve-credentials"] },
];

/// strace, attached to a process. The fault ends when this is dropped.
#[derive(Debug)]
pub(super) struct Injection {
    strace: Child,
}

impl Injection {
    /// Applies `fault`, in strace's notation, to the system calls `calls` of a process from now on.
    pub(super) fn start(pid: u32, calls: &str, fault: &str) -> Result<Self, String> {
        let mut strace = Command::new("strace")
            .args(["-f", "-p", &pid.to_string()])
            .args(["-e", &format!("trace={calls}"), "-e", &format!("inject={calls}:{fault}")])
            .args(["-o", "/dev/null"])
            .stdin(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(|e| format!("cannot run strace: {e}"))?;
        // strace prints a line when it has attached.
        let stderr = strace.stderr.take().ok_or("no stderr")?;
        let mut stderr = BufReader::new(stderr);
        let mut line = String::new();
        stderr.read_line(&mut line).map_err(|e| format!("strace: {e}"))?;
        // The rest of its output is read, so that strace does not block at a full pipe.
        std::thread::spawn(move || stderr.lines().for_each(drop));
        let injection = Self { strace };
        if line.contains("attached") { Ok(injection) } else { Err(format!("strace: {line}")) }
    }
}

impl Drop for Injection {
    fn drop(&mut self) {
        // At SIGINT, strace detaches from the process before it ends.
        let _ = signal(&self.strace, Signal::INT);
        let _ = self.strace.wait();
    }
}

/// A small file system that only a member's process sees. It goes away when this is dropped.
#[derive(Debug)]
pub(super) struct SmallDisk {
    keeper: KillOnDrop,
    folder: PathBuf,
    /// The program that runs the server with this file system.
    pub(super) wrapper: PathBuf,
}

impl SmallDisk {
    /// Copies the directory of a stopped member to a file system of `MEGABYTES`. Processes that the wrapper
    /// starts see it in place of the directory. Returns `None` if this user may not mount file systems.
    pub(super) fn take(folder: &Path, binary: &Path) -> Result<Option<Self>, String> {
        let mounted = NAMESPACES.iter().find_map(|how| Self::mount(folder, binary, *how).ok());
        let Some(disk) = mounted else { return Ok(None) };
        let copied = Command::new("cp")
            .arg("-a")
            .args([folder.join("."), disk.inside("")])
            .status()
            .map_err(|e| format!("cannot run cp: {e}"))?;
        if copied.success() { Ok(Some(disk)) } else { Err(format!("cp: {copied}")) }
    }

    fn mount(folder: &Path, binary: &Path, how: Namespace) -> Result<Self, String> {
        // The shell keeps the mount until its standard input is closed.
        let script = format!(
            "mount -t tmpfs -o size={MEGABYTES}m none '{}' && echo mounted && read -r _",
            folder.display()
        );
        let mut keeper = Command::new("unshare")
            .args(how.unshare)
            .args(["--mount", "sh", "-c", &script])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|e| format!("cannot run unshare: {e}"))?;
        let stdout = keeper.stdout.take().ok_or("no stdout")?;
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line).map_err(|e| format!("unshare: {e}"))?;
        let wrapper = folder.with_extension("sh");
        let enter = format!("nsenter {} --mount --target {}", how.nsenter.join(" "), keeper.id());
        let text = format!("#!/bin/sh\nexec {enter} -- '{}' \"$@\"\n", binary.display());
        let disk = Self { keeper: KillOnDrop(keeper), folder: folder.to_owned(), wrapper };
        if line != "mounted\n" {
            return Err("the small file system cannot be mounted".to_owned());
        }
        let written = fs::write(&disk.wrapper, text)
            .and_then(|()| fs::set_permissions(&disk.wrapper, fs::Permissions::from_mode(0o755)));
        written.map_err(|e| format!("{}: {e}", disk.wrapper.display()))?;
        Ok(disk)
    }

    /// A path on the small file system, as seen from outside.
    fn inside(&self, name: &str) -> PathBuf {
        let folder = self.folder.strip_prefix("/").unwrap_or(&self.folder);
        Path::new(&format!("/proc/{}/root", self.keeper.0.id())).join(folder).join(name)
    }

    /// Fills the remaining space.
    pub(super) fn fill(&self) -> Result<(), String> {
        let path = self.inside(BALLAST);
        let mut file = fs::File::create(&path).map_err(|e| format!("{}: {e}", path.display()))?;
        let zeros = vec![0; 64 << 10];
        loop {
            match file.write(&zeros) {
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(format!("{}: {error}", path.display())),
            }
        }
    }

    /// Frees the space again.
    pub(super) fn free(&self) -> Result<(), String> {
        let path = self.inside(BALLAST);
        fs::remove_file(&path).map_err(|e| format!("{}: {e}", path.display()))
    }
}

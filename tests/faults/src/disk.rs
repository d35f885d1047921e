//! Fills the disk of a member, which gets a small file system of its own for that.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::process::{self, KillOnDrop};
use harness::server::write_wrapper;

/// The size of the small file system: enough for two WAL segments, and little else.
const MEGABYTES: u32 = 160;
/// The file that takes the remaining space.
const BALLAST: &str = "ballast";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);

/// A way for this user to get a mount namespace: options for `unshare` and `nsenter` in addition to
/// `--mount`.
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

/// A small file system that only a member's process sees. It goes away when this is dropped.
#[derive(Debug)]
pub(super) struct SmallDisk {
    mount_holder: KillOnDrop,
    dir: PathBuf,
    /// The script that runs the server with this file system.
    pub(super) wrapper: PathBuf,
}

impl SmallDisk {
    /// Copies the directory of a stopped member to a file system of `MEGABYTES`. Processes that the
    /// wrapper starts see it in place of the directory. Returns `None` if this user may not mount
    /// file systems.
    pub(super) fn take(dir: &Path, binary: &Path) -> Result<Option<Self>, String> {
        let mounted =
            NAMESPACES.iter().find_map(|namespace| Self::mount(dir, binary, *namespace).ok());
        let Some(disk) = mounted else { return Ok(None) };
        let paths = [dir.join("."), disk.host_path("")];
        process::succeed(Command::new("cp").arg("-a").args(paths), COMMAND_TIMEOUT)?;
        Ok(Some(disk))
    }

    fn mount(dir: &Path, binary: &Path, namespace: Namespace) -> Result<Self, String> {
        // The shell keeps the mount until its standard input is closed.
        let script = format!(
            "mount -t tmpfs -o size={MEGABYTES}m none '{}' && echo mounted && read -r _",
            dir.display()
        );
        let mut unshare = Command::new("unshare");
        unshare.args(namespace.unshare).args(["--mount", "sh", "-c", &script]);
        unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut mount_holder = KillOnDrop::spawn(&mut unshare)?;
        let lines = process::lines_of(mount_holder.0.stdout.take().ok_or("no stdout")?);
        if lines.recv_timeout(COMMAND_TIMEOUT).as_deref() != Ok("mounted") {
            return Err("the small file system cannot be mounted".to_owned());
        }
        let wrapper = dir.with_extension("sh");
        let options = namespace.nsenter.join(" ");
        let enter = format!("nsenter {options} --mount --target {}", mount_holder.0.id());
        write_wrapper(&wrapper, &format!("{enter} -- '{}'", binary.display()))?;
        Ok(Self { mount_holder, dir: dir.to_owned(), wrapper })
    }

    /// A path on the small file system, as seen from outside.
    fn host_path(&self, name: &str) -> PathBuf {
        let dir = self.dir.strip_prefix("/").unwrap_or(&self.dir);
        Path::new(&format!("/proc/{}/root", self.mount_holder.0.id())).join(dir).join(name)
    }

    /// Fills the remaining space.
    pub(super) fn fill(&self) -> Result<(), String> {
        let path = self.host_path(BALLAST);
        let file = fs::File::options().create(true).append(true).open(&path);
        let mut file = file.map_err(|e| format!("{}: {e}", path.display()))?;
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
        let path = self.host_path(BALLAST);
        fs::remove_file(&path).map_err(|e| format!("{}: {e}", path.display()))
    }
}

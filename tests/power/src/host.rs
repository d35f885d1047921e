//! The host of the member under test: a mount namespace with file systems on recorded disks.
//!
//! The kernel removes the mounts and their loop devices when the last process leaves the namespace,
//! and those processes end with this one, even after SIGKILL. This process must never enter the
//! namespace or open a file there: it serves the disks, so it could wait for itself while it exits.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::{self, JoinHandle};

use harness::process::{self, KillOnDrop};
use harness::server::write_wrapper;

use crate::disk::{Disk, Image};
use crate::{Result, TIMEOUT, fuse};

/// The mount points of the first and the second disk, in the host's directory.
pub(crate) const MOUNT_POINTS: [&str; 2] = ["data", "wal"];

#[derive(Clone, Copy)]
pub(crate) struct FileSystem {
    pub(crate) name: &'static str,
    /// The Debian package with its mkfs.
    package: &'static str,
}

pub(crate) const FILE_SYSTEMS: [FileSystem; 3] = [
    FileSystem { name: "ext4", package: "e2fsprogs" },
    FileSystem { name: "xfs", package: "xfsprogs" },
    FileSystem { name: "btrfs", package: "btrfs-progs" },
];

impl FileSystem {
    /// Makes an empty file system with the default options.
    pub(crate) fn format(self, dir: &Path) -> Result<Image> {
        let mut host = Host::new(dir)?;
        let file = host.attach(&Image::default())?;
        let mut mkfs = host.command(format!("mkfs.{}", self.name));
        process::succeed(mkfs.arg("-q").arg(file), TIMEOUT)
            .map_err(|reason| format!("{reason}\nCheck that {} is installed.", self.package))?;
        Ok(host.shut_down()?.remove(0).current)
    }
}

pub(crate) struct Host {
    /// Holds the namespace until it is killed or its standard input is closed.
    namespace_holder: KillOnDrop,
    dir: PathBuf,
    disks: Vec<JoinHandle<io::Result<Disk>>>,
}

impl Host {
    /// Mounts copies of the images at [`MOUNT_POINTS`].
    pub(crate) fn boot(dir: &Path, file_system: FileSystem, images: &[Image]) -> Result<Self> {
        let mut host = Self::new(dir)?;
        for (image, name) in images.iter().zip(MOUNT_POINTS) {
            let file = host.attach(image)?;
            let mount_point = dir.join(name);
            fs::create_dir_all(&mount_point)?;
            let mut mount = host.command("mount");
            mount.args(["--no-mtab", "-t", file_system.name, "-o", "loop"]);
            process::succeed(mount.args([file, mount_point]), TIMEOUT)?;
        }
        Ok(host)
    }

    fn new(dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir)?;
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "--propagation=private", "sh", "-c", "echo && read -r _"]);
        let mut namespace_holder =
            KillOnDrop::spawn(unshare.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let mut stdout = namespace_holder.0.stdout.take().ok_or("no stdout")?;
        if stdout.read(&mut [0])? == 0 {
            return Err("cannot make a mount namespace".into());
        }
        Ok(Self { namespace_holder, dir: dir.to_owned(), disks: Vec::new() })
    }

    /// Serves a copy of an image, and returns the path of its file in the namespace.
    fn attach(&mut self, image: &Image) -> Result<PathBuf> {
        let file = self.dir.join(format!("disk-{}", self.disks.len()));
        File::create(&file)?;
        let device = File::options().read(true).write(true).open("/dev/fuse");
        let device = device.map_err(|e| format!("/dev/fuse: {e}"))?;
        let mut mount = self.command("mount");
        mount.args(["--no-mtab", "--internal-only", "--no-canonicalize", "-t", "fuse"]);
        mount.args(["-o", fuse::MOUNT_OPTIONS, "power"]).arg(&file);
        if !mount.stdin(device.try_clone()?).status()?.success() {
            return Err("cannot mount through FUSE".into());
        }
        let disk = Disk::new(image.clone());
        self.disks.push(thread::spawn(move || fuse::serve(device, disk)));
        Ok(file)
    }

    /// The arguments with which `nsenter` runs a binary in the namespace, until the thread that has
    /// started it ends.
    fn nsenter_arguments(&self) -> String {
        format!("--mount --target {} setpriv --pdeathsig KILL", self.namespace_holder.0.id())
    }

    pub(crate) fn command(&self, binary: impl AsRef<Path>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(self.nsenter_arguments().split(' ')).arg(binary.as_ref());
        command
    }

    /// Writes a script that runs the server on this host, and returns its path.
    pub(crate) fn wrap(&self, server: &Path) -> Result<PathBuf> {
        let path = self.dir.join("etcd.sh");
        let command = format!("nsenter {} '{}'", self.nsenter_arguments(), server.display());
        write_wrapper(&path, &command)?;
        Ok(path)
    }

    /// Unmounts the disks, and returns them. The host's other processes must have ended.
    pub(crate) fn shut_down(self) -> Result<Vec<Disk>> {
        drop(self.namespace_holder);
        let mut disks = Vec::new();
        for thread in self.disks {
            disks.push(thread.join().map_err(|_| "the thread of a disk has panicked")??);
        }
        Ok(disks)
    }
}

//! The binaries, the disks and the directories of one scenario.

use std::path::PathBuf;

use harness::Cluster;
use harness::server::Member;

use crate::disk::Image;
use crate::host::{FileSystem, Host, MOUNT_POINTS};
use crate::{Result, TIMEOUT};

pub(crate) struct Binaries {
    pub(crate) etcd: PathBuf,
    pub(crate) etcdutl: PathBuf,
}

pub(crate) struct Setup<'a> {
    pub(crate) binaries: &'a Binaries,
    pub(crate) file_system: FileSystem,
    /// Whether `--wal-dir` is on a second disk.
    pub(crate) has_wal_disk: bool,
    pub(crate) dir: PathBuf,
}

impl Setup<'_> {
    pub(crate) fn empty_images(&self) -> Result<Vec<Image>> {
        let disks = if self.has_wal_disk { 2 } else { 1 };
        (0..disks).map(|_| self.file_system.format(&self.dir)).collect()
    }

    pub(crate) fn boot(&self, images: &[Image]) -> Result<Host> {
        Host::boot(&self.dir, self.file_system, images)
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.join(MOUNT_POINTS[0]).join("etcd")
    }

    pub(crate) fn wal_dir(&self) -> PathBuf {
        if self.has_wal_disk {
            self.dir.join(MOUNT_POINTS[1]).join("etcd")
        } else {
            self.data_dir().join("member/wal")
        }
    }

    pub(crate) fn wal_flag(&self) -> Option<String> {
        self.has_wal_disk.then(|| format!("--wal-dir={}", self.wal_dir().display()))
    }

    /// A cluster of one member on this host, which does not run yet.
    pub(crate) fn cluster(&self, host: &Host, member: Member) -> Result<Cluster> {
        let mut cluster = Cluster::new(&host.wrap(&self.binaries.etcd)?, [member], TIMEOUT);
        cluster.nodes[0].plan.flags.extend(self.wal_flag());
        Ok(cluster)
    }
}

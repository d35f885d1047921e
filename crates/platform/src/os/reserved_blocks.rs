//! The blocks that ext4 reserves for a user, who is root by default. `f_bavail` leaves them out.
//!
//! On other file systems, `f_bfree` may include space that no process can use. With overlayfs and
//! NFS, it is unknown which can.

use std::fs::File;
use std::io::{BufRead as _, BufReader, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{StatVfs, major, minor};

use super::credentials::{CAP_SYS_RESOURCE, Credentials};
use crate::fs::Stat as _;

/// The kernel keeps 2% of the clusters for its own metadata, and at most this many.
const KERNEL_CLUSTERS_MAX: u64 = 4096;
/// `f_blocks` lacks the journal and the inode tables, so this allows for more than 2%.
const KERNEL_SHARE_DIVISOR: u64 = 40;
/// Linux gives the initial user namespace this fixed inode number.
const INITIAL_USER_NAMESPACE: &str = "user:[4026531837]";

/// The free blocks of a directory's file system, including the reserved ones. `None` unless this
/// process can certainly use those.
pub(super) fn free_blocks(dir: &Path, stats: &StatVfs) -> Option<u64> {
    if stats.f_bfree <= stats.f_bavail {
        return None;
    }
    let metadata = dir.stat().ok()?;
    let options = ext4_options(metadata.dev())?;
    if !may_use(&options, &Credentials::read()?) || !is_in_initial_user_namespace() {
        return None;
    }
    let dir_blocks = metadata.blocks().saturating_mul(512).checked_div(stats.f_frsize)?;
    Some(stats.f_bfree.saturating_sub(kernel_blocks(stats.f_blocks, dir_blocks)))
}

/// An upper bound of the blocks that not even root can use. With `bigalloc`, a cluster is a power
/// of two of blocks. No call reports that number, but it divides the blocks of any directory.
fn kernel_blocks(total_blocks: u64, dir_blocks: u64) -> u64 {
    let cluster_blocks_max = 1_u64.checked_shl(dir_blocks.trailing_zeros()).unwrap_or(u64::MAX);
    KERNEL_CLUSTERS_MAX.saturating_mul(cluster_blocks_max).min(total_blocks / KERNEL_SHARE_DIVISOR)
}

/// In any other namespace, the IDs and capabilities of a process are not those that ext4 checks.
fn is_in_initial_user_namespace() -> bool {
    match std::fs::read_link("/proc/self/ns/user") {
        Ok(namespace) => namespace == Path::new(INITIAL_USER_NAMESPACE),
        // A kernel without user namespaces has the directory, but not the link.
        Err(error) => {
            error.kind() == ErrorKind::NotFound && Path::new("/proc/self/ns").is_present()
        }
    }
}

/// The options of the file system on a device, if that is ext4 or a predecessor.
fn ext4_options(device: u64) -> Option<String> {
    let device = format!("{}:{}", major(device), minor(device));
    let mounts = BufReader::new(File::open("/proc/self/mountinfo").ok()?);
    // A host may have thousands of mounts, so this stops at the first one of the device.
    let mut lines = mounts.split(b'\n').map_while(Result::ok);
    let line =
        lines.find(|line| line.split(|byte| *byte == b' ').nth(2) == Some(device.as_bytes()));
    parse_ext4_options(&String::from_utf8_lossy(&line?)).map(str::to_owned)
}

/// Parses a line of `mountinfo`; see proc_pid_mountinfo(5).
fn parse_ext4_options(line: &str) -> Option<&str> {
    match line.split_once(" - ")?.1.split(' ').collect::<Vec<_>>()[..] {
        ["ext2" | "ext3" | "ext4", _, options] => Some(options),
        _ => None,
    }
}

/// Whether ext4 lets a process use the reserved blocks. The options name the user and the group
/// unless those are root. The group root has no such right.
fn may_use(options: &str, credentials: &Credentials) -> bool {
    let option = |name: &str| options.split(',').find_map(|option| option.strip_prefix(name));
    let id = |name| option(name).unwrap_or("0").parse::<u32>().ok();
    // Some kernels have this option, with which not even the named user gets the blocks.
    if option("resv_strict").is_some() {
        return false;
    }
    credentials.has(CAP_SYS_RESOURCE)
        || id("resuid=") == Some(credentials.user)
        || id("resgid=").is_some_and(|group| group != 0 && credentials.groups.contains(&group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_blocks_count_only_for_those_who_can_use_them() {
        for (file_system, user, group, capabilities, expected) in [
            ("ext4 /dev/sda rw", 0, 0, 0, true),
            ("ext4 /dev/sda rw", 7, 0, 0, false),
            ("ext4 /dev/sda rw", 7, 7, CAP_SYS_RESOURCE, true),
            ("ext4 /dev/sda rw", 7, 7, !CAP_SYS_RESOURCE, false),
            ("ext3 /dev/sda rw,resuid=7", 7, 7, 0, true),
            ("ext4 /dev/sda rw,resuid=7", 0, 0, 0, false),
            ("ext4 /dev/sda rw,resuid=7,resv_strict", 7, 7, CAP_SYS_RESOURCE, false),
            ("ext4 /dev/sda rw,resuid=x", 0, 0, 0, false),
            ("ext4 /dev/sda rw,resgid=8", 7, 8, 0, true),
            ("ext4 /dev/sda rw,resgid=8", 7, 9, 0, false),
            ("btrfs /dev/sda rw", 0, 0, u64::MAX, false),
            ("overlay overlay rw", 0, 0, u64::MAX, false),
            ("nfs4 ext4 rw", 0, 0, u64::MAX, false),
            ("ext4", 0, 0, u64::MAX, false),
        ] {
            let status = format!(
                "Uid: 1 1 1 {user}\nGid: 1 1 1 1\nGroups: {group}\nCapEff: {capabilities:x}"
            );
            let credentials = Credentials::parse(&status).expect("credentials");
            let line = format!("32 2 8:0 / /data rw,relatime shared:1 - {file_system}");
            let actual =
                parse_ext4_options(&line).is_some_and(|options| may_use(options, &credentials));
            assert_eq!(actual, expected, "{file_system}, {status}");
        }
    }

    #[test]
    fn the_clusters_of_the_kernel_never_count() {
        assert_eq!(kernel_blocks(1 << 30, 1), 4096);
        assert_eq!(kernel_blocks(1 << 30, 3 * 16), 16 * 4096);
        assert_eq!(kernel_blocks(40_000, 1), 1000);
        // A directory with `inline_data` has no blocks.
        assert_eq!(kernel_blocks(40 << 20, 0), 1 << 20);
    }
}

//! LazyFS is a FUSE file system that forgets unsynced writes on command. If the suite finds the program, it repeats its
//! four loads on one member whose data directory is on LazyFS, and drops those writes after each crash.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::process;

/// The last level in the names of these scenarios.
pub(crate) const LEVEL: &str = "LazyFS";

/// The number of scenarios that LazyFS adds to a round.
pub(crate) const SCENARIOS: usize = 4;

/// The program `lazyfs` on `PATH`.
pub(crate) fn find() -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let mut files = std::env::split_paths(&path).map(|folder| folder.join("lazyfs"));
    files.find(|file| file.is_file())?.canonicalize().ok()
}

/// Removes the mounts below a folder. The suite leaves one behind if a member does not come back.
pub(crate) fn unmount_below(folder: &Path) -> Result<(), String> {
    let (Ok(folder), Ok(mounts)) = (folder.canonicalize(), fs::read_to_string("/proc/mounts"))
    else {
        return Ok(());
    };
    for point in mount_points(&mounts, &folder) {
        let mut unmount = Command::new("fusermount3");
        process::succeed(unmount.arg("-uz").arg(point), Duration::from_secs(60))?;
    }
    Ok(())
}

/// The mount points of LazyFS below a folder, from the text of `/proc/mounts`.
fn mount_points(mounts: &str, folder: &Path) -> Vec<PathBuf> {
    let point = |line: &str| {
        let (point, _) = line.split_once(' ')?.1.split_once(" fuse.lazyfs ")?;
        Some(PathBuf::from(point.replace("\\040", " ")))
    };
    mounts.lines().filter_map(point).filter(|point| point.starts_with(folder)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_of_lazyfs_below_the_folder_are_found() {
        let mounts = "lazyfs /my\\040work/tmp/001 fuse.lazyfs rw 0 0
lazyfs /my\\040work/tmp2/001 fuse.lazyfs rw 0 0
tmpfs /my\\040work/tmp/002 tmpfs rw 0 0
";
        let found = mount_points(mounts, Path::new("/my work/tmp"));
        assert_eq!(found, [Path::new("/my work/tmp/001")]);
    }
}

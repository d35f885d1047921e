//! Linux's cache gives up the pages that it is told to, and no others.
#![cfg(target_os = "linux")]

use std::io::Write;
use std::ops::Range;
use std::path::Path;

use platform::{Disk, File, Map, OsDisk, OsFile, WriteBehind};

const MIB: u64 = 1 << 20;
const LEN: u64 = 16 * MIB;

/// A synced file without a name. `None` where no cache can be told apart from the disk, as on a file system in memory.
fn write(name: &str, mut behind: WriteBehind) -> Option<OsFile> {
    let path =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
    let mut file = std::fs::File::create_new(&path).expect("a file");
    OsDisk.remove(&path).expect("a name");
    for piece in 0..LEN / 1024 {
        file.write_all(&[piece as u8; 1024]).expect("a write");
        behind.appended(&file, 1024).expect("a write");
    }
    file.sync_all().expect("a sync");
    let kind = rustix::fs::fstatfs(&file).expect("a file system").f_type;
    let is_known = [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC].contains(&kind);
    (platform::is_linux() && is_known).then(|| file.into())
}

fn covers(ranges: &[Range<u64>], wanted: Range<u64>) -> bool {
    ranges.iter().any(|range| range.start <= wanted.start && wanted.end <= range.end)
}

#[test]
fn evicted_pages_leave_the_cache_and_their_slices_stay_valid() {
    let Some(file) = write("evicted", WriteBehind::cached()) else { return };
    let map = file.map(LEN).expect("a map");
    let slice = map.slice(5 * MIB + 7 * 1024, 1024);
    assert_eq!(slice, [7; 1024]);
    map.evict(4 * MIB..8 * MIB);
    assert!(covers(&map.uncached(1..2 * LEN), 4 * MIB..8 * MIB));
    assert_eq!(slice, [7; 1024]);
    assert_eq!(map.uncached(5 * MIB + 7 * 1024..5 * MIB + 8 * 1024), []);
    map.evict(LEN..2 * LEN);
}

#[test]
fn a_file_that_is_written_behind_leaves_the_cache() {
    let Some(file) = write("behind", WriteBehind::uncached()) else { return };
    let map = file.map(LEN).expect("a map");
    assert!(covers(&map.uncached(0..LEN), 0..LEN - 2 * MIB));
    assert_eq!(map.slice(7 * 1024, 1024), [7; 1024]);
}

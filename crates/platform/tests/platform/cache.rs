//! Tests page cache eviction on Linux, and that buffered reads see direct I/O appends.
#![cfg(target_os = "linux")]
#![expect(unsafe_code, reason = "the maps themselves are read, and a filter is installed")]

use std::io::Write;
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use platform::{CachedRead, Disk, File, Map, Open, OsDisk, OsFile, WriteBehind};

const MIB: u64 = 1 << 20;
const LEN: u64 = 16 * MIB;

/// An unlinked, fsynced file. `None` where no cache can be told apart from the disk, as on a file
/// system in memory.
fn write(name: &str, mut write_behind: WriteBehind) -> Option<OsFile> {
    let path =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
    let mut file = std::fs::File::create_new(&path).expect("a file");
    OsDisk.remove(&path).expect("a name");
    for piece in 0..LEN / 1024 {
        file.write_all(&[piece as u8; 1024]).expect("a write");
        write_behind.appended(&file, 1024).expect("a write");
    }
    file.sync_all().expect("a sync");
    let kind = rustix::fs::fstatfs(&file).expect("a file system").f_type;
    let is_known = [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC].contains(&kind);
    if !platform::is_linux() || !is_known {
        testkit::skip("the page cache, since the file system is neither ext4 nor XFS");
        return None;
    }
    Some(file.into())
}

fn covers(ranges: &[Range<u64>], expected: Range<u64>) -> bool {
    ranges.iter().any(|range| range.start <= expected.start && expected.end <= range.end)
}

#[test]
fn evicted_pages_leave_the_cache_and_their_slices_stay_valid() {
    let Some(file) = write("evicted", WriteBehind::cached()) else { return };
    let map = file.map(LEN).expect("a map");
    // SAFETY: the range is inside the file, which is not written again.
    let slice = unsafe { map.slice_unchecked(5 * MIB + 7 * 1024, 1024) };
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
    // SAFETY: the range is inside the file, which is not written again.
    assert_eq!(unsafe { map.slice_unchecked(7 * 1024, 1024) }, [7; 1024]);
}

#[test]
fn an_uncached_read_reports_whether_it_has_reached_the_disk() {
    let Some(file) = write("direct", WriteBehind::cached()) else { return };
    file.set_len(2 * LEN).expect("a sparse end");
    let read = |offset, first| {
        let mut buf = [9; 4096];
        let reason = file.read_from_disk_at(&mut buf, offset).expect("a read");
        assert_eq!(buf[0], first);
        reason
    };
    assert!(matches!(read(4097, 4), Some(CachedRead::Refused(_))));
    assert!(read(4096, 4).is_none());
    assert!(read(LEN, 0).is_none());
}

#[test]
fn short_appends_bypass_the_cache() {
    let Some(file) = write("bypassed", WriteBehind::uncached()) else { return };
    file.set_len(0).and_then(|()| file.preallocate(MIB)).expect("an empty log");
    for at in 0..100 {
        file.append_for_sync(&[1; 3000], at * 3000)
            .and_then(|()| file.sync_data())
            .expect("a sync");
    }
    assert!(covers(&file.map(MIB).expect("a map").uncached(0..MIB), 0..300_000));
}

#[test]
fn appends_leave_the_bytes_and_the_length_that_writes_leave() {
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("log-{}", std::process::id()));
    let log = OsDisk.open(&path, Open::Truncate(0o600)).expect("a file");
    let reader = OsDisk.open(&path, Open::Read).expect("the file");
    OsDisk.remove(&path).expect("a name");
    let lens = [1, 4094, 1, 4096, 500, 65_536, 65_537, 3000, 200_000, 70_000, 0, 8, 4097];
    // The last appends go beyond the reserved space, which ends within a block.
    let mut expected = vec![0; 1_000_001];
    let mut end = 0;
    log.preallocate(expected.len() as u64).expect("space");
    for (iteration, len) in lens.into_iter().cycle().take(3 * lens.len()).enumerate() {
        let bytes: Vec<u8> = (0..len).map(|at| ((iteration + at) % 251 + 1) as u8).collect();
        let write = if iteration % 9 == 8 { File::write_all_at } else { File::append_for_sync };
        write(&log, &bytes, end as u64).and_then(|()| log.sync_data()).expect("a sync");
        expected.resize(expected.len().max(end + len), 0);
        expected[end..end + len].copy_from_slice(&bytes);
        end += len;
        // This reader keeps the old bytes in the cache.
        let mut actual = vec![9; reader.len().expect("a length") as usize];
        reader.read_exact_at(&mut actual, 0).expect("a read");
        assert!(actual == expected, "after {len} bytes in turn {iteration}");
    }
}

/// Gives this thread a seccomp filter that allows every system call. From inside, it looks like one
/// that kills.
fn install_filter() -> std::io::Result<()> {
    let code = libc::BPF_RET as u16;
    let mut allow = libc::sock_filter { code, jt: 0, jf: 0, k: libc::SECCOMP_RET_ALLOW };
    let program = libc::sock_fprog { len: 1, filter: &raw mut allow };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    let on: libc::c_ulong = 1;
    let unused: libc::c_ulong = 0;
    // SAFETY: the calls only read the program, which outlives them.
    let is_installed = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, unused, unused, unused) == 0
            && libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) == 0
    };
    if is_installed { Ok(()) } else { Err(std::io::Error::last_os_error()) }
}

#[test]
fn a_filter_is_detected_without_the_variables_of_systemd() {
    const NAME: &str = "cache::a_filter_is_detected_without_the_variables_of_systemd";
    const IS_CHILD: &str = "IS_FILTERED_CHILD";
    let program = std::env::current_exe().expect("this program");
    if std::env::var_os(IS_CHILD).is_some() {
        let file = OsDisk.open(&program, Open::Read).expect("a file");
        // A reader asks for the cached pages only of a file that does not fit.
        assert!(file.map(4096).expect("a map").fits_in_cache(1 << 60));
        return;
    }
    let mut child = Command::new(program);
    child.args(["--exact", NAME]).env(IS_CHILD, "1").env_remove("INVOCATION_ID");
    // SAFETY: the function makes two system calls, and neither allocates nor locks.
    unsafe { child.pre_exec(install_filter) };
    let _guard = crate::behaviour::FILE_LOCKS.lock();
    let output = testkit::must(testkit::process::run(&mut child, b"", testkit::PATIENCE));
    let report = output.text();
    assert!(output.code == 0 && report.contains(" 1 passed"), "{report}");
}

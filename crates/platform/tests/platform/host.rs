//! Queries of a host that does not answer, and operations on directories.
#![cfg(target_os = "linux")]
#![expect(unsafe_code, reason = "a seccomp filter has no safe interface")]

use std::io;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use libc::{SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO};
use platform::fs::{self, Stat as _};
use platform::{
    Call, Disk, File, Layer, Layered, Limits, Map, MemDisk, Open, OsDisk, Program, Resources, Usage,
};
use testkit::Scratch;

/// Fails all system calls of this thread with `errno`, except those with which a thread allocates,
/// panics and exits.
fn reject_system_calls(errno: i32) {
    let allowed = [
        libc::SYS_brk,
        libc::SYS_close,
        libc::SYS_exit,
        libc::SYS_exit_group,
        libc::SYS_fcntl,
        libc::SYS_futex,
        libc::SYS_getpid,
        libc::SYS_gettid,
        libc::SYS_madvise,
        libc::SYS_mmap,
        libc::SYS_mprotect,
        libc::SYS_munmap,
        libc::SYS_rt_sigprocmask,
        libc::SYS_sigaltstack,
        libc::SYS_tgkill,
        libc::SYS_write,
    ];
    install_filter(&allowed, SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO | errno.cast_unsigned());
}

/// Gives this thread a seccomp filter with one action for these calls, and one for all others.
fn install_filter(calls: &[libc::c_long], action: u32, default_action: u32) {
    use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
    let instruction = |code: u32, jf, k| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut filter = vec![instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0)];
    for &number in calls {
        filter.push(instruction(BPF_JMP | BPF_JEQ, 1, number as u32));
        filter.push(instruction(BPF_RET, 0, action));
    }
    filter.push(instruction(BPF_RET, 0, default_action));
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    let [on, unused]: [libc::c_ulong; 2] = [1, 0];
    // SAFETY: the calls only read the program, which outlives them.
    let is_installed = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, unused, unused, unused) == 0
            && libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) == 0
    };
    assert!(is_installed, "{}", io::Error::last_os_error());
}

fn query_without_answers(program: &Path, errno: i32) {
    let map = OsDisk.open(program, Open::Read).expect("a file").map(4096).expect("a map");
    reject_system_calls(errno);
    // This needs the page size.
    map.prefetch(0..4096);
    assert!(map.fits_in_cache(1 << 60));
    platform::raise_descriptor_limit();
    assert_eq!(Limits::read(), Limits::default());
    assert_eq!(Usage::read().open_files, 0);
    assert!(Resources::read().processors >= 1);
    assert_eq!(OsDisk.free_bytes(Path::new("/")), None);
    assert_eq!(platform::host_name(), "");
    assert_eq!(platform::process_scope(), None);
    assert!(platform::default_host::find().is_err());
    assert!(platform::uptime() <= platform::uptime());
    Program::find().expect("the path of the program");
}

#[test]
fn no_query_panics_if_the_host_rejects_it() {
    const NAME: &str = "host::no_query_panics_if_the_host_rejects_it";
    const IS_CHILD: &str = "IS_REJECTED_CHILD";
    let program = std::env::current_exe().expect("this program");
    if std::env::var_os(IS_CHILD).is_some() {
        for errno in [libc::ENOSYS, libc::EPERM] {
            std::thread::scope(|scope| {
                drop(scope.spawn(|| query_without_answers(&program, errno)))
            });
        }
        return;
    }
    // Some answers are cached, so the queries need a process in which no other test has run.
    let mut child = Command::new(program);
    child.args(["--exact", NAME]).env(IS_CHILD, "1");
    let _guard = crate::behaviour::FILE_LOCKS.lock();
    let output = testkit::must(testkit::process::run(&mut child, b"", testkit::PATIENCE));
    assert!(output.text().contains("1 passed"), "{}", output.text());
}

#[test]
fn a_child_starts_even_if_it_cannot_be_tied_to_its_parent() {
    let _guard = crate::behaviour::FILE_LOCKS.lock();
    let run = || {
        let rejection = SECCOMP_RET_ERRNO | libc::EPERM.cast_unsigned();
        install_filter(&[libc::SYS_prctl], rejection, SECCOMP_RET_ALLOW);
        platform::end_with_parent(&mut Command::new("true")).status()
    };
    assert!(std::thread::spawn(run).join().expect("no panic").expect("a child").success());
}

/// Fails each call with this error number.
#[derive(Clone, Debug)]
struct Failing(i32);

impl Layer for Failing {
    fn before(&self, _: &Path, _: Call<'_>) -> io::Result<()> {
        Err(io::Error::from_raw_os_error(self.0))
    }
}

#[test]
fn a_directory_that_cannot_be_fsynced_is_accepted_and_a_failed_fsync_is_not() {
    use libc::{EACCES, EDQUOT, EINVAL, EIO, ENOENT, ENOSPC, ENOSYS, EOPNOTSUPP, EPERM, EROFS};
    let sync =
        |errno| Layered::new(MemDisk::new(), Failing(errno)).sync_dir_if_possible(Path::new("/"));
    for errno in [EACCES, EINVAL, ENOSYS, EOPNOTSUPP, EPERM] {
        sync(errno).expect("no fsync was attempted");
    }
    for errno in [EDQUOT, EIO, ENOENT, ENOSPC, EROFS] {
        assert_eq!(sync(errno).expect_err("a failure").raw_os_error(), Some(errno));
    }
    OsDisk.sync_dir_if_possible(Path::new("/proc")).expect("procfs has no fsync");
}

#[test]
fn removing_a_tree_follows_no_symbolic_link() {
    let scratch = Scratch::new("tree");
    let [tree, outside, link] = ["tree", "outside", "link"].map(|name| scratch.join(name));
    for dir in [tree.join("a/b"), outside.clone()] {
        fs::create_dir_all_with_mode(&dir, 0o700).expect("a directory");
        fs::write(dir.join("file"), "").expect("a file");
    }
    assert!(fs::create_dir_all_with_mode(&outside.join("file"), 0o700).is_err());
    assert!(fs::remove_dir_all(outside.join("file")).is_err());
    for link in [&link, &tree.join("a/link")] {
        symlink(&outside, link).expect("a link");
    }
    for path in [&link, &tree] {
        fs::remove_dir_all(path).expect("removed");
        assert!(!path.is_present());
    }
    assert_eq!(OsDisk.list(&outside).expect("a directory"), ["file"]);
}

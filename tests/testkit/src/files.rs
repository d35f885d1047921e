//! Directories for tests.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// The directory of the build's profile, such as `target/debug`. A test's binary is in its
/// directory `build/PACKAGE/HASH/out`.
pub(crate) fn profile_dir() -> PathBuf {
    let test = env::current_exe().expect("the path of the test");
    test.ancestors().nth(5).expect("a folder of cargo").to_owned()
}

/// The directory that cargo keeps for the files of tests, `target/tmp`.
pub(crate) fn scratch_root() -> PathBuf {
    let root = profile_dir().with_file_name("tmp");
    fs::create_dir_all(&root).expect("a folder for tests");
    root
}

/// An empty directory for one test. It is removed with the last clone, unless the test fails.
#[derive(Clone, Debug)]
pub struct Scratch(Arc<RemoveOnDrop>);

#[derive(Debug)]
struct RemoveOnDrop(PathBuf);

impl Scratch {
    pub fn new(name: &str) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = scratch_root().join(format!("{name}-{}-{number}", std::process::id()));
        // An earlier process with the same ID may have failed, and left its files.
        let _ = fs::remove_dir_all(&path);
        fs::create_dir(&path).expect("a scratch directory");
        Self(Arc::new(RemoveOnDrop(path)))
    }

    pub fn path(&self) -> &Path {
        &self.0.0
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.path().join(name)
    }

    /// The data directory of the test's server.
    pub fn data(&self) -> PathBuf {
        self.join("data")
    }
}

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        if !thread::panicking() {
            let _ = fs::remove_dir_all(&self.0);
        }
    }
}

/// Copies a directory with its permissions; runs of zeros become holes.
pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("create");
    let permissions = fs::metadata(from).expect("stat").permissions();
    fs::set_permissions(to, permissions).expect("permissions");
    for entry in fs::read_dir(from).expect("list") {
        let entry = entry.expect("list");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("type").is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            copy_file(&entry.path(), &target);
        }
    }
}

fn copy_file(from: &Path, to: &Path) {
    const BLOCK: usize = 64 << 10;
    let source = fs::File::open(from).expect("open");
    let target = fs::File::create(to).expect("create");
    let len = source.metadata().expect("stat").len();
    target.set_len(len).expect("truncate");
    let zeros = vec![0; BLOCK];
    let mut block = vec![0; BLOCK];
    let mut offset = 0;
    while offset < len {
        // Asks the kernel where the next data is. A file system that does not know reports data
        // everywhere.
        let position = rustix::fs::seek(&source, rustix::fs::SeekFrom::Data(offset));
        let Ok(start) = position else { return };
        offset = start;
        let chunk_len = (len - offset).min(BLOCK as u64) as usize;
        std::os::unix::fs::FileExt::read_exact_at(&source, &mut block[..chunk_len], offset)
            .expect("read");
        if block[..chunk_len] != zeros[..chunk_len] {
            std::os::unix::fs::FileExt::write_all_at(&target, &block[..chunk_len], offset)
                .expect("write");
        }
        offset += chunk_len as u64;
    }
}

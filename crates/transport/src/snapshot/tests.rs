use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier};

use platform::{Call, Disk, Layer, Layered, MemDisk};
use wal::snap::Snapshotter;

use super::{SnapshotDir, Store};

/// Counts the renames, and lets other threads run before each.
#[derive(Clone, Debug, Default)]
struct Renames(Arc<AtomicUsize>);

impl Layer for Renames {
    fn before(&self, _: &Path, call: Call<'_>) -> io::Result<()> {
        if matches!(call, Call::Rename(_)) {
            self.0.fetch_add(1, Ordering::SeqCst);
            (0..3).for_each(|_| std::thread::yield_now());
        }
        Ok(())
    }
}

#[test]
fn transfers_of_one_index_that_end_together_do_not_replace_each_other() {
    const TRANSFERS: usize = 4;
    let disk = Layered::new(MemDisk::new(), Renames::default());
    let dir = Path::new("/snap");
    disk.create_dir_all(dir, 0o700).expect("a directory");
    let store = SnapshotDir::new(Snapshotter::new(disk.clone(), dir));
    for index in 1..=20 {
        let barrier = &Barrier::new(TRANSFERS);
        let files = [(); TRANSFERS].map(|()| store.create(index as u64, 0).expect("a file"));
        std::thread::scope(|scope| {
            for file in files {
                scope.spawn(move || {
                    barrier.wait();
                    file.finish(index as u64).expect("saved");
                });
            }
        });
        assert_eq!(disk.layer().0.load(Ordering::SeqCst), index);
        assert_eq!(disk.list(dir).expect("listed").len(), index);
    }
}

//! Reads a snapshot file.

use std::path::Path;

pub fn run(data: &[u8]) {
    let path = Path::new("/d/0000000000000001-0000000000000001.snap");
    let disk = crate::files::disk_with(path, data);
    let _ = wal::snap::read(&disk, path);
}

//! Counts the bytes that are written to a block device, by all processes and by the file system
//! itself.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::{major, minor, syncfs};

use crate::rounds::Result;

/// The kernel counts sectors of this size, whatever the device uses.
const SECTOR_BYTES: u64 = 512;

/// The bytes written so far to the device that holds `dir`, after all that waits in the page
/// cache. `None` if the file system has no device of its own, as with tmpfs, overlayfs and btrfs.
pub(crate) fn written_bytes(dir: &Path) -> Result<Option<u64>> {
    let dir = File::open(dir)?;
    let device = dir.metadata()?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    if !Path::new(&path).exists() {
        return Ok(None);
    }
    syncfs(&dir)?;
    let bytes = parse(&fs::read_to_string(&path)?);
    Ok(Some(bytes.ok_or(format!("{path} has no count of written sectors"))?))
}

/// Four counters of reads come first, then the writes, the merged writes and the written sectors.
fn parse(counters: &str) -> Option<u64> {
    let sectors: u64 = counters.split_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * SECTOR_BYTES)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn written_sectors_are_counted_and_not_those_read_or_discarded() {
        let counters =
            "   894  159 46614  129  214 1258   2000  480   0 149 627 146 2 24137 16 3 2\n";
        assert_eq!(parse(counters), Some(1_024_000));
        assert_eq!(parse("1 2 3 4 5 6"), None);
        assert_eq!(parse("1 2 3 4 5 6 many"), None);
    }
}

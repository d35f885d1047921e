//! Opens and scans a local copy of a database. A scan releases mapped pages as it goes, which
//! bounds its RSS.

use std::fs::File;
use std::path::Path;

use api::mvccpb::KeyValue;
use backend::Bucket;
use bolt::{ReadTx, Scope};
use mvcc::Rev;
use platform::OsFile;
use prost::Message;

use crate::{Change, Error, Result};

/// How many bytes of pages are read between two releases. The kernel also maps the neighbours of
/// each page.
const WINDOW_BYTES: usize = 1 << 20;

/// A record of the key bucket.
pub(crate) struct KeyRecord<'a> {
    pub(crate) rev: Rev,
    pub(crate) is_delete: bool,
    pub(crate) key: &'a [u8],
    pub(crate) value: &'a [u8],
}

impl<'a> KeyRecord<'a> {
    pub(crate) fn parse(key: &'a [u8], value: &'a [u8]) -> Result<Self> {
        let (rev, is_delete) = Rev::from_key(key).ok_or_else(|| invalid("a malformed revision"))?;
        Ok(Self { rev, is_delete, key, value })
    }

    /// Decodes the record. Its key and value stay in the map. `None` for the empty record that
    /// `--bump-revision` leaves.
    pub(crate) fn change(&self, database: &ReadTx) -> Result<Option<Change>> {
        if self.value.is_empty() {
            return Ok(None);
        }
        let kv = KeyValue::decode(database.lend(self.value)).map_err(invalid)?;
        Ok(Some(Change { is_delete: self.is_delete, kv }))
    }
}

/// Creates an anonymous temporary file, so that a killed process leaves nothing behind.
pub(crate) fn scratch_file(work_dir: &Path) -> Result<File> {
    tempfile::tempfile_in(work_dir).map_err(|error| {
        std::io::Error::other(format!("{work_dir:?}: {}", gotext::os_error(&error))).into()
    })
}

/// Opens the database in a scratch file.
pub(crate) fn open(file: &File) -> Result<ReadTx> {
    bolt::read_file(OsFile::from(file.try_clone()?), "the local copy".as_ref()).map_err(invalid)
}

/// Opens the database in a scratch file, and checks its pages.
pub(crate) fn open_checked(file: &File) -> Result<ReadTx> {
    let database = open(file)?;
    let mut count_bytes_read = page_releaser(&database);
    let page_bytes = database.page_size() as usize;
    let problems = bolt::check_scope(&database, Scope::File, move |checked| {
        if checked == bolt::Checked::Page {
            count_bytes_read(page_bytes);
        }
    });
    match problems.first() {
        Some(corruption) => Err(invalid(corruption)),
        None => Ok(database),
    }
}

/// The storage version of a database; empty for etcd before 3.6. The cluster version rises first in
/// an upgrade. A restore rejects a newer one too, so that takes precedence.
pub(crate) fn storage_version(database: &ReadTx) -> String {
    let reader = backend::Reader::of_file(database.clone());
    let cluster = cluster::load_version(&reader).ok().flatten();
    let storage = cluster::load_storage_version(&reader).ok().flatten();
    let version = storage.max(cluster.filter(|version| version.is_newer_release()));
    version.map(|version| version.to_string()).unwrap_or_default()
}

/// Calls `visit` with each record of the key bucket, in the order of revisions.
pub(crate) fn scan(database: &ReadTx, mut visit: impl FnMut(KeyRecord<'_>) -> Result) -> Result {
    let mut cursor =
        database.cursor(Bucket::Key.name())?.ok_or_else(|| invalid("no bucket of keys"))?;
    let mut count_bytes_read = page_releaser(database);
    while let Some(record) = cursor.next()? {
        visit(KeyRecord::parse(record.key, record.value)?)?;
        count_bytes_read(record.key.len() + record.value.len());
    }
    Ok(())
}

pub(crate) fn invalid(reason: impl ToString) -> Error {
    Error::Snapshot(reason.to_string())
}

/// Returns a function that counts bytes, and releases the pages after each window.
fn page_releaser(database: &ReadTx) -> impl FnMut(usize) {
    let mut total = 0;
    move |bytes| {
        total += bytes;
        if total >= WINDOW_BYTES {
            database.release_pages();
            total = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use platform::OsDisk;

    use super::*;

    /// The resident kilobytes of the map that holds an address.
    fn resident_kb(address: usize) -> usize {
        let contains_address = |line: &str| {
            let (start, end) = line.split(' ').next()?.split_once('-')?;
            let [start, end] = [start, end].map(|hex| usize::from_str_radix(hex, 16).ok());
            Some((start?..end?).contains(&address))
        };
        let maps = std::fs::read_to_string("/proc/self/smaps").expect("the maps");
        let mut lines = maps.lines().skip_while(|line| contains_address(line) != Some(true));
        let size = lines.find_map(|line| line.strip_prefix("Rss:")?.strip_suffix("kB"));
        size.expect("a map").trim().parse().expect("a number")
    }

    #[test]
    fn checking_and_scanning_keep_little_of_a_database_resident() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("db");
        {
            let options = bolt::Options { no_sync: true, ..bolt::Options::default() };
            let mut database = bolt::Db::open(OsDisk, &path, options).expect("a database");
            let mut tx = database.begin_write().expect("a transaction");
            let mut bucket = tx.create_bucket_if_missing(Bucket::Key.name()).expect("a bucket");
            for main in 0..16_000 {
                bucket.put(&Rev::first_of(main).to_key(), &[1; 1900]).expect("a put");
            }
            tx.commit().expect("a commit");
        }
        let database = open_checked(&File::open(&path).expect("a file")).expect("no damage");
        let half_kb = database.size() as usize >> 11;
        let scanned = scan(&database, |record| {
            assert!(
                record.rev.main % 3000 != 0 || resident_kb(record.value.as_ptr().addr()) < half_kb
            );
            Ok(())
        });
        scanned.expect("a scan");
    }
}

//! Writes and reads the file with our `bolt`.

use std::path::Path;

use bolt::raw::RawFile;
use bolt::{Bucket, BucketMut, BucketStats, Db, Options, ReadTx, WriteTx};
use platform::{Disk as _, Open, OsDisk};

use super::Result;
use super::model::{Change, Edit};

/// What a file is like after a commit.
#[derive(Clone, Copy)]
pub(super) struct State {
    /// The levels of the deepest tree, without those of the buckets around it.
    pub(super) depth: u64,
    pub(super) has_checksums: bool,
}

/// Whether there is a file with a freelist. Neither side may have it open.
pub(super) fn has_free_list(path: &Path) -> bool {
    RawFile::open(&OsDisk, path).is_ok_and(|file| file.has_freelist())
}

pub(super) fn open(path: &Path, page_size: u32) -> Result<Db<OsDisk>> {
    Ok(Db::open(OsDisk, path, Options { page_size, no_sync: true, ..Options::default() })?)
}

pub(super) fn commit(db: &mut Db<OsDisk>, changes: &[Change]) -> Result {
    let mut tx = db.begin_write()?;
    for change in changes {
        match change {
            Change::Drop(path) => {
                match path.rsplit_once('/') {
                    Some((outer, name)) => {
                        open_bucket(&mut tx, outer)?.delete_bucket(name.as_bytes())?
                    }
                    None => tx.delete_bucket(path.as_bytes())?,
                };
            }
            Change::Edit { path, fill, edits } => {
                let mut bucket = open_bucket(&mut tx, path)?;
                bucket.set_fill_percent(*fill);
                for edit in edits {
                    match edit {
                        Edit::Put(key, value) => bucket.put(key.as_bytes(), value.as_bytes())?,
                        Edit::Delete(key) => bucket.delete(key.as_bytes()).map(drop)?,
                        Edit::Sequence(number) => bucket.set_sequence(*number),
                    }
                }
            }
        }
    }
    Ok(tx.commit()?)
}

/// The bucket at a path. It and those around it are made if they are missing.
fn open_bucket<'tx>(tx: &'tx mut WriteTx<'_, OsDisk>, path: &str) -> Result<BucketMut<'tx>> {
    let mut names = path.split('/').map(str::as_bytes);
    let mut bucket = tx.create_bucket_if_missing(names.next().unwrap_or_default())?;
    for name in names {
        bucket.create_bucket_if_missing(name)?;
        bucket = bucket.into_bucket(name)?.ok_or("a new bucket is missing")?;
    }
    Ok(bucket)
}

/// Reads the last commit without the file's lock, which the side whose turn it is holds.
fn read(path: &Path) -> Result<ReadTx> {
    Ok(bolt::read_file(OsDisk.open(path, Open::Read)?, path)?)
}

/// Fails if the file is corrupted, or if it has a page on which bbolt cannot go on writing.
pub(super) fn inspect(path: &Path) -> Result<State> {
    let tx = read(path)?;
    if let Some(corruption) = bolt::check(&tx).first() {
        return Err(format!("the file is damaged: {corruption}").into());
    }
    if let Some(page) = bolt::malformed_pages(&tx)?.first() {
        return Err(format!("the file is misshapen: {page}").into());
    }
    Ok(State { depth: depth(&bolt::stats(&tx)?), has_checksums: tx.has_checksums() })
}

fn depth(bucket: &BucketStats<'_>) -> u64 {
    bucket.children.iter().map(depth).fold(bucket.own.depth, u64::max)
}

/// All rows, in the form that `conformance/releases/turns` describes.
pub(super) fn list(path: &Path) -> Result<String> {
    let mut text = Vec::new();
    list_bucket(&read(path)?.root()?, &mut text)?;
    Ok(String::from_utf8(text)?)
}

fn list_bucket(bucket: &Bucket<'_>, text: &mut Vec<u8>) -> Result {
    let mut cursor = bucket.cursor();
    while let Some(row) = cursor.next()? {
        text.extend_from_slice(row.key);
        text.push(b' ');
        match cursor.bucket()? {
            Some(inner) => {
                text.extend_from_slice(format!("{{ {}\n", inner.sequence()).as_bytes());
                list_bucket(&inner, text)?;
                text.push(b'}');
            }
            None => text.extend_from_slice(row.value),
        }
        text.push(b'\n');
    }
    Ok(())
}

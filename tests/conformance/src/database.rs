//! Reads and changes the database of a member that does not run.

use std::path::Path;

use platform::OsDisk;

/// A key and its value.
pub(crate) type Row = (Vec<u8>, Vec<u8>);

/// The rows of a bucket; none if there is no such bucket.
pub(crate) fn rows(dir: &Path, bucket: &[u8]) -> Result<Vec<Row>, String> {
    with_db(dir, |db| {
        let tx = db.begin_read();
        let mut rows = Vec::new();
        let Some(mut cursor) = tx.cursor(bucket)? else { return Ok(rows) };
        let mut next = cursor.first()?;
        while let Some(item) = next {
            rows.push((item.key.to_vec(), item.value.to_vec()));
            next = cursor.next()?;
        }
        Ok(rows)
    })
}

/// Writes rows into the bucket of keys.
pub(crate) fn put_keys(dir: &Path, rows: &[Row]) -> Result<(), String> {
    with_db(dir, |db| {
        let mut tx = db.begin_write()?;
        let mut bucket = tx.bucket(b"key")?.ok_or("no bucket of keys")?;
        rows.iter().try_for_each(|(key, value)| bucket.put(key, value))?;
        Ok(tx.commit()?)
    })
}

type Failure = Box<dyn std::error::Error>;

fn with_db<T>(
    dir: &Path,
    work: impl FnOnce(&mut bolt::Db<OsDisk>) -> Result<T, Failure>,
) -> Result<T, String> {
    let path = dir.join("member/snap/db");
    let open_and_work = || work(&mut bolt::Db::open(OsDisk, &path, bolt::Options::default())?);
    open_and_work().map_err(|error| format!("{}: {error}", path.display()))
}

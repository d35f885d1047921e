//! The commands `bbolt buckets`, `keys` and `get`.

use bolt::{Bucket, ReadTx};
use cobra::Input;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};

use super::encoding::Encoding;
use super::open;
use crate::command::Out;
use crate::corruption::explain;
use crate::failure::{Failure, Result};
use crate::records::{self, Direction};

pub(crate) fn list(input: &Input, out: Out<'_>) -> Result {
    write_names(&open(input)?, out)
}

/// Writes the names of the top-level buckets.
pub(crate) fn write_names(file: &ReadTx, out: Out<'_>) -> Result {
    write_keys(find(file, &[])?, Encoding::Bytes, out)
}

pub(crate) fn keys(input: &Input, out: Out<'_>) -> Result {
    write_keys(find(&open(input)?, &input.args[1..])?, Encoding::of(input, "format")?, out)
}

pub(crate) fn get(input: &Input, out: Out<'_>) -> Result {
    let (key, names) = input.args[1..].split_last().expect("the table requires a key");
    let key = match input.text("parse-format").as_str() {
        "ascii-encoded" => key.clone(),
        "hex" => HEXLOWER_PERMISSIVE
            .decode(key)
            .map_err(Failure::context("the key is not hexadecimal"))?,
        name => return Err(Failure::new(format!("parseBytes: unsupported format: {name}"))),
    };
    if key.is_empty() {
        return Err(Failure::new("key is required: key required"));
    }
    let file = open(input)?;
    let value = find(&file, names)?.get(&key).map_err(explain)?.ok_or_else(|| {
        let quoted = gotext::quote(&key);
        let hex = HEXLOWER.encode(&key);
        Failure::new(format!("Error key not found for key: {quoted} hex: \"{hex}\""))
    })?;
    Encoding::of(input, "format")?.write_line(out, value)
}

/// Descends through nested buckets.
fn find<'a>(file: &'a ReadTx, names: &[Vec<u8>]) -> Result<Bucket<'a>> {
    names.iter().try_fold(file.root().map_err(explain)?, |outer, name| {
        outer.bucket(name).map_err(explain)?.ok_or_else(|| Failure::new("bucket not found"))
    })
}

fn write_keys(bucket: Bucket<'_>, encoding: Encoding, out: Out<'_>) -> Result {
    records::iter(bucket, Direction::Forward)
        .try_for_each(|record| encoding.write_line(out, record.map_err(explain)?.key))
}

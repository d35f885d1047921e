//! The commands of bbolt's own tool, which work on any bbolt file. Their first argument is the
//! file, which they only read.
//!
//! DIFF(etcd): if the file is in use, bbolt's tool waits forever in some commands, and takes no
//! lock in the others.

pub(crate) mod buckets;
pub(crate) mod check;
pub(crate) mod compact;
pub(crate) mod encoding;
mod lost_records;
pub(crate) mod meta;
mod output_file;
pub(crate) mod pages;
pub(crate) mod stats;
pub(crate) mod surgery;

use std::path::Path;

use bolt::ReadTx;
use bolt::raw::RawFile;
use cobra::Input;
use platform::fs;

use crate::database::{self, LockTimeout};
use crate::failure::{Failure, Result};

fn source(input: &Input) -> Result<&Path> {
    let path = super::path(&input.args[0]);
    if matches!(fs::exists(path), Ok(false)) {
        let path = super::quoted(path);
        return Err(Failure::new(format!("source database file {path} doesn't exist")));
    }
    Ok(path)
}

fn open(input: &Input) -> Result<ReadTx> {
    database::open_unchecked(source(input)?, LockTimeout::of(input))
}

fn open_raw(input: &Input) -> Result<RawFile> {
    database::open_raw(source(input)?, LockTimeout::of(input))
}

//! Keeps commands from taking the data of a newer release for corrupted.

use std::path::Path;

use backend::Reader;
use bolt::ReadTx;
use datadir::survey::NewerVersion;

use crate::failure::{Failure, Result};

const ADVICE: &str = "No file was changed. Keep the data, and use the etcd and etcdutl of that release. \
    To return to quorate, see \"Upgrade to etcd 3.8, and return\" in docs/migrate/other-releases.md.";

/// Fails if a newer release has written this database.
pub(crate) fn reject_file(file: &ReadTx) -> Result {
    reject(file.path(), NewerVersion::of_database(&Reader::of_file(file.clone())))
}

/// Fails if `newer` was found in the file or data directory at `path`.
pub(crate) fn reject(path: &Path, newer: Option<NewerVersion>) -> Result {
    let Some(newer) = newer else { return Ok(()) };
    let message = format!(
        "{} was written by etcd {}, a newer release whose format this etcdutl cannot check",
        path.display(),
        newer.version().major_minor()
    );
    Err(Failure::new(message).with_advice(ADVICE))
}

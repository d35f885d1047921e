//! The command `migrate`: changes the storage version of a data directory, so that another release
//! opens it.

use api::etcdserverpb::DowngradeVersionTestRequest;
use api::internal::{InternalRequestRef, OpRef};
use backend::Backend;
use cluster::Version;
use cobra::Input;
use datadir::DataDir;
use datadir::survey::WalContents;
use platform::OsDisk;
use prost::Message as _;
use raft::{Entry, EntryType};

use crate::database::{self, Database, LockTimeout};
use crate::failure::{Failure, Result};
use crate::{log, progress};

pub(crate) fn run(input: &Input) -> Result {
    let target = parse_target(&input.text("target-version")).map_err(Failure::arguments)?;
    let dir = database::data_dir(super::path(input.bytes("data-dir")));
    let (mut database, _wal_lock) = Database::open_member(&dir, LockTimeout::of(input))?;
    let current = storage_version(&database.backend)?;
    let version = [("storage-version", target.major_minor().into())];
    if current == target {
        log::info("storage version up-to-date", &version);
        return Ok(());
    }
    let min_version = progress::step("reading the log", || wal_min_version(&dir))?;
    let steps = match plan(current, target, min_version) {
        Err(reason) if !input.bool("force") => return Err(Failure::new(reason)),
        steps => steps,
    };
    // The formats of all supported versions differ only in this record.
    cluster::save_storage_version(target.storage(), &mut database.backend);
    database.commit()?;
    match steps {
        Ok(steps) => {
            for step in steps {
                log::info(
                    "updated storage version",
                    &[("new-storage-version", step.to_string().into())],
                );
            }
        }
        Err(reason) => {
            log::info("normal migrate failed, trying with force", &[("error", reason.into())]);
            match target.storage() {
                Some(_) => log::warn("forcefully set storage version", &version),
                None => log::warn("forcefully cleared storage version", &[]),
            }
        }
    }
    Ok(())
}

fn parse_target(text: &str) -> std::result::Result<Version, String> {
    let quoted = gotext::quote(text.as_bytes());
    let Some((major, minor)) = text.split_once('.').filter(|(_, minor)| !minor.contains('.'))
    else {
        return Err(format!("wrong target version format, expected \"X.Y\", got {quoted}"));
    };
    for number in [major, minor] {
        gotext::parse_int(number, 10)
            .map_err(|error| format!("failed to parse target version: {error}"))?;
    }
    let target =
        Version::parse(&format!("{text}.0")).filter(|target| *target >= Version::STORAGE_MIN);
    target.ok_or_else(|| format!("target version {quoted} not supported. Minimal \"3.5\""))
}

/// Databases have stored their version since 3.6, and the term of the last applied entry since 3.5.
fn storage_version(backend: &Backend) -> Result<Version> {
    match cluster::load_storage_version(&backend.reader())? {
        Some(version) => Ok(version),
        None if backend.consistent_index().term > 0 => Ok(Version::STORAGE_MIN),
        None => Err(Failure::new("missing term information")
            .with_advice("The data directory is older than etcd 3.5. Run etcd 3.5 on it first.")),
    }
}

/// The versions that the database passes through, or etcd's reason why it can't reach the target.
fn plan(
    current: Version,
    target: Version,
    min_version: Option<Version>,
) -> std::result::Result<Vec<Version>, String> {
    let steps = current
        .migration_steps(target)
        .map_err(|reason| format!("cannot create migration plan: {reason}"))?;
    match min_version {
        Some(min_version) if target < current && target < min_version => Err(format!(
            "cannot downgrade storage, WAL contains newer entries, as the target version ({target}) is lower than the \
             version ({min_version}) detected from WAL logs"
        )),
        _ => Ok(steps),
    }
}

/// The oldest release that can apply the entries after the last snapshot; `None` if each supported
/// release can.
fn wal_min_version(dir: &DataDir<OsDisk>) -> Result<Option<Version>> {
    let wal = WalContents::read(dir, 0).and_then(|wal| wal.ok_or(wal::Error::FileNotFound));
    let wal = wal.map_err(Failure::context("failed to read wal"))?;
    Ok(wal.replay().entries.iter().filter_map(entry_min_version).max())
}

/// `raft_internal.proto` has one request that is newer than 3.5. It came with 3.6, and names a
/// version itself.
fn entry_min_version(entry: &Entry) -> Option<Version> {
    match (entry.entry_type, InternalRequestRef::decode(&entry.data).ok()?.op?) {
        (EntryType::Normal, OpRef::DowngradeVersionTest(message)) => {
            let request = DowngradeVersionTestRequest::decode(message).unwrap_or_default();
            Version::parse(&request.ver).max(Some(Version::new(3, 6, 0)))
        }
        _ => None,
    }
}

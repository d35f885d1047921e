//! The command `defrag`: rewrites the database of a stopped member without its free pages.

use std::path::Path;
use std::time::Instant;

use cobra::Input;
use platform::fs;
use platform::{Disk, OsDisk};
use serde_json::Value;

use crate::database::{self, Database, LockTimeout};
use crate::failure::{Failure, Result};
use crate::{log, progress};

/// The maximum number of bytes copied in one transaction.
const TX_BYTES_MAX: usize = 16 << 20;

pub(crate) fn run(input: &Input) -> Result {
    let data_dir = super::path(input.bytes("data-dir"));
    defragment(data_dir, LockTimeout::of(input)).map_err(|failure| {
        failure.map_message(|message| {
            let (reason, details) = message.split_at(message.find('\n').unwrap_or(message.len()));
            format!("Failed to defragment etcd data[{}] ({reason}){details}", data_dir.display())
        })
    })
}

fn defragment(data_dir: &Path, timeout: LockTimeout) -> Result {
    let dir = database::data_dir(data_dir);
    let (database, _wal_lock) = Database::open_member(&dir, timeout)?;
    let path = &dir.database_path();
    let old = fs::metadata(path).map_err(Failure::disk("stat", path))?;
    let describe = |size: u64| -> Vec<(&str, Value)> {
        vec![
            ("path", path.to_string_lossy().into()),
            ("current-db-size-bytes", size.into()),
            ("current-db-size", gotext::size(size).into()),
        ]
    };
    let started_at = Instant::now();
    let size_before = database.backend.size();
    log::info("defragmenting", &describe(size_before));
    let rewrite = if platform::is_unix() { replace_while_open } else { replace_after_closing };
    let (size, _lock) = progress::step("rewriting the database", || rewrite(database))?;
    // DIFF(etcd): the upstream tool leaves the new file owned by the invoking user, so a member
    // can't open it after `sudo etcdutl defrag`.
    database::warn_if_chown_failed(platform::keep_owner(path, &old), "it");
    let mut fields = describe(size);
    let change = size.cast_signed() - size_before.cast_signed();
    fields.push(("current-db-size-bytes-diff", change.into()));
    fields.push(("took", gotext::std_duration(started_at.elapsed()).into()));
    log::info("finished defragmenting directory", &fields);
    Ok(())
}

/// Returns the new size, and the database, which stays locked.
fn replace_while_open(mut database: Database) -> Result<(u64, Option<Database>)> {
    database.backend.handle_committed(database.committer.defrag()?);
    Ok((database.backend.size(), Some(database)))
}

/// Windows cannot replace a file that is mapped. If a member opens the old file after it was
/// closed, Windows rejects the replacement.
fn replace_after_closing(database: Database) -> Result<(u64, Option<Database>)> {
    let path = database.committer.view().path().to_owned();
    // A member removes files with such a name that a crash has left behind.
    let temporary = path.with_file_name("db.tmp.0");
    let replace = || {
        let page_size = database.committer.view().page_size();
        let options = bolt::Options { page_size, no_sync: true, ..bolt::Options::default() };
        let mut copy = bolt::Db::open(OsDisk, &temporary, options)?;
        bolt::compact(&database.committer.view(), &mut copy, TX_BYTES_MAX)?;
        copy.sync()?;
        let size = copy.begin_read().size();
        drop((copy, database));
        fs::rename(&temporary, &path).map_err(Failure::disk("rename", &temporary))?;
        let dir = path.parent().unwrap_or(&path);
        OsDisk.sync_dir_if_possible(dir).map_err(Failure::disk("sync", dir))?;
        Ok((size, None))
    };
    replace().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

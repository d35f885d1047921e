//! The command `verify`: compares each page of a database with its checksum, and names the rows on the damaged ones.

mod contents;

use std::collections::BTreeSet;

use api::key_value::KeyValueRef;
use backend::Bucket;
use bolt::raw::{PageKind, RawFile};
use bolt::{Hole, Scope};
use cobra::Input;
use mvcc::Rev;

use super::{Out, db_path};
use crate::database::{self, LockTimeout};
use crate::failure::{Failure, Result};
use crate::{damage, progress};

const ADVICE: &str = "The file was not changed, and no member serves it. If it is a backup, use another one.\n\
    If the other members have --self-heal, start this one with it, too. If you have a backup store, run `etcdutl backup repair`.\n\
    If the other members are sound, you can replace this one: `etcdctl member remove`, `etcdctl member add`, and a start with an empty data directory.\n\
    Otherwise restore a backup, with `etcdutl snapshot restore`. Without one, see \"Save the only copy\" in docs/tasks/checksums.md.";
const MISSING: &str = "Name the folder that holds `member`, or a database file. If the database is gone, see \"Repair\" in docs/tasks/checksums.md.";

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let path = db_path(input);
    let timeout = LockTimeout::of(input);
    let file = database::open_unchecked(&path, timeout).map_err(|failure| match path.exists() {
        true => failure,
        false => failure.with_advice(MISSING),
    })?;
    let damages = damage::find(&file, Scope::File);
    if damages.is_empty() {
        contents::check(input, &file)?.report(input, out)?;
        let misshapen = bolt::misshapen_pages(&file)?;
        misshapen.iter().try_for_each(|page| writeln!(out, "{page}."))?;
        if !misshapen.is_empty() {
            return Err(Failure::new("etcd can panic when it changes these pages"));
        }
        let verdict = match file.is_sealed() {
            true => "all pages match their checksums",
            false => {
                "the pages are well-formed, but have no checksums until a member starts on the file"
            }
        };
        return Ok(writeln!(out, "OK: {verdict}")?);
    }
    let holes = progress::step("finding the rows of the damaged pages", || file.holes());
    let raw = database::open_raw(&path, timeout)?;
    for hole in &holes {
        let page = hole.damage.page;
        let what = &hole.damage.what;
        writeln!(out, "page {page}: {what}. It holds {}.", mvcc::describe_hole(hole))?;
        for (revision, key) in likely_keys(&raw, hole) {
            writeln!(out, "  revision {revision}: {}", gotext::quote(key))?;
        }
    }
    let located: BTreeSet<u64> = holes.iter().map(|it| it.damage.page).collect();
    for damage in damages.iter().filter(|damage| !located.contains(&damage.page)) {
        writeln!(out, "page {}: {}.", damage.page, damage.what)?;
    }
    let message = format!(
        "{} is damaged. Any keys above are read from the damaged pages, and may be wrong",
        path.display()
    );
    Err(Failure::new(message).with_advice(ADVICE))
}

/// The revisions and keys that a damaged leaf still shows. Rows that belong elsewhere are from an older or a misplaced write.
fn likely_keys<'a>(file: &'a RawFile, hole: &Hole) -> Vec<(i64, &'a [u8])> {
    let page = file.page(hole.damage.page).ok();
    let page =
        page.filter(|it| it.header.kind() == PageKind::Leaf && hole.bucket == [Bucket::Key.name()]);
    let rows = page.and_then(|page| page.leaf_rows().ok()).into_iter().flatten().flatten();
    rows.filter(|row| *row.key >= *hole.from && hole.to.as_deref().is_none_or(|to| row.key < to))
        .filter_map(|row| {
            Some((Rev::from_key(row.key)?.0.main, KeyValueRef::decode(row.value).ok()?.key))
        })
        .collect()
}

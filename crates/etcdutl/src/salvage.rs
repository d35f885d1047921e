//! Salvages a corrupted database: recognises etcd's records, and describes what is lost.

use api::key_value::KeyValueRef;
use api::leasepb::Lease;
use api::wire::Encode;
use backend::{AUTH_ENABLED_KEY, Bucket, CONSISTENT_INDEX_KEY};
use bolt::raw::RawFile;
use bolt::salvage::{KeyValue, Loss, Salvage, Schema, State};
use cluster::Version;
use datadir::invariants::check_record;
use mvcc::{Rev, SCHEDULED_COMPACT_KEY};
use prost::Message;

use crate::command::Out;
use crate::failure::Result;
use crate::progress;

/// How many corrupted pages are named for one range of records.
const PAGES_NAMED_MAX: usize = 10;

const ROOT_LOST_ADVICE: &str = "The user root is lost, so the salvage can only be managed if --disable-auth turns authentication off. \
    Keep other clients away from the member until you have added the users, and have run `etcdctl auth enable`.";

/// The records of etcd's buckets.
struct EtcdSchema;

impl Schema for EtcdSchema {
    fn buckets(&self) -> Vec<&'static [u8]> {
        Bucket::ALL.map(Bucket::name).into()
    }

    fn accepts(&self, name: &[u8], key: &[u8], value: &[u8]) -> bool {
        let bucket = Bucket::ALL.into_iter().find(|bucket| bucket.name() == name);
        // The version of a later release is not corruption. Without it, this release would take the
        // file for one of its own.
        let is_version = || str::from_utf8(value).ok().and_then(Version::parse).is_some();
        bucket.is_none_or(|bucket| {
            check_record(bucket, key, value).is_ok()
                || (matches!(bucket, Bucket::Meta | Bucket::Cluster) && is_version())
        })
    }

    /// A put has its revision twice: in the record's key, and in its value.
    fn guesses(&self, name: &[u8], key: &[u8], value: &[u8]) -> Vec<KeyValue> {
        if name != Bucket::Key.name() {
            return Vec::new();
        }
        let put = KeyValueRef::decode(value).ok().filter(|kv| kv.mod_revision > 0);
        let Some(put) = put else { return Vec::new() };
        let key_revision = Rev::from_key(key).map(|(rev, _)| rev);
        let sub = key.last_chunk().map_or(0, |sub| u32::from_be_bytes(*sub).into());
        let mut revisions = Vec::from_iter(key_revision);
        revisions.push(Rev { main: put.mod_revision, sub });
        revisions.sort();
        let record = |rev: Rev| {
            (rev.to_key().to_vec(), KeyValueRef { mod_revision: rev.main, ..put }.encode_to_vec())
        };
        revisions.into_iter().map(record).collect()
    }

    /// A revision never changes, and an old lease only expires. An old user or role could give
    /// access that was taken away.
    fn bucket_of(&self, key: &[u8], value: &[u8]) -> Option<&'static [u8]> {
        if check_record(Bucket::Key, key, value).is_ok() {
            return Some(Bucket::Key.name());
        }
        let lease = Lease::decode(value).ok()?;
        if lease.id.to_be_bytes() == key { Some(Bucket::Lease.name()) } else { None }
    }
}

/// Determines what can be salvaged from an etcd database.
pub(crate) fn plan(file: &RawFile) -> Salvage<'_> {
    progress::step("finding the rows that can be kept", || Salvage::plan(file, &EtcdSchema))
}

/// Like [`plan`], for any bbolt file.
pub(crate) fn plan_for_any(file: &RawFile) -> Salvage<'_> {
    progress::step("finding the rows that can be kept", || Salvage::plan(file, &()))
}

/// Describes what a salvage corrects, and names each range of records that it may lose.
pub(crate) fn describe(salvage: &Salvage<'_>, out: Out<'_>) -> Result {
    for page in &salvage.corrected {
        writeln!(out, "Page {page} is damaged, and the salvage corrects it.")?;
    }
    match salvage.state {
        State::Last => {}
        State::OnlyMeta => writeln!(
            out,
            "A meta page is destroyed, so the salvage may lack the file's last transaction."
        )?,
        State::Previous => writeln!(
            out,
            "The list of buckets is damaged, so the salvage lacks the file's last transaction."
        )?,
        State::Unknown => writeln!(
            out,
            "No meta page leads to a complete list of buckets, so the salvage may lack any of the latest transactions. Check the users and roles."
        )?,
    }
    for loss in salvage.losses() {
        describe_loss(salvage, loss, out)?;
    }
    if lacks_root_user(salvage) {
        writeln!(out, "{ROOT_LOST_ADVICE}")?;
    }
    Ok(())
}

/// Whether authentication is on in the copy, although it has no user who can add users or turn it
/// off.
pub(crate) fn lacks_root_user(salvage: &Salvage<'_>) -> bool {
    salvage.get(Bucket::Auth.name(), AUTH_ENABLED_KEY) == Some(&[1])
        && salvage.get(Bucket::AuthUsers.name(), b"root").is_none()
}

fn describe_loss(salvage: &Salvage<'_>, loss: &Loss, out: Out<'_>) -> Result {
    let mut pages = Vec::from_iter(loss.pages.iter().take(PAGES_NAMED_MAX).map(u64::to_string));
    if loss.pages.len() > PAGES_NAMED_MAX {
        pages.push("and more".to_owned());
    }
    let pages =
        if pages.is_empty() { String::new() } else { format!(" (page {})", pages.join(", ")) };
    writeln!(out, "In the salvage, {} may be missing or wrong{pages}.", range_name(loss))?;
    let unverified = loss.doubtful.iter().map(|(key, value)| (&key[..], &value[..]));
    list_records("It keeps these as the damaged pages show them", loss, unverified, out)?;
    if !loss.found.is_empty() {
        writeln!(out, "  It finds {} of them on other pages.", loss.found.len())?;
        // Only a compaction removes a revision, so the later ones are certain.
        let scheduled_compact =
            salvage.get(Bucket::Meta.name(), SCHEDULED_COMPACT_KEY).and_then(Rev::from_key);
        let compacted = match scheduled_compact {
            Some((rev, _)) => rev.main,
            None if salvage.get(Bucket::Meta.name(), CONSISTENT_INDEX_KEY).is_some() => 0,
            None => i64::MAX,
        };
        let may_be_stale = |key: &&[u8]| {
            Rev::from_key(key)
                .is_none_or(|(rev, is_tombstone)| !is_tombstone && rev.main <= compacted)
        };
        let mut keys = Vec::from_iter(loss.found.iter().map(Vec::as_slice).filter(may_be_stale));
        keys.sort_unstable();
        let records = keys
            .into_iter()
            .map(|key| (key, salvage.get(&loss.bucket[0], key).unwrap_or_default()));
        list_records(
            "These may have been deleted or replaced, and now exist again",
            loss,
            records,
            out,
        )?;
    }
    if loss.bucket.is_empty() || loss.bucket == [Bucket::Auth.name()] {
        writeln!(
            out,
            "  Check `etcdctl auth status` before clients connect: authentication may be off."
        )?;
    }
    Ok(())
}

fn list_records<'a>(
    heading: &str,
    loss: &Loss,
    records: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    out: Out<'_>,
) -> Result {
    for (index, (key, value)) in records.enumerate() {
        if index == 0 {
            writeln!(out, "  {heading}:")?;
        }
        let change = if loss.bucket == [Bucket::Key.name()] {
            KeyValueRef::decode(value).ok()
        } else {
            None
        };
        let changed = change.map(|change| format!(" of {}", gotext::quote(change.key)));
        writeln!(out, "    {}{}", key_name(&loss.bucket, key), changed.unwrap_or_default())?;
    }
    Ok(())
}

/// Names the records of a loss.
pub(crate) fn range_name(loss: &Loss) -> String {
    let records = records_name(&loss.bucket);
    match loss.between.each_ref().map(|key| Some(key_name(&loss.bucket, key.as_ref()?))) {
        [Some(after), Some(before)] if after == before => format!("{records} at {after}"),
        [Some(after), Some(before)] => format!("{records} between {after} and {before}"),
        [Some(after), None] => format!("{records} after {after}"),
        [None, Some(before)] => format!("{records} before {before}"),
        [None, None] => records,
    }
}

/// Names the records of the bucket at the end of `path`.
pub(crate) fn records_name(path: &[Vec<u8>]) -> String {
    match Vec::from_iter(path.iter().map(|name| gotext::quote(name))).join("/") {
        names if names.is_empty() => "buckets and the rows of small buckets".to_owned(),
        names => format!("rows of the bucket {names}"),
    }
}

/// Names the key of a record.
pub(crate) fn key_name(path: &[Vec<u8>], key: &[u8]) -> String {
    match (Rev::from_key(key), <[u8; 8]>::try_from(key)) {
        (Some((rev, _)), _) if path == [Bucket::Key.name()] => format!("revision {}", rev.main),
        (_, Ok(id)) if path == [Bucket::Lease.name()] => {
            format!("lease {:016x}", u64::from_be_bytes(id))
        }
        _ => gotext::quote(key),
    }
}

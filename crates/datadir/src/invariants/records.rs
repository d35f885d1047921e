//! Checks the records of a database, in one pass and with bounded memory.

use api::authpb::{Role, User};
use api::key_value::KeyValueRef;
use api::leasepb::Lease;
use api::wire::{Field, Reader, Value};
use backend::{AUTH_REVISION_KEY, Bucket, CONSISTENT_INDEX_KEY, TERM_KEY};
use bolt::{Item, ReadTx};
use cluster::LoggedMembers;
use mvcc::{FINISHED_COMPACT_KEY, Rev, SCHEDULED_COMPACT_KEY};
use prost::Message;
use raft::ConfState;

use super::Finding;

/// The maximum number of records that [`check_records`] names. It counts the others.
pub const RECORD_FINDINGS_MAX: usize = 100;

/// Why etcd cannot use a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordFault {
    /// The key of a record in bucket `key` is malformed.
    #[error("its key is not a revision, so etcd panics when it starts or compacts")]
    Key,
    /// The record does not have the type that the string names.
    #[error("it is not {0}, so etcd does not start")]
    Value(&'static str),
    /// A put has this revision in its value, and another in its key.
    #[error("its value belongs to revision {0}, so etcd's watches send it out of order")]
    OtherRevision(i64),
    /// The record before it changes the same key at the same revision.
    #[error("it deletes a key at the revision of its put, so etcd panics when it starts")]
    RepeatedRevision,
    /// A user has a role that only etcd 3.5 and 3.6 accept, in a file that has been upgraded.
    #[error("it has a role whose name is not UTF-8, so etcd 3.7 panics when it starts")]
    RoleName,
    /// The record holds a bucket.
    #[error("it is a bucket, so etcd stops when it writes or deletes the row")]
    Bucket,
}

/// Checks that etcd can load this record, whatever the other records are.
///
/// # Errors
/// If it cannot.
pub fn check_record(bucket: Bucket, key: &[u8], value: &[u8]) -> Result<(), RecordFault> {
    let is_loadable = || cluster::is_loadable(bucket, key, value);
    let (is_valid, expected) = match (bucket, key) {
        (Bucket::Key, _) => return read_change(key, value).map(drop),
        (Bucket::Meta, CONSISTENT_INDEX_KEY | TERM_KEY) | (Bucket::Auth, AUTH_REVISION_KEY) => {
            (value.len() >= size_of::<u64>(), "a number of 8 bytes")
        }
        (Bucket::Meta, SCHEDULED_COMPACT_KEY | FINISHED_COMPACT_KEY) => {
            (matches!(Rev::from_key(value), Some((_, false))), "a revision")
        }
        (Bucket::Auth, _) => return Ok(()),
        (Bucket::Lease, _) => (Lease::decode(value).is_ok(), "a lease"),
        (Bucket::AuthUsers, _) => (User::decode(value).is_ok(), "a user"),
        (Bucket::AuthRoles, _) => (Role::decode(value).is_ok(), "a role"),
        (Bucket::Meta | Bucket::Cluster, _) => (is_loadable(), "a version that etcd 3.7 knows"),
        (Bucket::Alarm, _) => (is_loadable(), "an alarm"),
        (Bucket::Members, _) => (is_loadable(), "a member with an id and valid peer URLs"),
        (Bucket::MembersRemoved, _) => (is_loadable(), "the id of a member"),
    };
    if is_valid { Ok(()) } else { Err(RecordFault::Value(expected)) }
}

/// Returns the revision of a record of bucket `key`, and the key that it changes.
fn read_change<'a>(key: &[u8], value: &'a [u8]) -> Result<(Rev, &'a [u8]), RecordFault> {
    let (rev, is_tombstone) = Rev::from_key(key).ok_or(RecordFault::Key)?;
    let change = match KeyValueRef::decode(value) {
        Ok(change) if has_expected_wire_types(value) => change,
        _ => return Err(RecordFault::Value("a key with its value")),
    };
    // A restore with `--bump-revision` writes an empty record, at a revision that it marks as
    // compacted.
    if !is_tombstone && !value.is_empty() && change.mod_revision != rev.main {
        return Err(RecordFault::OtherRevision(change.mod_revision));
    }
    Ok((rev, change.key))
}

/// etcd 3.5 and 3.6 reject a known field of a `KeyValue` with another wire type, which 3.7 and
/// [`KeyValueRef`] skip.
fn has_expected_wire_types(value: &[u8]) -> bool {
    let mut reader = Reader::new(value);
    while let Ok(Some(Field { number, value })) = reader.next_field() {
        if !matches!(
            (number, value),
            (1 | 5, Value::Bytes(_)) | (2..=4 | 6, Value::Varint(_)) | (7.., _)
        ) {
            return false;
        }
    }
    true
}

/// Checks all records in etcd's buckets.
#[must_use]
pub fn check_records(file: &ReadTx) -> Vec<Finding> {
    check_records_from(file, &[Some(&[]); Bucket::COUNT])
}

/// Like [`check_records`], for a caller that knows which records are new. For each of
/// [`Bucket::ALL`], `start_keys` has the key at which to begin, or `None` to skip the bucket.
#[must_use]
pub fn check_records_from(
    file: &ReadTx,
    start_keys: &[Option<&[u8]>; Bucket::COUNT],
) -> Vec<Finding> {
    let is_old = LoggedMembers::count_in(&backend::Reader::of_file(file.clone()));
    let is_upgraded = is_old.is_ok_and(|is_old| !is_old);
    let mut scan = RecordScan { is_upgraded, findings: Vec::new(), omitted_findings: 0 };
    let scan_result = scan.read(file, start_keys);
    let RecordScan { mut findings, omitted_findings, .. } = scan;
    if omitted_findings > 0 {
        findings.push(Finding::MoreRows(omitted_findings));
    }
    findings.extend(scan_result.err().map(Finding::from));
    // Releases before 3.7 take Raft's configuration from the Raft log, and some of them have left
    // promoted learners in the records.
    if is_upgraded
        && start_keys[Bucket::Members as usize].is_some()
        && cluster::conf_state_of(file).is_ok_and(|conf_state| has_only_learners(&conf_state))
    {
        findings.push(Finding::NoVoter);
    }
    findings
}

pub(super) fn has_only_learners(conf_state: &ConfState) -> bool {
    conf_state.voters.is_empty() && !conf_state.learners.is_empty()
}

fn has_binary_role(user: &[u8]) -> bool {
    User::decode(user).is_ok_and(|user| user.roles.iter().any(|role| str::from_utf8(role).is_err()))
}

struct RecordScan {
    /// Whether the storage version is 3.7 or later.
    is_upgraded: bool,
    findings: Vec<Finding>,
    omitted_findings: u64,
}

impl RecordScan {
    fn read(
        &mut self,
        file: &ReadTx,
        start_keys: &[Option<&[u8]>; Bucket::COUNT],
    ) -> Result<(), bolt::Error> {
        let mut buckets = file.root()?.cursor();
        while let Some(Item { key: name, .. }) = buckets.next()? {
            let etcd_bucket = Bucket::ALL.into_iter().find(|bucket| bucket.name() == name);
            let to_scan =
                etcd_bucket.and_then(|bucket| Some((bucket, start_keys[bucket as usize]?)));
            match (buckets.bucket()?, to_scan) {
                (None, _) => self.record(|| Finding::NotABucket(name.to_vec())),
                (Some(records), Some((bucket, start))) => {
                    self.read_bucket(bucket, start, records.cursor().in_bulk())?
                }
                (Some(_), None) => {}
            }
        }
        Ok(())
    }

    fn read_bucket(
        &mut self,
        bucket: Bucket,
        start: &[u8],
        mut cursor: bolt::Cursor<'_>,
    ) -> Result<(), bolt::Error> {
        let mut previous = None;
        let mut item = cursor.seek(start)?;
        while let Some(Item { key, value, is_bucket }) = item {
            let checked = match bucket {
                _ if is_bucket => Err(RecordFault::Bucket),
                // Keys are unique and ascend, so only a tombstone directly after a put can repeat a
                // revision.
                Bucket::Key => read_change(key, value).and_then(|change| {
                    let is_repeated = previous.replace(change) == Some(change);
                    if is_repeated { Err(RecordFault::RepeatedRevision) } else { Ok(()) }
                }),
                Bucket::AuthUsers if self.is_upgraded && has_binary_role(value) => {
                    Err(RecordFault::RoleName)
                }
                _ => check_record(bucket, key, value),
            };
            if let Err(fault) = checked {
                self.record(|| Finding::Record { bucket, key: key.to_vec(), fault });
            }
            item = cursor.next()?;
        }
        Ok(())
    }

    fn record(&mut self, finding: impl FnOnce() -> Finding) {
        if self.findings.len() < RECORD_FINDINGS_MAX {
            self.findings.push(finding());
        } else {
            self.omitted_findings += 1;
        }
    }
}

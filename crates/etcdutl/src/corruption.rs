//! Finds corruption in a database, and reports which data can still be read.
//!
//! DIFF(etcd): the upstream tool lists corrupted pages in `snapshot status`, and panics or copies
//! the corruption in other commands.

use backend::Bucket;
use bolt::{Checked, ReadTx, Scope};
use mvcc::Rev;

use crate::failure::{Failure, Result, Words};
use crate::records::{self, Direction};
use crate::{newer_release, progress};

/// How many corrupted pages a report lists.
const LISTED_MAX: usize = 10;

/// The advice for a file that does not open at all.
pub(crate) fn unreadable(Words { file, .. }: &Words) -> String {
    format!(
        "The file does not open: it is cut short, compressed, or not a database. \
    Copy or unpack it again, or use another backup or the database of another member. \
    `etcdutl bbolt surgery salvage {file} --output {file}.salvaged` copies the rows of any pages that are left."
    )
}

/// Turns an error while reading a bucket into a failure with the next steps.
pub(crate) fn explain(error: impl Into<Failure>) -> Failure {
    error.into().with_commands(|words| {
 format!(
"`etcdutl verify {}` names the damage, and prints the commands that keep the most rows.",
 words.file)
 })
}

pub(crate) fn find(file: &ReadTx, scope: Scope) -> Vec<bolt::Corruption> {
    progress::step("checking the pages of the database", || bolt::check_scope(file, scope, |_| ()))
}

/// Fails unless every record of every bucket can be read.
pub(crate) fn check_buckets(file: &ReadTx) -> Result {
    match find(file, Scope::Buckets).first() {
        Some(error) => Err(explain(error)),
        None => Ok(()),
    }
}

/// Fails if a page is corrupted. The message then says what is left of each bucket.
pub(crate) fn check<'a>(file: &'a ReadTx, observe: impl FnMut(Checked<'a>)) -> Result {
    let errors = bolt::check_scope(file, Scope::File, observe);
    if errors.is_empty() {
        return Ok(());
    }
    newer_release::reject_file(file)?;
    let mut lines =
        vec![format!("snapshot file integrity check failed. {} errors found.", errors.len())];
    lines.extend(errors.iter().take(LISTED_MAX).map(ToString::to_string));
    lines.push("What can still be read, by bucket:".to_owned());
    for bucket in Bucket::ALL {
        lines.push(format!("  {}: {}", bucket.name().escape_ascii(), describe(file, bucket)));
    }
    Err(Failure::new(lines.join("\n")).with_commands(|words| format!("The file was not changed. Use another backup or the database of another member. If this is the only \
        copy, `etcdutl verify {}` prints the commands that keep the most rows.", words.file)))
}

fn describe(file: &ReadTx, bucket: Bucket) -> String {
    let found_bucket = match file.bucket(bucket.name()) {
        Ok(Some(found_bucket)) => found_bucket,
        Ok(None) => return "not in the file".to_owned(),
        Err(_) => return "nothing".to_owned(),
    };
    let front = ReadableRecords::from_one_end(found_bucket, Direction::Forward);
    if front.is_complete {
        return format!("all {} rows", front.count);
    }
    let back = ReadableRecords::from_one_end(found_bucket, Direction::Backward);
    let revision =
        |preposition: &str, part: &ReadableRecords<'_>| match part.last_key.and_then(Rev::from_key)
        {
            Some((rev, _)) if bucket == Bucket::Key => {
                format!(" ({preposition} revision {})", rev.main)
            }
            _ => String::new(),
        };
    let until = revision("up to", &front);
    let since = revision("from", &back);
    format!("the first {} rows{until} and the last {} rows{since}", front.count, back.count)
}

/// The records between one end of a bucket and the nearest corruption.
#[derive(Debug, Default)]
struct ReadableRecords<'a> {
    count: u64,
    last_key: Option<&'a [u8]>,
    /// Whether these records reach the other end.
    is_complete: bool,
}

impl<'a> ReadableRecords<'a> {
    fn from_one_end(bucket: bolt::Bucket<'a>, direction: Direction) -> Self {
        let mut readable = Self::default();
        for record in records::iter(bucket, direction) {
            let Ok(record) = record else { return readable };
            readable.count += 1;
            readable.last_key = Some(record.key);
        }
        Self { is_complete: true, ..readable }
    }
}

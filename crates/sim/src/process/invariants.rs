//! Checks that a member's files remain compatible with etcd, without affecting the run.

use backend::Bucket;
use crc32c::crc32c_append;
use datadir::DataDir;
use datadir::invariants::{Finding, check_directory, check_records_from};
use datadir::survey::Access;
use platform::{MemDisk, Survival};

use super::Process;
use super::boot::files_on;
use crate::observer::Observer;

/// The database records that were already checked. Reading all records after each commit would
/// nearly double the run time.
#[derive(Debug, Default)]
pub(super) struct CheckedRecords {
    /// The last key of bucket `key`. A commit adds records only after it.
    last_revision: Vec<u8>,
    /// A checksum of each other bucket.
    checksums: [u32; Bucket::COUNT],
}

impl CheckedRecords {
    /// Checks the new records. Corrupted pages were injected by the simulator, and the member has
    /// to detect them itself.
    pub(super) fn check(&mut self, file: &bolt::ReadTx) -> Vec<Finding> {
        let knew_of_corruption = file.has_met_corruption();
        let before = std::mem::replace(self, Self::of(file).unwrap_or_default());
        let starts = Bucket::ALL.map(|bucket| match bucket {
            Bucket::Key => Some(&before.last_revision[..]),
            _ if before.checksums[bucket as usize] == self.checksums[bucket as usize] => None,
            _ => Some(&[][..]),
        });
        let mut findings = check_records_from(file, &starts);
        if !knew_of_corruption {
            file.forget_corruption();
        }
        findings.retain(|finding| !matches!(finding, Finding::Unreadable(_)));
        findings
    }

    fn of(file: &bolt::ReadTx) -> Result<Self, bolt::Error> {
        let mut all = Self::default();
        for (bucket, checksum) in Bucket::ALL.into_iter().zip(&mut all.checksums) {
            let Some(mut records) = file.cursor(bucket.name())? else { continue };
            if bucket == Bucket::Key {
                all.last_revision =
                    records.last()?.map(|record| record.key.to_vec()).unwrap_or_default();
                continue;
            }
            while let Some(record) = records.next()? {
                *checksum = crc32c_append(crc32c_append(*checksum, record.key), record.value);
            }
        }
        Ok(all)
    }
}

/// Checks the files at startup. It reads a copy, because the disk counts the reads that fail.
pub(super) fn in_directory(disk: &MemDisk) -> Vec<Finding> {
    let dir = files_on(disk.crashed_with(Survival::All, |_| 0));
    check_newest_snapshot(&dir);
    let survey = dir.try_lock(Access::Read).expect("no process uses the copy").survey();
    let file = survey.readable_database().cloned();
    // Startup reports a refusal itself.
    let Ok(accepted) = survey.verdict() else { return Vec::new() };
    let mut findings = check_directory(&dir, &accepted);
    findings.retain(|finding| !matches!(finding, Finding::Unreadable(_)));
    findings.extend(file.iter().flat_map(|file| CheckedRecords::default().check(file)));
    findings
}

/// Checks that a start from the newest `.snap` file chooses the record that all segments lead to.
fn check_newest_snapshot(dir @ DataDir { disk, wal_dir, .. }: &DataDir<MemDisk>) {
    if let Some(id) = dir.snapshotter().newest_id()
        && let Some((newest, _)) = wal::Reading::at_newest(disk, wal_dir, id)
        && let Ok(all) = wal::valid_snapshots(disk, wal_dir)
    {
        assert!(all.ends_with(&newest), "the snapshots {all:?} do not end with {newest:?}");
    }
}

impl Process {
    pub(super) fn report(&self, findings: Vec<Finding>, observer: &mut Observer) {
        for finding in findings {
            observer.violation(format!("etcd could not use the files of {:x}: {finding}", self.id));
        }
    }
}

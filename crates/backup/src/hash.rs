//! Compares a database with the result of a cluster's HashKV.
//!
//! HashKV covers each record after the compact revision, and of the earlier records those that are
//! current at the hashed revision. A member finds the latter in its index. An index grows with the
//! database, so this module partitions the keys into scratch files instead, and holds one of them
//! and one bit per record in memory.

use std::collections::HashMap;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io::{BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use api::key_value::KeyValueRef;
use backend::Bucket;
use bolt::ReadTx;
use mvcc::Rev;
use prost::Message;

use crate::format::RecordedHash;
use crate::local_db::{invalid, scratch_file};
use crate::{Result, Store, local_db, now};

/// The bytes of database per partition.
const PARTITION_BYTES: u64 = 8 << 20;
/// The maximum number of partitions. Each takes a file descriptor.
const PARTITIONS_MAX: u64 = 256;

/// The HashKV result on which most of the queried members agree.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ClusterHash {
    /// The revision up to which records are hashed.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// The compact revision at the time; -1 if there was none.
    #[prost(int64, tag = "2")]
    pub compact_revision: i64,
    /// The CRC-32C.
    #[prost(uint32, tag = "3")]
    pub hash: u32,
    /// How many members have reported it.
    #[prost(uint32, tag = "4")]
    pub member_count: u32,
}

impl ClusterHash {
    /// Whether a database has this hash. `None` if that cannot be determined, mostly because a
    /// later compaction has removed records that the hash covers.
    pub(crate) fn matches(&self, database: &ReadTx, work_dir: &Path) -> Result<Option<bool>> {
        let compact = self.compact_revision;
        if compact.max(0) < compact_revision(database)? {
            return Ok(None);
        }
        let mut live = RecordBitSet::default();
        if compact > 0 {
            live = live_records(database, self.revision, work_dir)?;
        }
        // If no key exists, etcd hashes all records that the compaction has not removed yet.
        let is_ambiguous = compact > 0 && live.0.is_empty();
        if is_ambiguous {
            live = live_records(database, compact, work_dir)?;
        }
        let mut hash = crc32c::crc32c(Bucket::Key.name());
        let mut index = 0;
        local_db::scan(database, |record| {
            if record.rev.main <= self.revision
                && (record.rev.main > compact || live.contains(index))
            {
                hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, record.key), record.value);
            }
            index += 1;
            Ok(())
        })?;
        let is_equal = hash == self.hash;
        Ok(if is_ambiguous && !is_equal { None } else { Some(is_equal) })
    }
}

impl RecordedHash {
    pub(crate) async fn pack(store: &Store, hash: ClusterHash) -> Result<Self> {
        let encrypted_hash = store.pack(&hash).await?;
        Ok(Self {
            revision: hash.revision,
            member_count: hash.member_count,
            time: now(),
            encrypted_hash,
        })
    }

    /// Returns `None` if no private key matches.
    pub(crate) async fn open(&self, store: &Store) -> Result<Option<ClusterHash>> {
        if !store.encryption().can_read(&self.encrypted_hash.recipients) {
            return Ok(None);
        }
        let name = format!("the hash of revision {}", self.revision);
        store.unpack_block(&name, self.encrypted_hash.clone()).await.map(Some)
    }
}

/// The revision of the last compaction that has begun; 0 if there was none.
pub(crate) fn compact_revision(database: &ReadTx) -> Result<i64> {
    let Some(value) = database.get(Bucket::Meta.name(), mvcc::SCHEDULED_COMPACT_KEY)? else {
        return Ok(0);
    };
    Ok(Rev::from_key(value).ok_or_else(|| invalid("a malformed compact revision"))?.0.main)
}

/// A set of records, by their positions in the bucket.
#[derive(Default)]
struct RecordBitSet(Vec<u8>);

impl RecordBitSet {
    fn insert(&mut self, index: usize) {
        self.0.resize(self.0.len().max(index / 8 + 1), 0);
        self.0[index / 8] |= 1 << (index % 8);
    }

    fn contains(&self, index: usize) -> bool {
        self.0.get(index / 8).is_some_and(|byte| byte >> (index % 8) & 1 == 1)
    }
}

/// Finds the last put of each key that exists at a revision.
fn live_records(database: &ReadTx, revision: i64, work_dir: &Path) -> Result<RecordBitSet> {
    let partition_count = database.size().div_ceil(PARTITION_BYTES).clamp(1, PARTITIONS_MAX);
    let partitions =
        (0..partition_count).map(|_| Ok((BufWriter::new(scratch_file(work_dir)?), 0_u64)));
    let mut partitions: Vec<(BufWriter<File>, u64)> = partitions.collect::<Result<_>>()?;
    let hasher = RandomState::new();
    let mut index = 0_u64;
    local_db::scan(database, |record| {
        if record.rev.main <= revision {
            let key = KeyValueRef::decode(record.value).map_err(invalid)?.key;
            let digest = [0_u8, 1].map(|half| hasher.hash_one((half, key)));
            let (partition, entry_count) = &mut partitions[(digest[0] % partition_count) as usize];
            let entry = [digest[0], digest[1], index << 1 | u64::from(record.is_delete)];
            partition.write_all(entry.map(u64::to_le_bytes).as_flattened())?;
            *entry_count += 1;
        }
        index += 1;
        Ok(())
    })?;
    let mut live = RecordBitSet::default();
    let mut last_puts = HashMap::new();
    for (partition, entry_count) in partitions {
        let mut partition =
            BufReader::new(partition.into_inner().map_err(|error| error.into_error())?);
        partition.rewind()?;
        for _ in 0..entry_count {
            let mut entry = [[0; 8]; 3];
            partition.read_exact(entry.as_flattened_mut())?;
            let [low, high, index_and_flag] = entry.map(u64::from_le_bytes);
            let is_delete = index_and_flag & 1 == 1;
            if is_delete {
                last_puts.remove(&(low, high));
            } else {
                last_puts.insert((low, high), index_and_flag >> 1);
            }
        }
        last_puts.drain().for_each(|(_, index)| live.insert(index as usize));
    }
    Ok(live)
}

//! Fills the data directory of a member.

use std::fmt;
use std::path::{Path, PathBuf};

use client::{Client, Put};
use harness::server::{Member, Server};
use platform::OsDisk;

use super::{Result, with_client};
use crate::keys::call_all;

const TXN_PUTS: u64 = 100;
const MAX_IN_FLIGHT: usize = 4;
/// The default of `--max-wals`.
const WAL_SEGMENTS: usize = 5;
/// Transactions are a hundred times as long as puts, so the Raft log is kept a hundred times as
/// short as by default.
const FLAGS: [&str; 3] =
    ["--quota-backend-bytes=-1", "--snapshot-count=100", "--snapshot-catchup-entries=50"];

/// Keys of 32 bytes, written in random order. A tenth of them is written twice, for a compaction to
/// remove.
#[derive(Clone, Copy)]
pub(super) struct Data {
    pub(super) keys: u64,
    pub(super) value_bytes: usize,
    /// How many of the keys have a value of `long_bytes` instead.
    pub(super) long_keys: u64,
    pub(super) long_bytes: usize,
}

impl Data {
    /// Writes the data with the server `binary`, and stops it.
    pub(super) fn write(self, binary: &Path, dir: PathBuf) -> Result<Member> {
        let member = Member::new(dir);
        let server = Server::start(binary, &member, &FLAGS)?;
        with_client(&member.endpoint(), async |client| self.send(client).await)?;
        // The member would do this within 30 seconds. While it runs, it locks the segments that it
        // still needs.
        wal::purge(&OsDisk, &member.dir.join("member/wal"), WAL_SEGMENTS)?;
        server.stop()?;
        Ok(member)
    }

    async fn send(self, client: &Client) -> Result {
        let transactions =
            (0..self.keys + self.keys / 10).step_by(TXN_PUTS as usize).map(|first| {
                let puts = (first..first + TXN_PUTS).map(|count| self.put(count));
                puts.fold(client.txn(), |txn, put| txn.then(put))
            });
        call_all(MAX_IN_FLIGHT, transactions).await?;
        // A download begins when the backend has caught up with the Raft log. The puts lead to a
        // Raft snapshot after that.
        for _ in 0..2 {
            client.snapshot().await?.next().await?;
            for _ in 0..=TXN_PUTS {
                client.put("/", "").await?;
            }
        }
        Ok(())
    }

    fn put(self, count: u64) -> Put {
        let number = count.checked_sub(self.keys).map_or(count, |rewrite| rewrite * 10 + 1);
        let is_long = number * self.long_keys % self.keys < self.long_keys;
        let value = vec![b'v'; if is_long { self.long_bytes } else { self.value_bytes }];
        // Multiplying by an odd number scatters the keys, and keeps them distinct.
        let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Put::new(format!("/registry/scale/{scattered:016x}"), value)
    }
}

impl fmt::Display for Data {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.long_keys {
            0 => write!(out, "{} values of {} bytes", self.keys, self.value_bytes),
            long => {
                write!(out, "{} values, {long} of them of {} bytes", self.keys, self.long_bytes)
            }
        }
    }
}

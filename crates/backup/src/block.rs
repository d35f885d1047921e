//! Compresses and encrypts the messages that hold keys, values or password hashes.

use std::io::Read;

use bytes::Bytes;
use prost::Message;

use crate::put_hash::PutHash;
use crate::{Encryption, Error, Result};

/// The zstd compression level. Higher levels gain little on Kubernetes objects, and would not keep
/// up with a busy cluster.
const LEVEL: i32 = 5;

/// A message that is compressed, and encrypted if it has recipients. It can be moved between
/// objects without a key.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Block {
    /// A zstd frame, or an age file that contains one.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) body: Bytes,
    /// The size of the message.
    #[prost(uint64, tag = "2")]
    pub(crate) uncompressed_bytes: u64,
    /// The labels of the keys that decrypt the body.
    #[prost(string, repeated, tag = "3")]
    pub(crate) recipients: Vec<String>,
    /// In a segment, the last revision of this block.
    #[prost(int64, tag = "4")]
    pub(crate) last_revision: i64,
    /// In an encrypted segment, the hashes of some puts of this block.
    #[prost(message, repeated, tag = "5")]
    pub(crate) put_hashes: Vec<PutHash>,
}

impl Block {
    pub(crate) fn pack(plaintext: &[u8], encryption: &Encryption) -> Result<Self> {
        let body =
            zstd::bulk::compress(plaintext, LEVEL).and_then(|frame| encryption.encrypt(frame));
        let body =
            body.map_err(|error| Error::Rejected(format!("cannot compress or encrypt: {error}")))?;
        let uncompressed_bytes = plaintext.len() as u64;
        Ok(Self {
            body: body.into(),
            uncompressed_bytes,
            recipients: encryption.labels(),
            ..Self::default()
        })
    }

    /// Appends the message to `plaintext`, which may grow to `bytes_max`. `name` is for errors.
    pub(crate) fn open(
        &self,
        name: &str,
        encryption: &Encryption,
        plaintext: &mut Vec<u8>,
        bytes_max: u64,
    ) -> Result {
        let corrupted = |reason| Error::Corrupted(name.to_owned(), reason);
        if self.uncompressed_bytes > bytes_max.saturating_sub(plaintext.len() as u64) {
            return Err(corrupted("its content is too large"));
        }
        let frame = encryption.decrypt(name, &self.recipients, &self.body)?;
        // Reading one extra byte detects content that exceeds its declared size, without
        // decompressing all of it.
        let read = zstd::Decoder::new(frame)
            .and_then(|decoder| decoder.take(self.uncompressed_bytes + 1).read_to_end(plaintext));
        match read {
            Ok(length) if length as u64 == self.uncompressed_bytes => Ok(()),
            _ => Err(corrupted("its content cannot be unpacked")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_never_inflated_beyond_its_announced_size_or_the_limit() {
        let encryption = Encryption::default();
        let block = Block::pack(&vec![0; 1 << 20], &encryption).expect("a block");
        for (uncompressed_bytes, bytes_max) in [(10, 1 << 20), (1 << 20, 10), (u64::MAX, 1 << 20)] {
            let block = Block { uncompressed_bytes, ..block.clone() };
            let mut plaintext = Vec::new();
            let result = block.open("name", &encryption, &mut plaintext, bytes_max);
            assert!(matches!(result, Err(Error::Corrupted(..))) && plaintext.len() <= 11);
        }
    }
}

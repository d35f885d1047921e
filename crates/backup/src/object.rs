//! The bytes of an object in a store: a header with the version of the format, the content, and a
//! checksum.

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use prost::Message;

use crate::block::Block;
use crate::{Error, Result};

const HEADER: &[u8] = b"etcdbak2";
/// In the first format, which is only read, the message itself follows the header.
const V1_HEADER: &[u8] = b"etcdbak1";
const CHECKSUM_BYTES: usize = 32;
/// The size of an object without content.
pub(crate) const OBJECT_BYTES_MIN: u64 = (HEADER.len() + CHECKSUM_BYTES) as u64;

/// The content of an object, as far as it can be read without a key.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Object {
    /// The message, unless it is in blocks.
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) message: Bytes,
    /// Their contents, one after the other, form the message. Only a merged segment has several.
    #[prost(message, repeated, tag = "2")]
    pub(crate) blocks: Vec<Block>,
    /// The labels of the keys to which the writer encrypts.
    #[prost(string, repeated, tag = "3")]
    pub(crate) recipients: Vec<String>,
    /// In a segment that was not merged, the stored fingerprint of the last revision.
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) fingerprint: Vec<u8>,
    /// Whether the object is in the first format, which has only `message`. The header says so, and
    /// not this field.
    #[prost(bool, tag = "15")]
    pub(crate) is_v1_format: bool,
}

impl Object {
    pub(crate) fn to_bytes(&self, name: &str) -> Bytes {
        let mut bytes = Vec::with_capacity(HEADER.len() + self.encoded_len() + CHECKSUM_BYTES);
        bytes.extend_from_slice(HEADER);
        self.encode(&mut bytes).expect("a vector grows");
        bytes.extend(checksum(name, &bytes));
        bytes.into()
    }

    pub(crate) fn from_bytes(name: &str, bytes: &Bytes) -> Result<Self> {
        let corrupted = |reason| Error::Corrupted(name.to_owned(), reason);
        let (content, expected) =
            bytes.split_last_chunk().ok_or_else(|| corrupted("it is cut short"))?;
        if checksum(name, content) != *expected {
            return Err(corrupted("its checksum does not match"));
        }
        if let Some(message) = content.strip_prefix(V1_HEADER) {
            return Ok(Self {
                message: bytes.slice_ref(message),
                is_v1_format: true,
                ..Self::default()
            });
        }
        let content = content.strip_prefix(HEADER).ok_or_else(|| {
            Error::Rejected(format!("{name} has a newer format. Use the release that wrote it"))
        })?;
        Ok(Self { is_v1_format: false, ..parse(name, bytes.slice_ref(content))? })
    }

    /// The size of the message.
    pub(crate) fn uncompressed_bytes(&self) -> u64 {
        self.blocks
            .iter()
            .map(|block| block.uncompressed_bytes)
            .fold(self.message.len() as u64, u64::saturating_add)
    }
}

/// Decodes a message from the object `name`.
pub(crate) fn parse<M: Message + Default>(name: &str, message: Bytes) -> Result<M> {
    M::decode(message).map_err(|_| Error::Corrupted(name.to_owned(), "its message is malformed"))
}

/// The checksum covers the name, since readers rely on the numbers in it.
fn checksum(name: &str, content: &[u8]) -> [u8; CHECKSUM_BYTES] {
    sha256([name.as_bytes(), content])
}

/// The SHA-256 of the concatenated parts.
pub(crate) fn sha256(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> [u8; CHECKSUM_BYTES] {
    let mut context = Context::new(&SHA256);
    parts.into_iter().for_each(|part| context.update(part.as_ref()));
    context.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_of_an_object_or_its_name_is_found() {
        let current = Object { message: "abc".into(), ..Object::default() }.to_bytes("name");
        assert!(current.starts_with(b"etcdbak2\n\x03abc"));
        let first = [&b"etcdbak1abc"[..], &checksum("name", b"etcdbak1abc")].concat();
        for (is_v1_format, bytes) in [(true, first.into()), (false, current)] {
            let object = Object { message: "abc".into(), is_v1_format, ..Object::default() };
            assert_eq!(Object::from_bytes("name", &bytes).ok(), Some(object));
            let is_corrupted =
                |name, bytes| matches!(Object::from_bytes(name, &bytes), Err(Error::Corrupted(..)));
            for at in 0..bytes.len() {
                let mut changed = bytes.to_vec();
                changed[at] ^= 1;
                assert!(
                    is_corrupted("name", changed.into()) && is_corrupted("name", bytes.slice(..at))
                );
            }
            assert!(is_corrupted("other", bytes));
        }
    }

    #[test]
    fn a_newer_format_is_not_taken_for_corruption() {
        let bytes = [&b"etcdbak3"[..], &checksum("name", b"etcdbak3")].concat();
        assert!(matches!(Object::from_bytes("name", &bytes.into()), Err(Error::Rejected(_))));
    }
}

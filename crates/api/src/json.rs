//! Converts JSON to encoded messages and back, as etcd's gateway does. This uses the tables of
//! [`crate::schema`], without creating the messages in between.
//!
//! [`Values`] splits a body into values and rejects what Go's `encoding/json` rejects; [`decode`]
//! reads a value as Go's `protojson` does: unknown fields are ignored, numbers may be strings,
//! bytes are base64. The error messages are Go's.

mod base64;
mod conditions;
mod decode;
mod encode;
mod number;
mod parts;
mod scan;
mod string;

pub use base64::{decode as decode_base64, encode as encode_base64};
pub use decode::decode;
pub use encode::{encode, encode_status};
pub use parts::Parts;
pub use scan::Values;

/// How deep messages may be nested: as deep as transactions, and some more. Go's limit is
/// [`VALUE_DEPTH_MAX`].
const MESSAGE_DEPTH_MAX: usize = 2 * crate::txn::TXN_DEPTH_MAX + 16;
/// How deep values may be nested, as in Go.
const VALUE_DEPTH_MAX: usize = 10_000;

/// Why JSON input cannot be converted to a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// The input is invalid. The message is Go's.
    Invalid(String),
    /// The text ends inside a value.
    UnexpectedEnd,
    /// The value is larger than this limit in bytes.
    TooLarge(usize),
    /// Messages are nested too deep.
    TooDeep,
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Invalid(message) => f.write_str(message),
            Self::UnexpectedEnd => f.write_str("unexpected EOF"),
            Self::TooLarge(max) => write!(f, "JSON value larger than max ({max})"),
            Self::TooDeep => f.write_str("proto: exceeded max recursion depth"),
        }
    }
}

impl std::error::Error for Error {}

#[cfg(test)]
mod tests;

//! IDs in our own JSON are hexadecimal strings, because many JSON parsers round 64-bit numbers.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serializer};

/// Writes an ID, for `#[serde(with = "hex_id")]`.
///
/// # Errors
/// If the serializer fails.
pub fn serialize<S: Serializer>(id: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&crate::hex(*id))
}

/// Reads an ID.
///
/// # Errors
/// If the value is not a hexadecimal string.
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    u64::from_str_radix(&String::deserialize(deserializer)?, 16).map_err(Error::custom)
}

//! Base64 as `protojson` reads it, and writes it.

use gotext::base64::{self, Alphabet};

pub use base64::encode;

/// Decodes `text` and appends the bytes. The alphabet is the URL-safe one if the text has one of
/// its special letters, otherwise the standard one. There must be padding if the length is a
/// multiple of four. Line ends are ignored. `None` if the text is not base64.
#[must_use]
pub fn decode(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let alphabet = if text.contains(['-', '_']) { Alphabet::Url } else { Alphabet::Standard };
    base64::decode(text.as_bytes(), alphabet, text.len().is_multiple_of(4), out).ok()
}

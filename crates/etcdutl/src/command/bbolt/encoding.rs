//! The ways in which keys and values are printed.

use aws_lc_rs::digest::{SHA256, digest};
use cobra::Input;
use data_encoding::HEXLOWER;

use crate::command::{Out, write_line};
use crate::failure::{Failure, Result};

pub(crate) const NAMES: &[&str] = &["auto", "ascii-encoded", "hex", "bytes", "redacted"];

#[derive(Clone, Copy, Debug)]
pub(super) enum Encoding {
    /// Printable text as it is, and anything else in hexadecimal.
    Auto,
    Quoted,
    Hex,
    Bytes,
    /// Only the length and a hash.
    Redacted,
}

impl Encoding {
    pub(super) fn of(input: &Input, flag: &str) -> Result<Self> {
        match input.text(flag).as_str() {
            "auto" => Ok(Self::Auto),
            "ascii-encoded" => Ok(Self::Quoted),
            "hex" => Ok(Self::Hex),
            "bytes" => Ok(Self::Bytes),
            "redacted" => Ok(Self::Redacted),
            name => Err(Failure::new(format!("formatBytes: unsupported format: {name}"))),
        }
    }

    pub(super) fn write_line(self, out: Out<'_>, bytes: &[u8]) -> Result {
        let text = match self {
            Self::Auto if !is_printable(bytes) => HEXLOWER.encode(bytes),
            Self::Auto | Self::Bytes => return write_line(out, bytes),
            Self::Quoted => gotext::quote(bytes),
            Self::Hex => HEXLOWER.encode(bytes),
            Self::Redacted => {
                let hash = HEXLOWER.encode(digest(&SHA256, bytes).as_ref());
                format!("<redacted len:{} sha256:{hash}>", bytes.len())
            }
        };
        write_line(out, text.as_bytes())
    }
}

/// Formats a key on a page.
pub(super) fn quoted_or_hex(key: &[u8]) -> String {
    if is_printable(key) { gotext::quote(key) } else { HEXLOWER.encode(key) }
}

fn is_printable(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| text.chars().all(gotext::is_print))
}

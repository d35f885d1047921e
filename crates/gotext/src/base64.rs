//! Base64 as Go's `encoding/base64` reads and writes it.

use std::sync::LazyLock;

use data_encoding::{BASE64, Encoding, Specification};

/// The last two letters of the alphabet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alphabet {
    /// `+` and `/`.
    Standard,
    /// `-` and `_`, which need no escapes in URLs.
    Url,
}

/// Appends bytes in the standard alphabet, with padding.
pub fn encode(bytes: &[u8], out: &mut String) {
    BASE64.encode_append(bytes, out);
}

/// Decodes a string, and appends its bytes to `out`. Like Go, it ignores line ends and unused bits.
/// Padding is required or forbidden.
///
/// # Errors
/// The offset that Go reports as `illegal base64 data at input byte`. Some bytes may have been
/// appended.
pub fn decode(
    text: &[u8],
    alphabet: Alphabet,
    is_padded: bool,
    out: &mut Vec<u8>,
) -> Result<(), usize> {
    let end = text.iter().position(|byte| *byte == b'=').unwrap_or(text.len());
    let (digits, padding) = text.split_at(end);
    let decoded_len = append(digits, alphabet, out).ok_or_else(|| {
        let is_digit = |byte: &u8| {
            byte.is_ascii_alphanumeric()
                || alphabet.last_two_symbols().contains(byte)
                || is_line_end(*byte)
        };
        text.iter().position(|byte| !is_digit(byte)).unwrap_or(end.saturating_sub(1))
    })?;
    let padding_len = (3 - decoded_len % 3) % 3;
    if padding.is_empty() {
        return if is_padded && padding_len > 0 { Err(end + padding_len - 4) } else { Ok(()) };
    }
    if !is_padded || padding_len == 0 {
        return Err(end);
    }
    let mut rest = (end..).zip(padding).filter(|(_, byte)| !is_line_end(**byte));
    for _ in 0..padding_len {
        match rest.next() {
            Some((_, b'=')) => {}
            Some((at, _)) => return Err(at - 1),
            None => return Err(text.len()),
        }
    }
    match rest.next() {
        Some((trailing_offset, _)) => Err(trailing_offset),
        None => Ok(()),
    }
}

/// Appends the bytes of a string without padding, and returns how many there are.
fn append(digits: &[u8], alphabet: Alphabet, out: &mut Vec<u8>) -> Option<usize> {
    let encoding = match alphabet {
        Alphabet::Standard => &*STANDARD,
        Alphabet::Url => &*URL,
    };
    let start = out.len();
    out.resize(start + encoding.decode_len(digits.len()).ok()?, 0);
    let written = encoding.decode_mut(digits, out.get_mut(start..)?).ok()?;
    out.truncate(start + written);
    Some(written)
}

const fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

impl Alphabet {
    const fn last_two_symbols(self) -> &'static [u8; 2] {
        match self {
            Self::Standard => b"+/",
            Self::Url => b"-_",
        }
    }
}

static STANDARD: LazyLock<Encoding> = LazyLock::new(|| encoding(Alphabet::Standard));
static URL: LazyLock<Encoding> = LazyLock::new(|| encoding(Alphabet::Url));

fn encoding(alphabet: Alphabet) -> Encoding {
    let mut specification = Specification::new();
    let letters = ('A'..='Z').chain('a'..='z').chain('0'..='9');
    specification.symbols.extend(letters.chain(alphabet.last_two_symbols().map(char::from)));
    specification.check_trailing_bits = false;
    specification.ignore.push_str("\r\n");
    specification.encoding().expect("an alphabet of 64 letters")
}

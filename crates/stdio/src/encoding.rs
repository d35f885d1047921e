//! Decodes the text files that users supply.

use std::borrow::Cow;

/// Decodes a file in UTF-8, or in UTF-16 with a byte order mark, and removes the mark.
///
/// # Errors
/// If it has another encoding. The message names the line, and the caller adds the file.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-32 and unmarked UTF-16 may decode without an error, but then the text contains NUL.
    let is_invalid = |c| c == '\0' || is_malformed && c == char::REPLACEMENT_CHARACTER;
    match text.split('\n').position(|line| line.contains(is_invalid)) {
        None => Ok(text),
        Some(index) => Err(format!(
            "line {}: the encoding is neither UTF-8 nor UTF-16 with a byte order mark; save the file as UTF-8",
            index + 1
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::decode;

    const TEXT: &str = "name: a\r\nnote: ü😀\u{fffd}\r\n";

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    fn utf32(text: &str, unit: fn(u32) -> [u8; 4]) -> Vec<u8> {
        text.chars().map(u32::from).flat_map(unit).collect()
    }

    #[test]
    fn utf8_and_marked_utf16_are_decoded_and_other_encodings_are_named_as_the_cause() {
        let marked = format!("\u{feff}{TEXT}");
        // Each file, and the line that its error names.
        let cases = [
            ("UTF-8", TEXT.into(), None),
            ("marked UTF-8", marked.clone().into_bytes(), None),
            ("marked UTF-16LE", utf16(&marked, u16::to_le_bytes), None),
            ("marked UTF-16BE", utf16(&marked, u16::to_be_bytes), None),
            ("truncated UTF-16", b"\xff\xfea\0\n\0b".to_vec(), Some(2)),
            ("unmarked UTF-16LE", utf16("name: a", u16::to_le_bytes), Some(1)),
            ("unmarked UTF-16BE", utf16("name: a", u16::to_be_bytes), Some(1)),
            ("marked UTF-32LE", utf32(&marked, u32::to_le_bytes), Some(1)),
            ("marked UTF-32BE", utf32(&marked, u32::to_be_bytes), Some(1)),
            ("unmarked UTF-32", utf32("name: a", u32::to_le_bytes), Some(1)),
            ("Latin-1", b"name: a\nnote: \xfc\n".to_vec(), Some(2)),
            ("gzip", b"\x1f\x8b\x08\0\0\0\0\0\0\x03".to_vec(), Some(1)),
        ];
        for (name, bytes, line) in cases {
            let result = decode(&bytes);
            match line {
                None => assert_eq!(result.as_deref(), Ok(TEXT), "{name}"),
                Some(line) => {
                    let error = result.expect_err(name);
                    assert!(error.starts_with(&format!("line {line}: the encoding")), "{name}");
                }
            }
        }
    }
}

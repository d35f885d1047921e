//! Reads JSON strings.

/// Why a string is not valid, with the messages of Go's `protojson`.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StringError {
    /// The text ends inside it.
    UnexpectedEnd,
    /// Something else.
    Syntax(String),
}

/// A string with its escapes decoded.
pub(super) struct Decoded {
    pub(super) string: String,
    /// How many bytes it takes in the text, quotes included.
    pub(super) token_len: usize,
}

/// Reads the string at the start of `text`, quotes included.
pub(super) fn read(text: &[u8]) -> Result<Decoded, StringError> {
    let mut out = String::new();
    let mut at = 1;
    loop {
        let rest = text.get(at..).unwrap_or_default();
        let special_at = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0..0x20));
        let (chunk, rest) = rest.split_at(special_at.unwrap_or(rest.len()));
        let chunk = std::str::from_utf8(chunk)
            .map_err(|_| StringError::Syntax("invalid UTF-8 in string".to_owned()))?;
        out.push_str(chunk);
        at += chunk.len();
        match rest.first() {
            None => return Err(StringError::UnexpectedEnd),
            Some(b'"') => return Ok(Decoded { string: out, token_len: at + 1 }),
            Some(b'\\') => at += escape(rest, &mut out)?,
            Some(byte) => {
                let message = format!("invalid character {:?} in string", char::from(*byte));
                return Err(StringError::Syntax(message));
            }
        }
    }
}

/// Decodes the escape at the start of `text`; returns how many bytes it takes.
fn escape(text: &[u8], out: &mut String) -> Result<usize, StringError> {
    let char = match text.get(1).ok_or(StringError::UnexpectedEnd)? {
        byte @ (b'"' | b'\\' | b'/') => char::from(*byte),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => return unicode(text, out),
        _ => return Err(invalid_escape(text.get(..2))),
    };
    out.push(char);
    Ok(2)
}

fn unicode(text: &[u8], out: &mut String) -> Result<usize, StringError> {
    let first = text.get(..6).ok_or(StringError::UnexpectedEnd)?;
    let code_unit = hex(first).ok_or_else(|| invalid_escape(Some(first)))?;
    if !(0xd800..0xe000).contains(&code_unit) {
        out.push(char::from_u32(code_unit).unwrap_or(char::REPLACEMENT_CHARACTER));
        return Ok(6);
    }
    let second = text.get(6..12).ok_or(StringError::UnexpectedEnd)?;
    let low = if second.starts_with(b"\\u") { hex(second) } else { None };
    let (high, low) = match low {
        Some(low) if code_unit < 0xdc00 && (0xdc00..0xe000).contains(&low) => (code_unit, low),
        _ => return Err(invalid_escape(Some(second))),
    };
    let code_point = 0x10000 + ((high - 0xd800) << 10) + (low - 0xdc00);
    out.push(char::from_u32(code_point).unwrap_or(char::REPLACEMENT_CHARACTER));
    Ok(12)
}

/// Returns the number in `\uXXXX`.
fn hex(text: &[u8]) -> Option<u32> {
    let digits = text.get(2..)?;
    digits.iter().try_fold(0, |value, digit| Some(value << 4 | char::from(*digit).to_digit(16)?))
}

fn invalid_escape(code: Option<&[u8]>) -> StringError {
    let code = gotext::quote(code.unwrap_or_default());
    StringError::Syntax(format!("invalid escape code {code} in string"))
}

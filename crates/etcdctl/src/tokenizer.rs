//! Parses the input lines of a transaction or a watch: words, quoted text and conditions.

use crate::exit::{Exit, INVALID_INPUT};

/// More words than any request has, even with a comment. Each costs memory besides its text.
const WORDS_MAX: usize = 1 << 16;

/// A word of a line, without its quotes.
#[derive(Debug)]
pub(crate) struct Word {
    pub(crate) text: Vec<u8>,
    /// Whether it was in quotes, and no unquoted text touches its end.
    pub(crate) is_quoted: bool,
}

/// Splits a line into words. Quoted words may contain spaces; text in double quotes is unescaped as
/// in Go.
///
/// # Errors
/// If text in double quotes is invalid in Go, or there are too many words.
pub(crate) fn split(line: &[u8]) -> Result<Vec<Word>, Exit> {
    let mut words = Vec::new();
    let mut at = 0;
    while let Some(rest) = line.get(at..).filter(|rest| !rest.is_empty()) {
        let length = match rest {
            [b'"', ..] => double_quoted_len(rest),
            [b'\'', tail @ ..] => tail.iter().position(|&b| b == b'\'').map(|end| end + 2),
            [first, ..] if is_blank(*first) => None,
            _ => Some(rest.iter().position(|&b| is_blank(b)).unwrap_or(rest.len())),
        };
        let Some(length) = length else {
            at += 1;
            continue;
        };
        let token = &rest[..length];
        if words.len() == WORDS_MAX {
            let message = format!("a line has more than {WORDS_MAX} words; quote its value");
            return Err(Exit::new(INVALID_INPUT, message));
        }
        let is_quoted = is_quote(token[0])
            && rest.get(length).is_none_or(|&next| is_blank(next) || is_quote(next));
        let text = match token {
            [b'\'', text @ .., b'\''] => text.to_vec(),
            [b'"', ..] => {
                unquote(token).ok_or_else(|| Exit::new(INVALID_INPUT, "invalid syntax"))?
            }
            token => token.to_vec(),
        };
        words.push(Word { text, is_quoted });
        at += length;
    }
    Ok(words)
}

/// The words as the arguments of a command line.
pub(crate) fn texts(words: &[Word]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.text.clone()).collect()
}

/// Looks for characters that seem to separate or to quote one of `arguments`, but belong to it.
/// Returns the warning.
pub(crate) fn lookalike(words: &[Word], arguments: &[Vec<u8>]) -> Option<&'static str> {
    let unquoted = words.iter().filter(|word| !word.is_quoted);
    unquoted.filter(|word| arguments.iter().take(2).any(|text| *text == word.text)).find_map(|word| {
        let text = String::from_utf8_lossy(&word.text);
        if text.contains(|c: char| c.is_whitespace() || c == '\u{feff}') {
            Some("an invisible character counts as a part of a word; remove it, or quote the word")
        } else if text.starts_with(['“', '”', '„', '‘', '’']) {
            Some("typographic quotes count as a part of a word; use straight quotes")
        } else {
            None
        }
    })
}

/// Removes blanks from both ends like Go's `TrimSpace`, including those of Unicode.
pub(crate) fn trim(text: &[u8]) -> &[u8] {
    let text = trim_start(text);
    let last = text.utf8_chunks().last().filter(|chunk| chunk.invalid().is_empty());
    let end = last.map_or("", |chunk| chunk.valid());
    &text[..text.len() - (end.len() - end.trim_end().len())]
}

fn trim_start(text: &[u8]) -> &[u8] {
    let start = valid_start(text);
    &text[start.len() - start.trim_start().len()..]
}

/// The text up to the first byte that is not UTF-8.
fn valid_start(text: &[u8]) -> &str {
    text.utf8_chunks().next().map_or("", |chunk| chunk.valid())
}

fn is_quote(byte: u8) -> bool {
    matches!(byte, b'"' | b'\'')
}

pub(crate) fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b'\x0c')
}

/// The length of the double-quoted string at the beginning, including its quotes.
fn double_quoted_len(text: &[u8]) -> Option<usize> {
    let mut at = 1;
    loop {
        match text.get(at)? {
            b'"' => return Some(at + 1),
            // A line end cannot be escaped.
            b'\\' => at += 1 + usize::from(*text.get(at + 1)? != b'\n'),
            _ => at += 1,
        }
    }
}

/// Unescapes double-quoted text like Go's `strconv.Unquote`.
fn unquote(token: &[u8]) -> Option<Vec<u8>> {
    let mut rest = token.strip_prefix(b"\"")?.strip_suffix(b"\"")?;
    let mut out = Vec::with_capacity(rest.len());
    while let [first, tail @ ..] = rest {
        match first {
            b'\n' | b'"' => return None,
            b'\\' => rest = decode_escape(tail, &mut out)?,
            byte => {
                out.push(*byte);
                rest = tail;
            }
        }
    }
    Some(out)
}

/// Decodes the escape sequence after a backslash; returns the text after it.
fn decode_escape<'t>(text: &'t [u8], out: &mut Vec<u8>) -> Option<&'t [u8]> {
    let (&kind, tail) = text.split_first()?;
    let simple = match kind {
        b'a' => Some(7),
        b'b' => Some(8),
        b'f' => Some(12),
        b'n' => Some(b'\n'),
        b'r' => Some(b'\r'),
        b't' => Some(b'\t'),
        b'v' => Some(11),
        b'\\' | b'"' => Some(kind),
        _ => None,
    };
    if let Some(byte) = simple {
        out.push(byte);
        return Some(tail);
    }
    let number =
        |text: &[u8], base| u32::from_str_radix(std::str::from_utf8(text).ok()?, base).ok();
    match kind {
        b'0'..=b'7' => {
            let value = number(text.get(..3)?, 8)?;
            out.push(u8::try_from(value).ok()?);
            text.get(3..)
        }
        b'x' => {
            let digits = tail.get(..2).filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))?;
            out.push(u8::try_from(number(digits, 16)?).ok()?);
            tail.get(2..)
        }
        b'u' | b'U' => {
            let count = if kind == b'u' { 4 } else { 8 };
            let digits =
                tail.get(..count).filter(|digits| digits.iter().all(u8::is_ascii_hexdigit))?;
            let c = char::from_u32(number(digits, 16)?)?;
            out.extend(c.encode_utf8(&mut [0; 4]).as_bytes());
            tail.get(count..)
        }
        _ => None,
    }
}

/// A condition, such as `mod("key") > "0"`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Condition {
    pub(crate) target: Vec<u8>,
    pub(crate) key: Vec<u8>,
    pub(crate) operator: Vec<u8>,
    pub(crate) value: Vec<u8>,
    /// The text after the value, which has no effect.
    pub(crate) rest: Vec<u8>,
}

/// Parses a condition; the error is the message to print.
pub(crate) fn condition(line: &[u8]) -> Result<Condition, String> {
    let line_text = String::from_utf8_lossy(line);
    let Some(at) = line.iter().position(|&byte| byte == b'(') else {
        return Err(format!("malformed comparison: {line_text}"));
    };
    let mut condition = Condition { target: line[..at].to_vec(), ..Condition::default() };
    if scan(&line[at + 1..], &mut condition).is_some() {
        return Ok(condition);
    }
    let quote = gotext::quote;
    Err(format!(
        "malformed comparison: {line_text}; got {}({}) {} {}",
        String::from_utf8_lossy(&condition.target),
        quote(&condition.key),
        String::from_utf8_lossy(&condition.operator),
        quote(&condition.value)
    ))
}

/// Parses like Go's `Sscanf` with `%q) %s %q`: spaces are allowed before the key, and required
/// before operator and value.
fn scan(text: &[u8], condition: &mut Condition) -> Option<()> {
    let text = scan_quoted(text, &mut condition.key)?;
    let text = text.strip_prefix(b")")?;
    if !valid_start(text).starts_with(char::is_whitespace) {
        return None;
    }
    let text = trim_start(text);
    let end = valid_start(text).find(char::is_whitespace);
    let end = end.or_else(|| text.iter().position(|&byte| is_blank(byte))).unwrap_or(text.len());
    if end == 0 {
        return None;
    }
    condition.operator = text[..end].to_vec();
    condition.rest = trim(scan_quoted(&text[end..], &mut condition.value)?).to_vec();
    Some(())
}

/// Parses `"text"` or `` `text` ``; returns the text after it.
fn scan_quoted<'t>(text: &'t [u8], out: &mut Vec<u8>) -> Option<&'t [u8]> {
    let text = trim_start(text);
    match text.first()? {
        b'`' => {
            let end = text.iter().skip(1).position(|&byte| byte == b'`')?;
            *out = text[1..=end].to_vec();
            text.get(end + 2..)
        }
        b'"' => {
            let length = double_quoted_len(text)?;
            *out = unquote(&text[..length])?;
            text.get(length..)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{condition, split};

    #[test]
    fn lines_are_split_as_etcd_does() {
        for (line, expected) in [
            ("put key1 \"overwrote-key1\"", "put|key1|overwrote-key1"),
            ("put 'a b' \"c \\\"d\\\"\"", "put|a b|c \"d\""),
            ("put a\"b c\"d", "put|a\"b|c\"d"),
            ("  get   a  ", "get|a"),
            ("put a \"unfinished b", "put|a|unfinished|b"),
            ("put 'a b", "put|a|b"),
            ("put \"\\x41\\102\\u00e4\" ''", "put|AB\u{e4}|"),
            ("", ""),
        ] {
            let tokens = split(line.as_bytes()).map(|tokens| {
                let tokens: Vec<_> =
                    tokens.iter().map(|w| String::from_utf8_lossy(&w.text).into_owned()).collect();
                tokens.join("|")
            });
            assert_eq!(tokens.as_deref(), Ok(expected), "{line}");
        }
        assert!(split(b"put \"\\q\"").is_err());
        assert!(split(b"put \"\\'\"").is_err());
    }

    #[test]
    fn conditions_have_four_parts() {
        let show = |line: &str| match condition(line.as_bytes()) {
            Ok(parsed) => {
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                [parsed.target, parsed.key, parsed.operator, parsed.value]
                    .map(|part| text(&part))
                    .join("|")
            }
            Err(reason) => reason,
        };
        for (line, expected) in [
            ("mod(\"key1\") > \"0\"", "mod|key1|>|0"),
            ("val( \"a b\")  !=   \"c\" rest", "val|a b|!=|c"),
            ("value(`a`) = \"\"", "value|a|=|"),
            ("val(\u{a0}\"a\")\u{a0}=\u{3000}\"b\"", "val|a|=|b"),
            ("mod", "malformed comparison: mod"),
            ("mod(key) > \"0\"", "malformed comparison: mod(key) > \"0\"; got mod(\"\")  \"\""),
            ("mod(\"a\") >", "malformed comparison: mod(\"a\") >; got mod(\"a\") > \"\""),
            ("mod(\"a\")> \"0\"", "malformed comparison: mod(\"a\")> \"0\"; got mod(\"a\")  \"\""),
            ("mod(\"a\") > 0", "malformed comparison: mod(\"a\") > 0; got mod(\"a\") > \"\""),
        ] {
            assert_eq!(show(line), expected, "{line}");
        }
    }
}

//! Finds the blocks of a PEM file as Go's `encoding/pem` does.
//!
//! Text around the blocks is ignored, and so are blocks that are malformed or cut off. The time is
//! linear in the length of the text.

use crate::base64::{self, Alphabet};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
const BEGIN: &[u8] = b"-----BEGIN ";
/// Includes the end of the previous line.
const END: &[u8] = b"\n-----END ";
const DASHES: &[u8] = b"-----";

/// A block of a PEM file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The words after `BEGIN`, such as `CERTIFICATE`.
    pub label: String,
    /// Whether lines such as `Proc-Type: 4,ENCRYPTED` precede the base64.
    pub has_headers: bool,
    /// The decoded contents, usually DER.
    pub bytes: Vec<u8>,
}

/// Returns the well-formed blocks of a string, in their order.
// DIFF(etcd): a UTF-8 byte order mark at the start is ignored. In Go it hides a block that begins
// on the first line.
pub fn blocks(text: &[u8]) -> impl Iterator<Item = Block> {
    let mut rest = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    std::iter::from_fn(move || {
        loop {
            let end = rest.windows(END.len()).position(|bytes| bytes == END)?;
            // `before` keeps the line end, so all of its lines are complete.
            let before = rest.get(..=end)?;
            let after = rest.get(end + END.len()..)?;
            rest = after;
            let Some(BeginLine { label, body }) = last_begin_line(before) else { continue };
            let (end_line, following) = split_line(after);
            let len_with_headers = body.len();
            let body = skip_headers(body);
            let has_headers = body.len() < len_with_headers;
            if body.is_empty() && end_line.contains(&b':') {
                // Go takes this END line for a header, and gives up on the rest of the file.
                rest = &[];
                return None;
            }
            if end_line.strip_suffix(DASHES) != Some(label) || (has_headers && body.is_empty()) {
                continue;
            }
            let Some(bytes) = decode(body) else { continue };
            rest = following;
            let label = String::from_utf8_lossy(label).into_owned();
            return Some(Block { label, has_headers, bytes });
        }
    })
}

/// Counts the malformed or truncated blocks in a string, which [`blocks`] skips.
#[must_use]
pub fn count_damaged(text: &[u8]) -> usize {
    let begin_lines = text.windows(BEGIN.len()).filter(|bytes| *bytes == BEGIN).count();
    begin_lines - blocks(text).count()
}

/// The start of a block.
struct BeginLine<'a> {
    label: &'a [u8],
    /// The lines after the BEGIN line.
    body: &'a [u8],
}

/// Finds the last BEGIN line; `None` if that line is malformed.
fn last_begin_line(text: &[u8]) -> Option<BeginLine<'_>> {
    let begin = text.windows(BEGIN.len()).rposition(|bytes| bytes == BEGIN)?;
    let (before, opening) = text.split_at(begin);
    if before.last().is_some_and(|byte| *byte != b'\n') {
        return None;
    }
    let (line, body) = split_line(opening.strip_prefix(BEGIN)?);
    Some(BeginLine { label: line.strip_suffix(DASHES)?, body })
}

/// Skips the leading lines that have a colon.
fn skip_headers(body: &[u8]) -> &[u8] {
    let mut rest = body;
    loop {
        let (line, following) = split_line(rest);
        if !line.contains(&b':') {
            return rest;
        }
        rest = following;
    }
}

/// Splits off the first line, without its line end and trailing blanks.
fn split_line(text: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = text.splitn(2, |byte| *byte == b'\n');
    let mut line = parts.next().unwrap_or_default();
    let rest = parts.next();
    if rest.is_some() {
        line = line.strip_suffix(b"\r").unwrap_or(line);
    }
    while let [start @ .., b' ' | b'\t'] = line {
        line = start;
    }
    (line, rest.unwrap_or_default())
}

fn decode(body: &[u8]) -> Option<Vec<u8>> {
    let is_not_space = |byte: &u8| !matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
    let digits: Vec<u8> = body.iter().copied().filter(is_not_space).collect();
    let mut bytes = Vec::new();
    base64::decode(&digits, Alphabet::Standard, true, &mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "-----BEGIN A-----\nb25l\n-----END A-----\n";

    fn describe_blocks(text: &str) -> String {
        let describe = |block: Block| {
            let mark = if block.has_headers { "+" } else { "" };
            format!("{}{mark}={};", block.label, String::from_utf8_lossy(&block.bytes))
        };
        blocks(text.as_bytes()).map(describe).collect()
    }

    #[test]
    fn blocks_are_found_in_the_forms_that_editors_leave() {
        for text in [
            A.to_owned(),
            A.trim_end().to_owned(),
            A.replace('\n', "\r\n"),
            A.replace('\n', " \t\n"),
            A.replace("b25l", "  b2\n\n\t5 l"),
            format!("\u{feff}{A}"),
            format!("subject=one\n{A}text"),
        ] {
            assert_eq!(describe_blocks(&text), "A=one;", "{text:?}");
        }
        assert_eq!(describe_blocks("-----BEGIN A-----\n-----END A-----"), "A=;");
        assert_eq!(describe_blocks(&A.replace("b25l", "Name: value\n\nb25l")), "A+=one;");
    }

    #[test]
    fn malformed_blocks_are_skipped() {
        for text in [
            "-----BEGIN B-----\nb25l\n".to_owned(),
            "b25l\n-----END B-----\n".to_owned(),
            format!(" {A}"),
            A.replace("END A", "END B"),
            A.replace("END A-----", "END A----- x"),
            A.replace("BEGIN A-----", "BEGIN A----"),
            A.replace("b25l", "b25"),
            A.replace("b25l", "b2!l"),
            A.replace("b25l", "Name: value"),
        ] {
            assert_eq!(describe_blocks(&format!("{A}{text}{A}{text}")), "A=one;A=one;", "{text:?}");
        }
    }

    #[test]
    fn an_end_line_that_looks_like_a_header_ends_the_search() {
        assert_eq!(describe_blocks(&format!("{A}-----BEGIN B-----\n-----END B:\n{A}")), "A=one;");
    }

    /// With quadratic time, this test would take hours.
    #[test]
    fn many_unmatched_lines_are_read_once() {
        for line in ["-----BEGIN A-----\n", "-----END A-----\n", "-----BEGIN A-----\nx: y\n"] {
            assert_eq!(describe_blocks(&format!("{}{A}", line.repeat(50_000))), "A=one;");
        }
    }
}

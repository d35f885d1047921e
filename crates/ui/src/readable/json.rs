//! Indents JSON. Only white space changes, so keys keep their order, and numbers and strings their
//! spelling.

use serde::de::IgnoredAny;

/// Deeper levels are not indented further.
const INDENT_MAX: usize = 40;

/// Returns the indented text; `None` unless it is an object or an array in JSON.
pub(super) fn indent(text: &str, bytes_max: usize) -> Option<String> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if !text.trim_start().starts_with(['{', '[']) {
        return None;
    }
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let mut out = String::new();
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut is_escaped = false;
    let mut just_opened = false;
    for c in text.chars() {
        if out.len() > bytes_max {
            break;
        }
        if in_string {
            out.push(c);
            in_string = is_escaped || c != '"';
            is_escaped = !is_escaped && c == '\\';
            continue;
        }
        if c.is_ascii_whitespace() {
            continue;
        }
        let closes = matches!(c, '}' | ']');
        depth = depth.saturating_sub(closes.into());
        // An empty object or array stays on one line.
        if just_opened != closes {
            new_line(&mut out, depth);
        }
        out.push(c);
        just_opened = matches!(c, '{' | '[');
        depth += usize::from(just_opened);
        match c {
            '"' => in_string = true,
            ':' => out.push(' '),
            ',' => new_line(&mut out, depth),
            _ => {}
        }
    }
    Some(out)
}

fn new_line(out: &mut String, depth: usize) {
    out.push('\n');
    out.extend(std::iter::repeat_n("  ", depth.min(INDENT_MAX)));
}

#[cfg(test)]
mod tests {
    use super::indent;

    #[test]
    fn order_and_spelling_are_kept() {
        let text = r#"{"z":1.50,"a":[ ],"z":[18446744073709551616,{"\"{,\\":"\u00e9 :"}]}"#;
        let expected = r#"{
  "z": 1.50,
  "a": [],
  "z": [
    18446744073709551616,
    {
      "\"{,\\": "\u00e9 :"
    }
  ]
}"#;
        assert_eq!(indent(text, 1000).as_deref(), Some(expected));
    }
}

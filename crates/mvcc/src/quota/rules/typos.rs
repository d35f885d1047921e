//! Finds the characters in a prefix that are more likely to come from an editor or another syntax
//! than from the keys.
//!
//! Keys may have any bytes, so each check looks at the text as it was typed, and an escape like
//! `\x3a` passes it.

use super::is_limit;

/// A character, and what is wrong with it.
pub(super) type Typo = (char, &'static str);

const QUOTATION_MARKS: &str = "\"'`´‘’‚‛“”„‟«»‹›′″＂＇｀「」『』";
/// Slashes, stars, dashes and other signs of the syntax, as word processors and input methods write
/// them.
const HOMOGLYPHS: &str = "／∕⁄＼＊∗⁎✱＃＝：；，…\u{2010}\u{2011}\u{2012}\u{2013}\u{2014}\u{2212}";
const BULLETS: [char; 4] = ['•', '◦', '▪', '·'];
/// Names that a person may put before the prefix, in lower case.
const LABELS: [&str; 6] =
    ["prefix", "prefixes", "prefix-quotas", "etcd_prefix_quotas", "path", "rule"];

/// The first suspicious character in the first word of a rule.
pub(super) fn in_prefix(token: &str) -> Option<Typo> {
    let checks: [fn(&str) -> Option<Typo>; 7] =
        [in_token, label, joined_limit, placeholder, at_start, at_end, empty_segment];
    checks.into_iter().find_map(|check| check(token))
}

/// The first character that is invalid anywhere in a rule.
pub(super) fn in_token(token: &str) -> Option<Typo> {
    token.char_indices().find_map(|(pos, c)| {
        let previous = token[..pos].chars().next_back().unwrap_or(' ');
        let after = token[pos + c.len_utf8()..].chars().next().unwrap_or(' ');
        let reason = match c {
            // These are part of the spelling of some scripts, and of emoji.
            '\u{200c}' | '\u{200d}' | '\u{fe0f}' if !previous.is_ascii() => return None,
            '’' if previous.is_alphanumeric() && after.is_alphanumeric() => return None,
            '\u{fffd}' => "stands for a byte of another encoding; save the text as UTF-8",
            _ if is_invisible(c) => "is an invisible character; remove it, or type the rule anew",
            _ if QUOTATION_MARKS.contains(c) => "is a quotation mark; remove it",
            _ if HOMOGLYPHS.contains(c) => "only looks like a sign of ASCII; type that sign",
            _ => return None,
        };
        Some((c, reason))
    })
}

fn is_invisible(c: char) -> bool {
    // Unicode counts these fillers and selectors as letters, marks or symbols.
    let is_blank = matches!(
        c,
        '\u{34f}'
            | '\u{115f}'..='\u{1160}'
            | '\u{17b4}'..='\u{17b5}'
            | '\u{2800}'
            | '\u{3164}'
            | '\u{fe00}'..='\u{fe0f}'
            | '\u{ffa0}'
            | '\u{fffc}'
    );
    is_blank || !gotext::is_print(c)
}

/// Finds `prefix=/a/`, and a mistyped limit without a prefix. Keys like `env=prod/a` and `user:1`
/// pass.
fn label(token: &str) -> Option<Typo> {
    let pos = token.find(['=', ':', '/'])?;
    let name = token[..pos].trim_start_matches('-').to_ascii_lowercase();
    let value = &token[pos + 1..];
    let is_label = LABELS.contains(&name.as_str());
    let is_limit_value = matches!(name.trim_end_matches('s'), "byte" | "key" | "size" | "written")
        && value.starts_with(|c: char| c.is_ascii_digit());
    let reason = "follows a name, but a rule begins with the prefix itself; remove the name";
    match token.as_bytes()[pos] {
        b'=' if is_label || value.starts_with('/') => Some(('=', reason)),
        b':' if is_label && value.starts_with('/') => Some((':', reason)),
        b'=' if is_limit_value => Some(('=', "belongs to a limit; begin the rule with its prefix")),
        _ => None,
    }
}

/// Finds `/a/keys=1`.
fn joined_limit(token: &str) -> Option<Typo> {
    let names = [("bytes=", '='), ("keys=", '='), ("written=", '='), ("report-only", '-')];
    names.into_iter().find_map(|(name, symbol)| {
        let reason = "belongs to a limit; put a space between the prefix and the limit";
        is_limit(&token[token.rfind(name)?..]).then_some((symbol, reason))
    })
}

/// Finds `/t/{name}/`, `/t/<name>/`, `/t/:name/`, `/t/%i/`, and variables that no shell or template
/// has replaced. Keys like `/t/:8080/` and `/t/%2F/` pass.
fn placeholder(token: &str) -> Option<Typo> {
    let reason = "begins a placeholder or a variable; write its value, or end the prefix with * for each child";
    let is_name = |text: &[u8]| text.iter().all(|c| c.is_ascii_alphanumeric() || *c == b'_');
    let mut names = token.trim_end_matches('*').split('/').enumerate();
    names.find_map(|(depth, name)| match name.as_bytes() {
        _ if name.contains("${") || name.contains("$(") => Some(('$', reason)),
        [b'$', b'A'..=b'Z', ..] => Some(('$', reason)),
        [b'{', .., b'}'] => Some(('{', reason)),
        [b'<', .., b'>'] => Some(('<', reason)),
        [b':', b'a'..=b'z' | b'A'..=b'Z', rest @ ..] if depth > 0 && is_name(rest) => {
            Some((':', reason))
        }
        [b'%', b'a'..=b'z' | b'A'..=b'Z'] if depth > 0 => Some(('%', reason)),
        _ => None,
    })
}

/// Finds `-/a/`, `[/a/]`, `^a/`, and the comments `;/a/` and `///a/`.
fn at_start(token: &str) -> Option<Typo> {
    let reason = "stands before the prefix like a bullet, a bracket or the sign of a comment; remove it, or begin a comment with #";
    let first = token.chars().next()?;
    let head = token.split('/').next().unwrap_or_default();
    let is_symbol = |c: char| c.is_ascii_punctuation() && !r"*.@\_~".contains(c);
    let is_stray = (!head.is_empty() && head.chars().all(is_symbol))
        || token.starts_with("//")
        || token.starts_with([';', '^'])
        || token.starts_with(BULLETS)
        || matches!(token.as_bytes(), [b'[', .., b']'] | [b'(', .., b')']);
    if is_stray { Some((first, reason)) } else { None }
}

/// Finds `/a/:`, `/a/=1GB`, and the patterns `/a/.*` and `/a/%`. Keys like `user:` and `/app:user:`
/// pass.
fn at_end(token: &str) -> Option<Typo> {
    let separator_reason = "stands between the prefix and its limits; put only a space there";
    let pattern_reason = "belongs to a pattern, but a prefix covers all keys that begin with it; remove the pattern, or end the prefix with /* for each child";
    if token.ends_with(';') {
        return Some((';', separator_reason));
    }
    let (parents, tail) = token.rsplit_once('/')?;
    if tail.starts_with('=') {
        return Some(('=', separator_reason));
    }
    if tail.ends_with(':') && !parents.contains(':') && tail.matches(':').count() == 1 {
        return Some((':', separator_reason));
    }
    if !tail.chars().all(|c| c.is_ascii_punctuation()) {
        return None;
    }
    tail.chars().find_map(|c| match c {
        ':' | '=' | '>' | '|' => Some((c, separator_reason)),
        '#' | '$' | '%' | '+' | '?' => Some((c, pattern_reason)),
        '.' if tail.len() > 1 => Some((c, pattern_reason)),
        _ => None,
    })
}

/// Finds `/a//`. URLs like `s3://b/` pass.
fn empty_segment(token: &str) -> Option<Typo> {
    let reason =
        "follows another slash, as if a variable between them were empty; write the missing name";
    let has_empty_segment = token.match_indices("//").any(|(pos, _)| !token[..pos].ends_with(':'));
    if has_empty_segment { Some(('/', reason)) } else { None }
}

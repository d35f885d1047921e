//! Finds the characters in a prefix that are more likely to come from an editor or another syntax
//! than from the keys.
//!
//! Keys may have any bytes, so each check looks at the text as it was typed, and an escape like
//! `\x3a` passes it.

use super::is_limit;

/// A character, and what is wrong with it.
pub(super) type Mark = (char, &'static str);

const QUOTATION_MARKS: &str = "\"'`´‘’‚‛“”„‟«»‹›′″＂＇｀「」『』";
/// Slashes, stars, dashes and other signs of the syntax, as word processors and input methods write
/// them.
const LOOK_ALIKES: &str = "／∕⁄＼＊∗⁎✱＃＝：；，…\u{2010}\u{2011}\u{2012}\u{2013}\u{2014}\u{2212}";
const BULLETS: [char; 4] = ['•', '◦', '▪', '·'];
/// Names that a person may put before the prefix, in lower case.
const LABELS: [&str; 6] =
    ["prefix", "prefixes", "prefix-quotas", "etcd_prefix_quotas", "path", "rule"];

/// The first suspicious character in the first word of a rule.
pub(super) fn in_prefix(word: &str) -> Option<Mark> {
    let checks: [fn(&str) -> Option<Mark>; 7] =
        [in_word, label, joined_limit, placeholder, at_start, at_end, empty_name];
    checks.into_iter().find_map(|check| check(word))
}

/// The first character that is invalid anywhere in a rule.
pub(super) fn in_word(word: &str) -> Option<Mark> {
    word.char_indices().find_map(|(at, c)| {
        let before = word[..at].chars().next_back().unwrap_or(' ');
        let after = word[at + c.len_utf8()..].chars().next().unwrap_or(' ');
        let why = match c {
            // These are part of the spelling of some scripts, and of emoji.
            '\u{200c}' | '\u{200d}' | '\u{fe0f}' if !before.is_ascii() => return None,
            '’' if before.is_alphanumeric() && after.is_alphanumeric() => return None,
            '\u{fffd}' => "stands for a byte of another encoding; save the text as UTF-8",
            _ if is_invisible(c) => "is an invisible character; remove it, or type the rule anew",
            _ if QUOTATION_MARKS.contains(c) => "is a quotation mark; remove it",
            _ if LOOK_ALIKES.contains(c) => "only looks like a sign of ASCII; type that sign",
            _ => return None,
        };
        Some((c, why))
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
fn label(word: &str) -> Option<Mark> {
    let at = word.find(['=', ':', '/'])?;
    let name = word[..at].trim_start_matches('-').to_ascii_lowercase();
    let value = &word[at + 1..];
    let is_known = LABELS.contains(&name.as_str());
    let is_amount = matches!(name.trim_end_matches('s'), "byte" | "key" | "size" | "written")
        && value.starts_with(|c: char| c.is_ascii_digit());
    let why = "follows a name, but a rule begins with the prefix itself; remove the name";
    match word.as_bytes()[at] {
        b'=' if is_known || value.starts_with('/') => Some(('=', why)),
        b':' if is_known && value.starts_with('/') => Some((':', why)),
        b'=' if is_amount => Some(('=', "belongs to a limit; begin the rule with its prefix")),
        _ => None,
    }
}

/// Finds `/a/keys=1`.
fn joined_limit(word: &str) -> Option<Mark> {
    let names = [("bytes=", '='), ("keys=", '='), ("written=", '='), ("report-only", '-')];
    names.into_iter().find_map(|(name, sign)| {
        let why = "belongs to a limit; put a space between the prefix and the limit";
        is_limit(&word[word.rfind(name)?..]).then_some((sign, why))
    })
}

/// Finds `/t/{name}/`, `/t/<name>/`, `/t/:name/`, `/t/%i/`, and variables that no shell or template
/// has replaced. Keys like `/t/:8080/` and `/t/%2F/` pass.
fn placeholder(word: &str) -> Option<Mark> {
    let why = "begins a placeholder or a variable; write its value, or end the prefix with * for each child";
    let is_name = |text: &[u8]| text.iter().all(|c| c.is_ascii_alphanumeric() || *c == b'_');
    let mut names = word.trim_end_matches('*').split('/').enumerate();
    names.find_map(|(depth, name)| match name.as_bytes() {
        _ if name.contains("${") || name.contains("$(") => Some(('$', why)),
        [b'$', b'A'..=b'Z', ..] => Some(('$', why)),
        [b'{', .., b'}'] => Some(('{', why)),
        [b'<', .., b'>'] => Some(('<', why)),
        [b':', b'a'..=b'z' | b'A'..=b'Z', rest @ ..] if depth > 0 && is_name(rest) => {
            Some((':', why))
        }
        [b'%', b'a'..=b'z' | b'A'..=b'Z'] if depth > 0 => Some(('%', why)),
        _ => None,
    })
}

/// Finds `-/a/`, `[/a/]`, `^a/`, and the comments `;/a/` and `///a/`.
fn at_start(word: &str) -> Option<Mark> {
    let why = "stands before the prefix like a bullet, a bracket or the sign of a comment; remove it, or begin a comment with #";
    let first = word.chars().next()?;
    let head = word.split('/').next().unwrap_or_default();
    let is_sign = |c: char| c.is_ascii_punctuation() && !r"*.@\_~".contains(c);
    let is_stray = (!head.is_empty() && head.chars().all(is_sign))
        || word.starts_with("//")
        || word.starts_with([';', '^'])
        || word.starts_with(BULLETS)
        || matches!(word.as_bytes(), [b'[', .., b']'] | [b'(', .., b')']);
    is_stray.then_some((first, why))
}

/// Finds `/a/:`, `/a/=1GB`, and the patterns `/a/.*` and `/a/%`. Keys like `user:` and `/app:user:`
/// pass.
fn at_end(word: &str) -> Option<Mark> {
    let separator = "stands between the prefix and its limits; put only a space there";
    let pattern = "belongs to a pattern, but a prefix covers all keys that begin with it; remove the pattern, or end the prefix with /* for each child";
    if word.ends_with(';') {
        return Some((';', separator));
    }
    let (parents, tail) = word.rsplit_once('/')?;
    if tail.starts_with('=') {
        return Some(('=', separator));
    }
    if tail.ends_with(':') && !parents.contains(':') && tail.matches(':').count() == 1 {
        return Some((':', separator));
    }
    if !tail.chars().all(|c| c.is_ascii_punctuation()) {
        return None;
    }
    tail.chars().find_map(|c| match c {
        ':' | '=' | '>' | '|' => Some((c, separator)),
        '#' | '$' | '%' | '+' | '?' => Some((c, pattern)),
        '.' if tail.len() > 1 => Some((c, pattern)),
        _ => None,
    })
}

/// Finds `/a//`. URLs like `s3://b/` pass.
fn empty_name(word: &str) -> Option<Mark> {
    let why =
        "follows another slash, as if a variable between them were empty; write the missing name";
    let is_found = word.match_indices("//").any(|(at, _)| !word[..at].ends_with(':'));
    is_found.then_some(('/', why))
}

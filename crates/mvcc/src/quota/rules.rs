//! The rules of `--prefix-quotas`, such as
//! `/tenants/* bytes=1GiB keys=100000 written=50MiB/1m report-only`.

mod list;
mod typos;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use api::range::{parse_prefix, show_prefix};

const RULES_MAX: usize = 4096;
/// A longer rule gets a warning.
const USUAL_RULE_BYTES_MAX: usize = 16 << 10;
const WARNINGS_MAX: usize = 16;
/// An error quotes only the beginning of a longer string, so that the cause is not truncated.
const EXCERPT_CHARS_MAX: usize = 64;
/// A child with a longer name has no account of its own, because the name goes into metrics.
const CHILD_NAME_BYTES_MAX: usize = 256;
const PERIOD_MIN: Duration = Duration::from_secs(1);
const EXAMPLE: &str = "write rules like \"/tenants/* bytes=1GiB keys=100000 written=50MiB/1m report-only\", with commas only between rules, or nothing for no quotas";

/// The limits of a prefix. Bytes are those of keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// The bytes of the current keys.
    pub bytes: Option<u64>,
    /// The number of current keys.
    pub keys: Option<u64>,
    /// The bytes of the puts in one period, and its length.
    pub written: Option<(u64, Duration)>,
    /// Whether the limits are only reported, and not enforced.
    pub is_report_only: bool,
}

/// The keys that a rule applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scope {
    pub(super) prefix: Arc<[u8]>,
    /// Whether the limits apply to each child of the prefix separately.
    pub(super) is_per_child: bool,
}

/// Rules that put each key under at most one quota.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules(Arc<BTreeMap<Scope, Limits>>);

/// Why rules are rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    /// A word of a rule is wrong.
    #[error("{word:?} in the rule {rule:?} {why}; {EXAMPLE}")]
    Word {
        /// The rule, or its beginning.
        rule: String,
        /// The word.
        word: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// Two rules overlap.
    #[error(
        "the prefixes {0} and {1} overlap, but a key can have only one quota; remove or narrow one rule. Only a rule for one child, like /tenants/a/, may stand beside /tenants/*"
    )]
    Overlap(String, String),
    /// There are too many rules.
    #[error("there are more than {RULES_MAX} rules; one like /tenants/* covers all children")]
    TooMany,
}

impl RulesError {
    fn word(rule: &str, token: &str, reason: &'static str) -> Self {
        Self::Word { rule: excerpt(rule), word: excerpt(token), why: reason }
    }

    fn overlap(outer: &Scope, inner: &Scope) -> Self {
        Self::Overlap(excerpt(&outer.to_string()), excerpt(&inner.to_string()))
    }
}

fn excerpt(text: &str) -> String {
    let text = text.trim();
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

fn escape(character: char) -> String {
    character.to_string().bytes().map(|byte| format!(r"\x{byte:02x}")).collect()
}

impl Rules {
    /// Checks a string before it is split at its commas for [`Self::parse`].
    ///
    /// # Errors
    /// If a comma may be part of a number or of a comment.
    pub fn check_list(text: &str) -> Result<(), RulesError> {
        list::check(text)
    }

    /// Describes the first few likely typos in a string that is not split at its commas yet. They
    /// do not change how it is parsed.
    #[must_use]
    pub fn warnings(text: &str) -> Vec<String> {
        let rules = text.split([',', '\n']).map(str::trim).filter(|rule| !rule.starts_with('#'));
        list::warnings(text).chain(rules.filter_map(rule_warning)).take(WARNINGS_MAX).collect()
    }

    /// Parses rules. Each string may have several, one on each line. Lines that begin with `#` are
    /// comments.
    ///
    /// # Errors
    /// If a rule is malformed, or two overlap.
    pub fn parse(texts: &[impl AsRef<str>]) -> Result<Self, RulesError> {
        let mut rules = BTreeMap::new();
        let lines = texts.iter().flat_map(|text| text.as_ref().lines());
        for line in lines.map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (scope, limits) = parse_rule(line)?;
            if rules.insert(scope.clone(), limits).is_some() {
                return Err(RulesError::overlap(&scope, &scope));
            }
            if rules.len() > RULES_MAX {
                return Err(RulesError::TooMany);
            }
        }
        check_overlaps(rules.keys())?;
        Ok(Self(Arc::new(rules)))
    }

    /// Whether there are no quotas.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A checksum for comparing the rules of members. It depends on neither the order nor the
    /// spelling of the rules.
    #[must_use]
    pub fn checksum(&self) -> u32 {
        self.iter().fold(0, |sum, (scope, limits)| {
            crc32c::crc32c_append(sum, format!("{scope} {limits},").as_bytes())
        })
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, scope: &Scope) -> Option<Limits> {
        self.0.get(scope).copied()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Scope, &Limits)> {
        self.0.iter()
    }
}

/// `scopes` are in ascending order, so each follows those that contain it.
fn check_overlaps<'a>(mut scopes: impl Iterator<Item = &'a Scope>) -> Result<(), RulesError> {
    let Some(mut outer) = scopes.next() else { return Ok(()) };
    for scope in scopes {
        if !scope.prefix.starts_with(&outer.prefix) {
            outer = scope;
        } else if !outer.has_child(scope) {
            return Err(RulesError::overlap(outer, scope));
        }
    }
    Ok(())
}

fn rule_warning(rule: &str) -> Option<String> {
    let quoted = excerpt(rule);
    if rule.len() > USUAL_RULE_BYTES_MAX {
        let bytes = rule.len();
        return Some(format!(
            "the rule {quoted:?} has {bytes} bytes; check that the keys really have such a long prefix"
        ));
    }
    let (character, reason) = typos::in_prefix(rule.split_whitespace().next()?)?;
    Some(format!(
        "the prefix of the rule {quoted:?} is taken literally, but looks like a typo: {character:?} {reason}. If the keys really have it, write {} in its place to silence this warning",
        escape(character)
    ))
}

fn parse_rule(rule: &str) -> Result<(Scope, Limits), RulesError> {
    let invalid = |token: &str, reason| RulesError::word(rule, token, reason);
    let mut tokens = rule.split_whitespace();
    let first = tokens.next().unwrap_or_default();
    if is_limit(first) {
        return Err(invalid(first, "stands where the prefix should"));
    }
    let scope = Scope::parse(first).map_err(|reason| invalid(first, reason))?;
    let mut limits = Limits::default();
    for token in tokens {
        if token.starts_with(['#', ';']) || token == "//" {
            let reason = "begins a comment after a rule; put it on a line of its own, after a #";
            return Err(invalid(token, reason));
        }
        if let Some((character, reason)) = typos::in_token(token) {
            return Err(invalid(&character.to_string(), reason));
        }
        limits.add(token).map_err(|reason| invalid(token, reason))?;
    }
    if limits.bytes.is_none() && limits.keys.is_none() && limits.written.is_none() {
        let reason = r"has no limit; each prefix needs its own on the same line, a shell needs quotes around the rules, and a comma in a prefix is written as \x2c";
        return Err(invalid(first, reason));
    }
    Ok((scope, limits))
}

fn is_limit(token: &str) -> bool {
    Limits::default().add(token).is_ok()
}

impl Limits {
    /// The length of a period, if the written bytes are limited.
    #[must_use]
    pub fn period(&self) -> Option<Duration> {
        self.written.map(|(_, period)| period)
    }

    fn add(&mut self, token: &str) -> Result<(), &'static str> {
        let is_repeated = match token.split_once('=') {
            Some(("bytes", text)) => self.bytes.replace(parse_bytes(text)?).is_some(),
            Some(("keys", text)) => {
                let keys = text.parse().ok().filter(|keys| *keys > 0);
                self.keys
                    .replace(keys.ok_or("needs a whole number above 0, in digits only")?)
                    .is_some()
            }
            Some(("written", text)) => {
                let (bytes, period) = text.split_once('/').unwrap_or((text, ""));
                self.written.replace((parse_bytes(bytes)?, parse_period(period)?)).is_some()
            }
            None if token == "report-only" => std::mem::replace(&mut self.is_report_only, true),
            _ => {
                return Err(
                    r"is none of bytes=, keys=, written= and report-only; a limit has no spaces, a space in a prefix is written as \x20, and a further rule needs a comma before it",
                );
            }
        };
        if is_repeated { Err("is given twice") } else { Ok(()) }
    }
}

fn parse_bytes(text: &str) -> Result<u64, &'static str> {
    if may_group_thousands(text) {
        return Err("has a point that may separate thousands; write it like 1000MB or 1.5GB");
    }
    let bytes = text.parse().ok().or_else(|| platform::parse_size(text));
    bytes
        .filter(|bytes| *bytes > 0)
        .ok_or("needs a size above 0, in bytes or with a unit like kB, MB, MiB or GiB")
}

/// Whether the point in a size would be useless as a decimal point, as in `1.000MB` and `1.500B`.
fn may_group_thousands(size: &str) -> bool {
    let Some((integer_part, rest)) = size.split_once('.') else { return false };
    let unit = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    let is_group = rest.len() - unit.len() == 3 && (1..=3).contains(&integer_part.len());
    is_group && (rest.starts_with("000") || unit.eq_ignore_ascii_case("b"))
}

fn parse_period(text: &str) -> Result<Duration, &'static str> {
    let nanos = gotext::parse_duration(text).ok().and_then(|nanos| u64::try_from(nanos).ok());
    let period = nanos.map(Duration::from_nanos).filter(|period| *period >= PERIOD_MIN);
    period.ok_or("needs a period of at least a second in s, m or h, like /5m or /24h")
}

impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let written = |(bytes, period)| format!("written={bytes}/{}", gotext::std_duration(period));
        let tokens = [
            self.bytes.map(|bytes| format!("bytes={bytes}")),
            self.keys.map(|keys| format!("keys={keys}")),
            self.written.map(written),
            self.is_report_only.then(|| "report-only".to_owned()),
        ];
        f.write_str(&tokens.into_iter().flatten().collect::<Vec<_>>().join(" "))
    }
}

impl Scope {
    fn parse(token: &str) -> Result<Self, &'static str> {
        let is_per_child = token.ends_with('*');
        let text = token.strip_suffix('*').unwrap_or(token);
        if text.contains('*') {
            return Err("may have a * only at its end");
        }
        if text.contains(['"', '\'']) {
            return Err(r"has a quotation mark; if the keys really have it, write \x22 or \x27");
        }
        let prefix =
            parse_prefix(text).ok_or(r"has a backslash that begins no escape like \x20")?;
        Ok(Self { prefix: prefix.into(), is_per_child })
    }

    /// The prefix of the child that has `key`, which must begin with this prefix. It goes up to the
    /// next slash.
    pub(super) fn child_of<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        let mut name = key[self.prefix.len()..].iter().take(CHILD_NAME_BYTES_MAX + 1);
        name.position(|byte| *byte == b'/').map(|slash| &key[..=self.prefix.len() + slash])
    }

    /// Whether `inner`, which begins with this prefix, is exactly one of its children.
    fn has_child(&self, inner: &Self) -> bool {
        self.is_per_child
            && !inner.is_per_child
            && self.child_of(&inner.prefix) == Some(&inner.prefix)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", show_prefix(&self.prefix), if self.is_per_child { "*" } else { "" })
    }
}

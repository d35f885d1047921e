//! Converts the values of a configuration file into the strings that they would have on the command
//! line.

use std::rc::Rc;

use cobra::go;
use cobra::goflag;
use settings::{Declaration, Kind, table};

use super::yaml::{Node, Value};
use crate::commandline;
use crate::size;

/// A smaller number as a duration is probably not meant as nanoseconds.
const NANOS_MIN: i128 = 100_000;

const EXPECTED_RULES: &str =
    "expected a list of rules like \"- /tenants/* keys=1000\", without a colon after the prefix";

/// Converts a value to the string that it would have on the command line; `None` if the default
/// applies.
pub(super) fn to_text(flag: &Declaration, node: &Node) -> Result<Option<String>, String> {
    let text = match &node.value {
        _ if node.is_null() => return Ok(None),
        Value::Scalar { text, .. } => text.clone(),
        Value::List(items) if flag.is(&table::PREFIX_QUOTAS) => {
            join_rules(items).ok_or(EXPECTED_RULES)?
        }
        Value::Section(_) if flag.is(&table::PREFIX_QUOTAS) => return Err(EXPECTED_RULES.into()),
        Value::List(items)
            if matches!(flag.kind, Kind::List | Kind::Names | Kind::Urls)
                || flag.is(&table::INITIAL_CLUSTER)
                || flag.is(&table::FEATURE_GATES) =>
        {
            let texts: Option<Vec<&str>> = items.iter().map(|item| scalar(item)).collect();
            let texts = texts.ok_or("expected a list of strings")?;
            if flag.kind == Kind::Names { join_names(&texts) } else { texts.join(",") }
        }
        Value::Section(entries) if flag.is(&table::FEATURE_GATES) => {
            let gates =
                entries.iter().map(|(gate, value)| Some(format!("{gate}={}", scalar(value)?)));
            gates.collect::<Option<Vec<_>>>().ok_or("expected gates with true or false")?.join(",")
        }
        Value::List(_) => return Err(format!("expected {}, not a list", flag.expected())),
        Value::Section(_) => return Err(format!("expected {}, not a section", flag.expected())),
    };
    // An empty value means the default, except for strings.
    if text.trim().is_empty() && (flag.kind != Kind::Text || flag.is(&table::NAME)) {
        return Ok(None);
    }
    let type_error = || format!("{text:?} is not {}", flag.expected());
    let value = match flag.kind {
        Kind::Bool => parse_bool_value(&text).ok_or_else(type_error)?.to_string(),
        Kind::Int | Kind::Uint | Kind::Uint32 => {
            let with_unit = || if flag.is_size() { size::parse(&text) } else { None };
            let number = parse_integer(&text).or_else(|| with_unit().map(i128::from));
            number.ok_or_else(type_error)?.to_string()
        }
        Kind::Duration => match parse_integer(&text) {
            Some(nanos) => format!("{nanos}ns"),
            None => text.clone(),
        },
        Kind::Choice(choices) => {
            let lowercase = text.to_ascii_lowercase();
            choices.iter().find(|choice| **choice == lowercase).ok_or_else(type_error)?.to_string()
        }
        Kind::Text | Kind::List | Kind::Names | Kind::Urls => text.clone(),
    };
    commandline::check(flag, &value).map_err(|reason| match flag.kind {
        // For these kinds, the error already contains the value and the reason.
        Kind::Text | Kind::List | Kind::Names | Kind::Urls => reason,
        // The value is an integer by now, so it can only be outside the setting's range.
        Kind::Int | Kind::Uint | Kind::Uint32 if !value.starts_with('-') => {
            format!("{text:?} is too large")
        }
        _ => type_error(),
    })?;
    Ok(Some(value))
}

/// The number that is given for a duration, if its author probably has another unit in mind.
pub(super) fn few_nanoseconds(flag: &Declaration, node: &Node) -> Option<i128> {
    let text = scalar(node).filter(|_| flag.kind == Kind::Duration)?;
    parse_integer(text).filter(|nanos| (1..NANOS_MIN).contains(nanos))
}

/// Formats a list of allowed names. It is a JSON array if a comma-separated list would change a
/// name, such as `Example, Inc.`.
pub(super) fn join_names(names: &[&str]) -> String {
    let needs_no_quoting =
        |name: &&str| !name.is_empty() && name.trim() == *name && !name.contains([',', '[']);
    if names.iter().all(needs_no_quoting) {
        names.join(",")
    } else {
        serde_json::Value::from(names).to_string()
    }
}

/// Joins quota rules with commas, or with a line break where a comma could pass for part of a
/// comment or of a number. In `[/a/ keys=1,000 bytes=1GB]` the comma may really be a thousands
/// separator, so it is kept for validation.
fn join_rules(items: &[Rc<Node>]) -> Option<String> {
    let is_plain = |node: &Node| matches!(node.value, Value::Scalar { is_plain: true, .. });
    let mut text = items.first().map_or(Some(""), |item| scalar(item))?.to_owned();
    for (previous, item) in items.iter().zip(items.iter().skip(1)) {
        let rule = scalar(item)?;
        let has_bare_comma = previous.line == item.line && is_plain(previous) && is_plain(item);
        let needs_line = scalar(previous)?.contains('#')
            || rule.trim_start().starts_with(|c: char| c == '#' || c.is_ascii_digit());
        text.push(if needs_line && !has_bare_comma { '\n' } else { ',' });
        text.push_str(rule);
    }
    Some(text)
}

pub(super) fn scalar(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Scalar { text, .. } => Some(text),
        _ => None,
    }
}

/// Parses a boolean of YAML 1.1, which etcd uses, or of Go.
fn parse_bool_value(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "y" | "yes" | "on" => Some(true),
        "n" | "no" | "off" => Some(false),
        _ => go::parse_bool(text).ok(),
    }
}

/// Parses an integer in any of YAML's forms: `5000`, `5_000`, `0x1388`, `5e3`, `5000.0`.
pub(super) fn parse_integer(text: &str) -> Option<i128> {
    /// Above this, a floating-point number cannot represent every whole number.
    const EXACT_MAX: f64 = (1_u64 << 53) as f64;
    let text = text.trim();
    if let Ok(number) = goflag::number::<i128>(text) {
        return Some(number);
    }
    let number: f64 = text.replace('_', "").parse().ok()?;
    let is_exact = number.fract() == 0.0 && (number.abs() <= EXACT_MAX || !text.contains('.'));
    if is_exact && number.abs() < 1e30 { Some(number as i128) } else { None }
}

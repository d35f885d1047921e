//! Parses numbers as Go's `strconv` does, and hence as its flag packages do.

use std::fmt;

use crate::quote;

/// Why Go's `strconv` rejects a number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumberError {
    function: &'static str,
    text: String,
    reason: &'static str,
}

impl NumberError {
    /// Whether the string is a number, but out of range.
    #[must_use]
    pub fn is_range(&self) -> bool {
        self.reason == RANGE_ERROR
    }
}

impl fmt::Display for NumberError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { function, text, reason } = self;
        write!(f, "strconv.{function}: parsing {}: {reason}", quote(text.as_bytes()))
    }
}

impl std::error::Error for NumberError {}

const SYNTAX_ERROR: &str = "invalid syntax";
const RANGE_ERROR: &str = "value out of range";

/// `strconv.ParseInt` for 64 bits. With base 0, the string's prefix determines the base.
///
/// # Errors
/// If the string is not a number in this base, or does not fit into an `i64`.
pub fn parse_int(text: &str, base: u32) -> Result<i64, NumberError> {
    let fail = |reason| NumberError { function: "ParseInt", text: text.to_owned(), reason };
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let magnitude = i128::from(magnitude(digits, base).map_err(fail)?);
    let value = if is_negative { -magnitude } else { magnitude };
    i64::try_from(value).map_err(|_| fail(RANGE_ERROR))
}

/// `strconv.ParseUint` for 64 bits.
///
/// # Errors
/// If the string is not a number in this base, or does not fit into a `u64`.
pub fn parse_uint(text: &str, base: u32) -> Result<u64, NumberError> {
    magnitude(text, base).map_err(|reason| NumberError {
        function: "ParseUint",
        text: text.to_owned(),
        reason,
    })
}

/// `strconv.ParseBool`.
///
/// # Errors
/// If the string is not one of the twelve spellings that Go accepts.
pub fn parse_bool(text: &str) -> Result<bool, NumberError> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => {
            Err(NumberError { function: "ParseBool", text: text.to_owned(), reason: SYNTAX_ERROR })
        }
    }
}

/// `strconv.ParseFloat`, for decimal numbers.
///
/// # Errors
/// If the string is not a decimal number.
pub fn parse_float(text: &str) -> Result<f64, NumberError> {
    text.parse().map_err(|_| NumberError {
        function: "ParseFloat",
        text: text.to_owned(),
        reason: SYNTAX_ERROR,
    })
}

fn magnitude(text: &str, base: u32) -> Result<u64, &'static str> {
    let (digits, base) = match base {
        0 => strip_base_prefix(text)?,
        base => (text.to_owned(), base),
    };
    if digits.is_empty() || !digits.chars().all(|c| c.is_digit(base)) {
        return Err(SYNTAX_ERROR);
    }
    u64::from_str_radix(&digits, base).map_err(|_| RANGE_ERROR)
}

/// Returns the digits without prefix and underscores, and their base. An underscore is allowed
/// between two digits and after the prefix.
fn strip_base_prefix(text: &str) -> Result<(String, u32), &'static str> {
    let lower = text.to_ascii_lowercase();
    let (digits, base) = if let Some(digits) = lower.strip_prefix("0x") {
        (digits, 16)
    } else if let Some(digits) = lower.strip_prefix("0b") {
        (digits, 2)
    } else if let Some(digits) = lower.strip_prefix("0o") {
        (digits, 8)
    } else if lower.len() > 1 && lower.starts_with('0') {
        (&lower[1..], 8)
    } else {
        (lower.as_str(), 10)
    };
    let is_misplaced = digits.ends_with('_') || digits.contains("__");
    if is_misplaced || (base == 10 && digits.starts_with('_')) {
        return Err(SYNTAX_ERROR);
    }
    Ok((digits.replace('_', ""), base))
}

/// Formats a number of bytes as the library go-humanize does: with decimal units, and with one
/// decimal place below ten.
#[must_use]
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let exponent = bytes.ilog(1000) as usize;
    let value = bytes as f64 / 1000_f64.powi(exponent as i32);
    let rounded = (value * 10.0 + 0.5).floor() / 10.0;
    let decimals = usize::from(rounded < 10.0);
    format!("{rounded:.decimals$} {}", UNITS[exponent])
}

//! Parses sizes with a unit, such as `8GiB`, `8GB` or `512Mi`, for the memory limit and the
//! settings.

/// The first letters of the units, in ascending order.
const PREFIXES: [&str; 5] = ["k", "m", "g", "t", "p"];

/// The bytes of a size with a unit, rounded down. Units with an `i` are powers of 1,024, the others
/// powers of 1,000.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
    let unit = unit.trim_start();
    let unit = unit.strip_suffix('b').unwrap_or(unit);
    let (base, prefix) = match unit.strip_suffix('i') {
        Some(prefix) => (1024_u128, prefix),
        None => (1000, unit),
    };
    let power = match unit {
        "" => 0,
        _ => (1..).zip(PREFIXES).find(|(_, candidate)| *candidate == prefix)?.0,
    };
    let (integer_part, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{integer_part}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let bytes = digits.checked_mul(base.pow(power))? / divisor;
    // 0 means the default, so a fraction of a byte must not become 0.
    u64::try_from(bytes).ok().filter(|bytes| *bytes > 0 || digits == 0)
}

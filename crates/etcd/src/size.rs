//! Parses sizes with a unit, such as `8GiB`, `8GB` or `512Mi`.

/// Describes the valid sizes, for error messages.
pub(crate) const EXPECTED: &str = "a whole number of bytes, or a size like 8GiB or 500MB";

/// The first letters of the units, in ascending order.
const PREFIXES: [&str; 5] = ["k", "m", "g", "t", "p"];

/// The bytes of a size with a unit, rounded down. Units with an `i` are powers of 1,024, the others powers of 1,000.
pub(crate) fn parse(text: &str) -> Option<i64> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.')?);
    let unit = unit.trim_start();
    let unit = unit.strip_suffix('b').unwrap_or(unit);
    let (base, prefix) = unit.strip_suffix('i').map_or((1000_u128, unit), |prefix| (1024, prefix));
    let power = match unit {
        "" => 0,
        _ => (1..).zip(PREFIXES).find(|(_, known)| *known == prefix)?.0,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    let bytes = digits.checked_mul(base.pow(power))? / divisor;
    // 0 means the default, so a fraction of a byte must not become 0.
    i64::try_from(bytes).ok().filter(|bytes| *bytes > 0 || digits == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_decimal_or_binary() {
        for (text, bytes) in [
            ("8GiB", 8 << 30),
            ("8Gi", 8 << 30),
            ("8GB", 8_000_000_000),
            ("8g", 8_000_000_000),
            ("512 MiB", 512 << 20),
            ("1.5kB", 1500),
            ("1.1Ki", 1126),
            ("7B", 7),
            ("0GB", 0),
        ] {
            assert_eq!(parse(text), Some(bytes), "{text}");
        }
        for text in
            ["", "GB", "8iB", "8GBB", "8 gigs", "-1GB", "1.2.3GB", "1,5GB", "0.1B", "8192PiB"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}

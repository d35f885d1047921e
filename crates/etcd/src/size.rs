//! The settings that take a size with a unit.

/// Describes the valid sizes, for error messages.
pub(crate) const EXPECTED: &str = "a whole number of bytes, or a size like 8GiB or 500MB";

/// Parses a size with a unit into bytes; `None` if it is invalid or overflows an `i64`.
pub(crate) fn parse(text: &str) -> Option<i64> {
    platform::parse_size(text)?.try_into().ok()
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

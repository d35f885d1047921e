//! The value of `--auto-defrag-ratio`.

use std::str::FromStr;

/// Less free space than this is not worth a rewrite: the database file grows in steps of this size.
const FREE_BYTES_MIN: u64 = 16 << 20;

/// The share of free space in the database at which it is defragmented. The default is 0, which
/// means never.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DefragRatio {
    millionths: u32,
}

impl FromStr for DefragRatio {
    type Err = String;

    /// Parses a fraction like `0.5` or a percentage like `50%`. An empty string means never.
    fn from_str(text: &str) -> Result<Self, String> {
        let ratio = match text.trim().strip_suffix('%') {
            Some(percent) => percent.trim_end().parse().map(|percent: f64| percent / 100.0),
            None if text.trim().is_empty() => Ok(0.0),
            None => text.trim().parse(),
        };
        match ratio {
            Ok(ratio @ 0.0..1.0) => Ok(Self { millionths: (ratio * 1e6).ceil() as u32 }),
            _ => Err(format!("{text:?} is not a share below 1, like 0.5 or 50%; 0 turns it off")),
        }
    }
}

impl DefragRatio {
    /// Whether so much of a file of `size` bytes is free that it should be defragmented.
    pub(super) fn is_reached(self, size: u64, in_use: u64) -> bool {
        let free = size.saturating_sub(in_use);
        let threshold = u128::from(size) * u128::from(self.millionths) / 1_000_000;
        threshold > 0 && free >= FREE_BYTES_MIN && u128::from(free) >= threshold
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_a_fraction_or_a_percentage() {
        let parse = |text: &str| text.parse::<DefragRatio>().map(|ratio| ratio.millionths);
        for text in ["0.5", ".5", "5e-1", "50%", " 50 % "] {
            assert_eq!(parse(text), Ok(500_000), "{text}");
        }
        for text in ["", "0", "0.0", "0%"] {
            assert_eq!(parse(text), Ok(0), "{text}");
        }
        for text in ["1", "50", "100%", "-0.1", "NaN", "inf", "0,5", "%"] {
            assert!(parse(text).is_err_and(|reason| reason.contains("like 0.5 or 50%")), "{text}");
        }
    }
}

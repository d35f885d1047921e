//! Selects the faults and requests of a run that take place: all, or those that a shrinker has
//! left.

use std::fmt;
use std::ops::RangeInclusive;

/// A set of numbers, kept and written as ranges: `3,7-12`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeSet {
    ranges: Vec<RangeInclusive<u64>>,
}

/// Which faults and which steps of clients take place, by number; `None` means all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StepFilter {
    /// Numbers of faults, in the order in which they are drawn.
    pub faults: Option<RangeSet>,
    /// Numbers of clients' steps.
    pub calls: Option<RangeSet>,
}

impl StepFilter {
    /// Whether a fault takes place.
    #[must_use]
    pub fn includes_fault(&self, number: u64) -> bool {
        self.faults.as_ref().is_none_or(|numbers| numbers.contains(number))
    }

    /// Whether a client sends a request at this step.
    #[must_use]
    pub fn includes_request(&self, number: u64) -> bool {
        self.calls.as_ref().is_none_or(|numbers| numbers.contains(number))
    }
}

impl RangeSet {
    /// Makes a set of numbers, which must ascend.
    #[must_use]
    pub fn new(numbers: &[u64]) -> Self {
        let mut ranges: Vec<RangeInclusive<u64>> = Vec::new();
        for &number in numbers {
            match ranges.last_mut() {
                Some(last) if *last.end() + 1 == number => *last = *last.start()..=number,
                _ => ranges.push(number..=number),
            }
        }
        Self { ranges }
    }

    /// Parses a set as `Display` writes it.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text == "none" {
            return Some(Self::default());
        }
        let range = |part: &str| {
            let (low, high) = part.split_once('-').unwrap_or((part, part));
            Some(low.parse().ok()?..=high.parse().ok()?)
        };
        let ranges = text.split(',').map(range).collect::<Option<_>>()?;
        Some(Self { ranges })
    }

    fn contains(&self, number: u64) -> bool {
        self.ranges.iter().any(|range| range.contains(&number))
    }
}

impl fmt::Display for RangeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.ranges.is_empty() {
            return f.write_str("none");
        }
        for (index, range) in self.ranges.iter().enumerate() {
            let low = range.start();
            let high = range.end();
            let comma = if index > 0 { "," } else { "" };
            match low == high {
                true => write!(f, "{comma}{low}")?,
                false => write!(f, "{comma}{low}-{high}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_sets_round_trip() {
        for (numbers, text) in
            [(&[][..], "none"), (&[4], "4"), (&[0, 1, 2, 7, 9, 10], "0-2,7,9-10")]
        {
            let mask = RangeSet::new(numbers);
            assert_eq!(mask.to_string(), text);
            assert_eq!(RangeSet::parse(text), Some(mask.clone()));
            let kept: Vec<u64> = (0..20).filter(|number| mask.contains(*number)).collect();
            assert_eq!(kept, numbers);
        }
        assert_eq!(RangeSet::parse("3-x"), None);
        assert_eq!(RangeSet::parse(""), None);
    }
}

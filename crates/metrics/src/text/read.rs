//! Parses a scrape line by line. Nothing is copied, so help texts and the values of labels keep
//! their escapes.

use std::ops::Range;

/// A line of a scrape.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Line<'a> {
    /// `# HELP name text`.
    Help {
        /// The metric's name.
        name: &'a str,
        /// What the metric means.
        text: &'a str,
    },
    /// `# TYPE name kind`.
    Type {
        /// The metric's name.
        name: &'a str,
        /// The metric's type, such as `counter`.
        kind: &'a str,
    },
    /// `name{label="text"} value`. A timestamp after the value is ignored.
    Sample {
        /// The name with its labels.
        series: Series<'a>,
        /// The number after them.
        value: f64,
    },
    /// An empty line, another comment, or a malformed line.
    Other(&'a str),
}

/// The lines of a scrape. A trailing newline yields a final empty line.
pub fn lines(scrape: &str) -> impl Iterator<Item = Line<'_>> {
    scrape.split('\n').map(Line::parse)
}

/// The series of a scrape, each with its value.
pub fn samples(scrape: &str) -> impl Iterator<Item = (Series<'_>, f64)> {
    lines(scrape).filter_map(|line| match line {
        Line::Sample { series, value } => Some((series, value)),
        _ => None,
    })
}

impl<'a> Line<'a> {
    fn parse(line: &'a str) -> Self {
        let first_word = |text: &'a str| text.split_once(' ').unwrap_or((text, ""));
        if let Some((name, text)) = line.strip_prefix("# HELP ").map(first_word) {
            Self::Help { name, text }
        } else if let Some((name, kind)) = line.strip_prefix("# TYPE ").map(first_word) {
            Self::Type { name, kind }
        } else {
            Self::parse_sample(line).unwrap_or(Self::Other(line))
        }
    }

    fn parse_sample(line: &'a str) -> Option<Self> {
        if line.starts_with('#') {
            return None;
        }
        // The value of a label may contain spaces, but no brace follows the labels.
        let end = line.rfind('}').map(|brace| brace + 1).or_else(|| line.find(' '))?;
        let (series, rest) = line.split_at(end);
        let value = rest.split_ascii_whitespace().next()?.parse().ok()?;
        Some(Self::Sample { series: Series(series), value })
    }
}

/// A name with its labels, as it is written in a scrape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Series<'a>(pub &'a str);

impl<'a> Series<'a> {
    /// The name, with a suffix such as `_bucket`.
    #[must_use]
    pub fn name(self) -> &'a str {
        self.0.split_once('{').map_or(self.0, |(name, _)| name)
    }

    /// The value of a label.
    #[must_use]
    pub fn label(self, name: &str) -> Option<&'a str> {
        self.find_label(name).map(|range| &self.0[range])
    }

    /// The series with another value for a label. Without that label, it is unchanged.
    #[must_use]
    pub fn with_label(self, name: &str, value: &str) -> String {
        let mut series = self.0.to_owned();
        if let Some(range) = self.find_label(name) {
            series.replace_range(range, value);
        }
        series
    }

    /// The position of a label's value, between its quotation marks.
    fn find_label(self, label: &str) -> Option<Range<usize>> {
        let (_, mut rest) = self.0.split_once('{')?;
        loop {
            let (name, quoted) = rest.split_once("=\"")?;
            let len = closing_quote(quoted)?;
            if name.trim_start_matches([',', ' ']) == label {
                let start = self.0.len() - quoted.len();
                return Some(start..start + len);
            }
            rest = &quoted[len + 1..];
        }
    }
}

/// The position of the first quotation mark that is not escaped.
fn closing_quote(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    text.bytes().position(|byte| {
        let closes = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        closes
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_line_is_recognized() {
        let sample = |series, value| Line::Sample { series: Series(series), value };
        for (line, expected) in [
            ("# HELP a How many.", Line::Help { name: "a", text: "How many." }),
            ("# HELP a", Line::Help { name: "a", text: "" }),
            ("# TYPE a counter", Line::Type { name: "a", kind: "counter" }),
            ("a 3e+06", sample("a", 3e6)),
            ("a +Inf\r", sample("a", f64::INFINITY)),
            ("a 1 1700000000", sample("a", 1.0)),
            (r#"a{b="c } 2"} 1"#, sample(r#"a{b="c } 2"}"#, 1.0)),
        ] {
            assert_eq!(Line::parse(line), expected);
        }
        for line in ["", "# 1", "a", "a b", "a{b=\"c\"}", "}"] {
            assert_eq!(Line::parse(line), Line::Other(line));
        }
    }

    #[test]
    fn labels_are_found_by_their_whole_name_and_not_in_other_values() {
        let series = Series(r#"a_bucket{role="é\\",file="x\",le=\"9",le="0.5"}"#);
        assert_eq!(series.name(), "a_bucket");
        assert_eq!(series.label("role"), Some(r"é\\"));
        assert_eq!(series.label("le"), Some("0.5"));
        assert_eq!(series.label("e"), None);
        assert_eq!(series.with_label("le", "1"), series.0.replace("0.5", "1"));
        assert_eq!(series.with_label("e", "1"), series.0);
        for (cut, _) in series.0.char_indices().filter(|(cut, _)| *cut < series.0.len() - 1) {
            assert_eq!(Series(&series.0[..cut]).label("le"), None);
        }
    }
}

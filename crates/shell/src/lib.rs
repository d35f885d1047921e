//! Writes commands that an operator can paste into a POSIX shell.
//!
//! [`word`] and [`path`] quote a value. [`Placeholders`] completes advice whose author does not
//! know the values, such as a constant or an error message in a lower-level crate.

use std::path::Path;

/// Quotes a string as one shell word.
#[must_use]
pub fn word(text: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "/:.,_-".contains(c);
    if !text.is_empty() && text.chars().all(is_safe) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Quotes a path as one shell word that cannot be mistaken for a flag.
#[must_use]
pub fn path(path: &Path) -> String {
    let text = path.to_string_lossy();
    word(&format!("{}{text}", if text.starts_with('-') { "./" } else { "" }))
}

/// The known values of placeholders, such as `DATA-DIR`.
#[derive(Clone, Debug, Default)]
pub struct Placeholders(Vec<Placeholder>);

#[derive(Clone, Debug)]
struct Placeholder {
    name: &'static str,
    value: String,
}

impl Placeholders {
    /// Adds a value. The caller has quoted `value`. If it is empty, the placeholder is removed.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.0.push(Placeholder { name, value: value.into() });
        self
    }

    /// Substitutes the values into the backtick-quoted commands in `advice`. Unknown placeholders
    /// are left unchanged.
    #[must_use]
    pub fn fill(&self, advice: &str) -> String {
        let mut parts: Vec<String> = advice.split('`').map(str::to_owned).collect();
        // Counts from the end, because an error before the advice may quote a path with a backtick.
        for command in parts.iter_mut().skip(1).rev().skip(1).step_by(2) {
            let words: Vec<_> =
                command.split(' ').filter_map(|word| self.fill_word(word)).collect();
            *command = words.join(" ");
        }
        parts.join("`")
    }

    /// A placeholder is a whole word, or follows `=`. A suffix that begins with `.` or `/` may
    /// follow it.
    fn fill_word(&self, word: &str) -> Option<String> {
        let value_start = word.find('=').map_or(0, |at| at + 1);
        for (before, rest) in [word.split_at(0), word.split_at(value_start)] {
            let (name, after) = rest.split_at(rest.find(['.', '/']).unwrap_or(rest.len()));
            if let Some(placeholder) = self.0.iter().find(|other| other.name == name) {
                let filled = format!("{before}{}{after}", placeholder.value);
                return if filled.is_empty() { None } else { Some(filled) };
            }
        }
        Some(word.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_placeholders_in_commands_are_filled() {
        let placeholders = Placeholders::default()
            .with("DIR", path("-a URL".as_ref()))
            .with("URL", word("it's"))
            .with("[--wal=WAL]", "");
        for (advice, expected) in [
            ("DIR: `mv DIR DIR.old`", "DIR: `mv './-a URL' './-a URL'.old`"),
            ("`a --url=URL [--wal=WAL]` URL", r"`a --url='it'\''s'` URL"),
            ("`a NEW-DIR DIRS /b/DIR`", "`a NEW-DIR DIRS /b/DIR`"),
            ("a`b is DIR. `ls DIR`", "a`b is DIR. `ls './-a URL'`"),
        ] {
            assert_eq!(placeholders.fill(advice), expected);
        }
    }
}

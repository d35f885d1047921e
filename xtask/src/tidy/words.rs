//! Rules for the language of comments and documents.

use super::source::is_name;

/// Words and phrases that hide which part of the program is meant, or that readers must decode.
const PHRASES: [&str; 8] =
    ["anybody", "be it", "everybody", "lest", "nobody", "somebody", "whoever", "whomever"];
/// The lengths at which a hexadecimal number is taken for a commit: git's short forms, and the full
/// one.
const COMMIT_DIGITS: [usize; 5] = [7, 8, 9, 10, 40];

/// Returns what is wrong with a line of a comment or a document.
pub(super) fn check_line(line: &str) -> Vec<String> {
    let words: Vec<&str> = line.split(|c| !is_name(c)).filter(|word| !word.is_empty()).collect();
    let mut findings = Vec::new();
    for phrase in PHRASES {
        let is_here = match phrase.split_once(' ') {
            Some((first, second)) => words.windows(2).any(|pair| {
                pair[0].eq_ignore_ascii_case(first) && pair[1].eq_ignore_ascii_case(second)
            }),
            None => words.iter().any(|word| word.eq_ignore_ascii_case(phrase)),
        };
        if is_here {
            findings.push(format!("{phrase}: name the component, or say it plainly"));
        }
    }
    for word in &words {
        if is_commit(word) {
            findings.push(format!("{word} looks like a commit: git has the history"));
        }
    }
    if line.contains('-') && line.split([' ', '(', ')', ',', ';', ':']).any(is_date) {
        findings.push("a date: say what holds today".to_owned());
    }
    findings
}

fn is_commit(word: &str) -> bool {
    let is_hex = |c: char| matches!(c, '0'..='9' | 'a'..='f');
    COMMIT_DIGITS.contains(&word.len())
        && word.chars().all(is_hex)
        && word.contains(|c: char| c.is_ascii_digit())
        && word.contains(|c: char| c.is_ascii_lowercase())
}

/// Whether a word is a day such as `2020-12-31`, and nothing more.
fn is_date(word: &str) -> bool {
    let word = word.trim_end_matches('.').as_bytes();
    let is_right = |(at, byte): (usize, &u8)| match at {
        4 | 7 => *byte == b'-',
        _ => byte.is_ascii_digit(),
    };
    word.len() == "2020-12-31".len() && word.iter().enumerate().all(is_right)
}

#[cfg(test)]
mod tests {
    use super::{PHRASES, check_line};

    #[test]
    fn riddles_dates_and_commits_are_found() {
        for phrase in PHRASES {
            let line = format!("A stalled watcher, {phrase} synced.");
            assert_eq!(check_line(&line).len(), 1, "{line}");
        }
        assert_eq!(check_line("Measured on 2020-12-31, beside other work.").len(), 1);
        assert_eq!(check_line("Fixed in 051055e.").len(), 1);
        for line in [
            "The oldest watcher, which `is_nobody` checks.",
            "The file `etcd-2020-12-31T11-35-00.log`, member cdf818194e3a8c32, 1234567 keys, decade",
        ] {
            assert_eq!(check_line(line), Vec::<String>::new(), "{line}");
        }
    }
}

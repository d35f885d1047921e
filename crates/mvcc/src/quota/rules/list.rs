//! Finds ambiguous commas in a list of rules, and the comments that may not end where they were
//! meant to.

use super::{RulesError, excerpt, is_limit, parse_rule};

/// What ends a line in some editors, but does not end a comment.
const OTHER_LINE_ENDS: [char; 6] = ['\r', '\x0b', '\x0c', '\u{85}', '\u{2028}', '\u{2029}'];

const COMMA_IN_NUMBER: &str = "has a comma in a number; write it like 1000 or 1.5GiB. If a new rule begins at the comma, put that first or on a line of its own";
const COMMA_IN_COMMENT: &str =
    "follows a comma in a comment; remove the comma, or put a rule on a line of its own";
const RULE_IN_COMMENT: &str =
    "may hide a rule; if it does, end the comment with a line feed (in YAML, write | and not >)";
const RULE_AFTER_COMMENT: &str =
    "ends at its first comma, so the rules after that apply; put it on a line of its own";

pub(super) fn check(text: &str) -> Result<(), RulesError> {
    text.lines().try_for_each(check_line)
}

fn entries(line: &str) -> impl Iterator<Item = &str> {
    line.split(',').filter(|entry| !entry.trim().is_empty())
}

fn comment_of(entry: &str) -> Option<&str> {
    entry.trim().strip_prefix('#')
}

fn is_disabled_rule(comment: &str) -> bool {
    parse_rule(comment.trim_start_matches('#')).is_ok()
}

fn check_line(line: &str) -> Result<(), RulesError> {
    let mut previous = "";
    let mut is_in_comment = false;
    for entry in entries(line) {
        if let Some(comment) = comment_of(entry) {
            // A comment that stands between commas like any other entry ends at the next one.
            let is_entry =
                !previous.is_empty() && (is_disabled_rule(comment) || entry.starts_with('#'));
            is_in_comment |= !is_entry;
        } else if is_in_comment && may_continue_comment(entry) {
            return Err(RulesError::word(line, entry, COMMA_IN_COMMENT));
        } else if let Some(number) = split_number(previous, entry) {
            return Err(RulesError::word(&format!("{previous},{entry}"), &number, COMMA_IN_NUMBER));
        } else {
            is_in_comment = false;
        }
        previous = entry;
    }
    Ok(())
}

/// Whether the text after a comma may continue a comment. A machine-generated list has no space
/// there.
fn may_continue_comment(entry: &str) -> bool {
    entry.starts_with(char::is_whitespace) || parse_rule(entry).is_err()
}

pub(super) fn warnings(text: &str) -> impl Iterator<Item = String> {
    let is_one_line = !text.trim().contains('\n');
    text.lines().filter_map(move |line| line_warning(line, is_one_line))
}

fn line_warning(line: &str, is_only_line: bool) -> Option<String> {
    for comment in entries(line).filter_map(comment_of) {
        // Shells and YAML can join lines, after which a comment swallows the rules below it.
        let may_be_joined = is_only_line && !is_disabled_rule(comment);
        if comment.split(OTHER_LINE_ENDS).skip(usize::from(!may_be_joined)).any(has_limit_value) {
            return Some(format!("the comment {:?} {RULE_IN_COMMENT}", excerpt(comment)));
        }
    }
    let comment = comment_of(line)?;
    let has_rule = entries(line).any(|entry| comment_of(entry).is_none());
    if !has_rule {
        return None;
    }
    Some(format!("the comment {:?} {RULE_AFTER_COMMENT}", excerpt(comment)))
}

fn has_limit_value(text: &str) -> bool {
    text.split_whitespace().any(|token| token.contains('=') && is_limit(token))
}

/// The limit, such as `keys=1,000`, in which the comma between these entries may be a thousands
/// separator.
fn split_number(previous: &str, after: &str) -> Option<String> {
    let is_digit = |c: char| c.is_ascii_digit();
    let last = previous.split_whitespace().next_back().filter(|token| token.ends_with(is_digit))?;
    let (name, _) = last.split_once('=')?;
    let mut tokens = after.split_whitespace();
    let first = tokens.next().filter(|token| token.starts_with(is_digit))?;
    let unit = first.trim_start_matches(|c: char| is_digit(c) || c == '.');
    let is_number = if unit.is_empty() {
        let has_no_space = previous.ends_with(last) && after.starts_with(first);
        (has_no_space || first.len() == 3) && first.matches('.').count() < 2
    } else {
        unit.starts_with(|c: char| !c.is_ascii() || "bkmgtpBKMGTP".contains(c))
            && unit.chars().all(char::is_alphabetic)
    };
    // One rule cannot have a limit twice, so these are two rules.
    let is_repeated =
        tokens.any(|token| token.split_once('=').is_some_and(|(other, _)| other == name));
    let is_split = name == "written" || first == "000" || (is_number && !is_repeated);
    if is_split { Some(format!("{last},{first}")) } else { None }
}

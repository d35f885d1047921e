//! Judges the output of a case by the checks of its entry.

use std::path::PathBuf;

use super::list::{Check, Entry};

/// The result of one run of a script.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) code: i32,
    /// Standard output and standard error. The servers are called `ours` and `ref`.
    pub(super) text: String,
    pub(super) log: PathBuf,
}

/// Units after numbers that differ between runs.
const UNITS: [&str; 9] = ["ns", "µs", "us", "ms", "s", "B", "kB", "MB", "GB"];
/// A number or id with at least this many digits is a port, an id or a size, which differ between runs.
const LONG_NUMBER: usize = 5;
/// etcdctl pads the ids of members and clusters with spaces to this width.
const ID_WIDTH: usize = 16;

/// Replaces the servers' paths by names.
pub(super) fn rename(text: &str, names: &[(String, &str)]) -> String {
    let replace = |text: String, (path, name): &(String, &str)| text.replace(path, name);
    names.iter().fold(text.to_owned(), replace)
}

/// Checks that etcd, too, serves the user of the case. Otherwise the machine or the script is at fault.
pub(super) fn with_etcd(entry: &Entry, run: &Run) -> Result<(), String> {
    match entry.checks.contains(&Check::Served) && run.code != 0 {
        true => Err(explain(run, &format!("ended with {}", run.code))),
        false => Ok(()),
    }
}

pub(super) fn with_ours(entry: &Entry, run: &Run) -> Result<(), String> {
    if run.code == -1 {
        return Err(explain(run, "did not end in time"));
    }
    // If a script prints a part for each server, only the part about ours is judged.
    let ours = part(&run.text, "ours");
    let lines = if ours.is_empty() { run.text.lines().collect() } else { ours };
    let mut rest = lines.iter();
    for check in &entry.checks {
        let result = match check {
            Check::Served | Check::ServedByOurs if run.code == 0 => Ok(()),
            Check::Served | Check::ServedByOurs => Err(format!("ended with {}", run.code)),
            Check::Same => same(&run.text),
            Check::See(text) if rest.any(|line| has(line, text)) => Ok(()),
            Check::See(text) => Err(format!("there is no line, or no further line, with: {text}")),
            Check::Never(text) => match lines.iter().find(|line| has(line, text)) {
                Some(line) => Err(format!("there is a line with {text}: {line}")),
                None => Ok(()),
            },
            Check::Most(limit, text) => compare(&lines, text, |number| number <= *limit),
            Check::Least(limit, text) => compare(&lines, text, |number| number >= *limit),
            Check::Equal(first, second) => equal(&lines, first, second),
        };
        result.map_err(|why| explain(run, &why))?;
    }
    Ok(())
}

/// Whether the line contains all parts of the text, separated by `*`, in their order.
fn has(line: &str, text: &str) -> bool {
    let mut rest = line;
    text.split('*').all(|part| match rest.split_once(part) {
        Some((_, behind)) => {
            rest = behind;
            true
        }
        None => false,
    })
}

/// Judges the largest of the numbers that follow `text`.
fn compare(lines: &[&str], text: &str, holds: impl Fn(u64) -> bool) -> Result<(), String> {
    let behind = lines.iter().filter_map(|line| Some(line.split_once(text)?.1.trim_start()));
    let digits = |rest: &str| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok();
    match behind.filter_map(digits).max() {
        Some(number) if holds(number) => Ok(()),
        Some(number) => Err(format!("{text} is {number}")),
        None => Err(format!("there is no number after: {text}")),
    }
}

fn equal(lines: &[&str], first: &str, second: &str) -> Result<(), String> {
    let value = |line: &str, word: &str| {
        let rest = line.split_once(word)?.1;
        rest.split_whitespace().next().map(str::to_owned)
    };
    let mut pairs = lines
        .iter()
        .filter_map(|line| Some((value(line, first)?, value(line, second)?)))
        .peekable();
    if pairs.peek().is_none() {
        return Err(format!("there is no line with {first} and {second}"));
    }
    match pairs.find(|(first, second)| first != second) {
        Some((one, other)) => Err(format!("{first}{one}, but {second}{other}")),
        None => Ok(()),
    }
}

fn explain(run: &Run, why: &str) -> String {
    let lines: Vec<&str> = run.text.lines().collect();
    let tail = lines[lines.len().saturating_sub(6)..].iter();
    let tail: Vec<String> = tail.map(|line| line.chars().take(300).collect()).collect();
    format!("{why}\n    {}\n    all of it: {}", tail.join("\n    "), run.log.display())
}

/// Checks that the output under headings with `ours` equals that under headings with `ref`, except
/// for what varies.
fn same(text: &str) -> Result<(), String> {
    let lines = |name: &str| -> Vec<String> {
        let without_name = |line: &&str| match line.strip_prefix("==") {
            Some(heading) => normalise(&heading.replace(name, "")),
            None => normalise(line),
        };
        part(text, name).iter().filter_map(without_name).collect()
    };
    let (ours, reference) = (lines("ours"), lines("ref"));
    if ours.is_empty() || reference.is_empty() {
        return Err("the output has no part about ours, or none about etcd".to_owned());
    }
    for at in 0..ours.len().max(reference.len()) {
        let (ours, reference) = (ours.get(at), reference.get(at));
        if ours != reference {
            let show = |line: Option<&String>| line.map_or("nothing", String::as_str).to_owned();
            return Err(format!("ours: {}\n    etcd: {}", show(ours), show(reference)));
        }
    }
    Ok(())
}

/// The headings that name this server, with the lines below them.
fn part<'a>(text: &'a str, name: &str) -> Vec<&'a str> {
    let mut is_inside = false;
    let is_about = |line: &&str| {
        if line.starts_with("==") {
            is_inside = line.split(' ').any(|word| word.trim_end_matches(':') == name);
        }
        is_inside
    };
    text.lines().filter(is_about).collect()
}

/// Removes times, ports, ids and sizes from a line. A log line is reduced to message and error; one
/// of level info is dropped.
fn normalise(line: &str) -> Option<String> {
    if let Some((_, log)) = line.split_once("{\"level\":\"") {
        let field = |name: &str| {
            let rest = log.split_once(&format!("\"{name}\":\""))?.1;
            // Quotes inside the text are escaped, so this ends the field.
            Some(rest.split_once("\",\"").map_or(rest, |(text, _)| text).trim_end_matches("\"}"))
        };
        let text = [field("msg"), field("error")].into_iter().flatten().collect::<Vec<_>>();
        return (!log.starts_with("info")).then(|| varying(&text.join(": ")));
    }
    // The shell reports processes that a script has killed.
    let is_noise = line.trim().is_empty() || line.contains(" Killed  ");
    // Some builds of Go's protobuf library write a space after the commas of JSON, others don't.
    (!is_noise).then(|| varying(&line.replace(", \"", ",\"")))
}

/// Replaces numbers with a unit, long numbers, and ids with their padding, with `~`.
fn varying(line: &str) -> String {
    let is_part = |c: char| c.is_alphanumeric() || c == '.';
    let mut out = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(c) = rest.chars().next() {
        let end = rest.find(|c| !is_part(c)).unwrap_or(rest.len()).max(c.len_utf8());
        let (word, behind) = rest.split_at(end);
        if is_id(word) {
            let padding = ID_WIDTH.saturating_sub(word.len());
            if out.ends_with(&" ".repeat(1 + padding)) {
                out.truncate(out.len() - padding);
            }
        }
        out.push_str(if is_id(word) || is_measured(word) { "~" } else { word });
        rest = behind;
    }
    out
}

fn is_measured(word: &str) -> bool {
    let unit = word.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    word.starts_with(|c: char| c.is_ascii_digit()) && UNITS.contains(&unit)
}

fn is_id(word: &str) -> bool {
    word.len() >= LONG_NUMBER
        && word.bytes().all(|b| b.is_ascii_hexdigit())
        && word.bytes().any(|b| b.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::{Run, same, varying, with_etcd, with_ours};
    use crate::list::{Check, Entry};

    fn judge(checks: &[Check], code: i32, text: &str) -> bool {
        let entry = Entry { name: "a".to_owned(), checks: checks.to_vec() };
        let run = Run { code, text: text.to_owned(), log: "log".into() };
        with_ours(&entry, &run).is_ok()
    }

    #[test]
    fn what_varies_is_taken_out() {
        let line = "lease 11cca28771c18e23 granted after 0.25ms with TTL(100s), 1 of 20 at 127.0.0.1:29001, 12 kB";
        let expected = "lease ~ granted after ~ with TTL(~), 1 of 20 at 127.0.0.1:~, 12 kB";
        assert_eq!(varying(line), expected);
        assert_eq!(varying("added and faced"), "added and faced");
    }

    #[test]
    fn ids_are_alike_whatever_their_width() {
        let ids = || (0..12).map(|zeros| 0x9b12_0d03_154d_1ade_u64 >> (4 * zeros));
        for (member, cluster) in ids().flat_map(|it| ids().map(move |other| (it, other))) {
            let padded = format!("Member {member:16x} added to cluster {cluster:16x}");
            assert_eq!(varying(&padded), "Member ~ added to cluster ~", "{padded}");
            let plain = format!("member {member:x}, lease {cluster:016x}");
            assert_eq!(varying(&plain), "member ~, lease ~", "{plain}");
        }
        // Other spaces are still a difference.
        assert_eq!(varying("Member  9b120d03154d1ade"), "Member  ~");
        assert_eq!(varying("Member   b120d03154d1ade"), "Member  ~");
    }

    #[test]
    fn both_parts_are_compared() {
        let log = |level: &str, error: &str| {
            format!(
                "{{\"level\":\"{level}\",\"ts\":\"1\",\"msg\":\"m\",\"error\":\"{error}\",\"x\":\"1\"}}\n"
            )
        };
        let text =
            format!("OK\n== ref\nrefuses 12345\n{}== ours\nrefuses 54321\n", log("info", "x"));
        assert_eq!(same(&text), Ok(()));
        let text = format!("== ours: x\n{}\n== ref: x\n{}", log("error", "no"), log("fatal", "no"));
        assert_eq!(same(&text), Ok(()));
        let json =
            "== ours\n{\"code\":4,\"message\":\"a\"}\n== ref\n{\"code\":4, \"message\":\"a\"}\n";
        assert_eq!(same(json), Ok(()));
        assert!(same(&text.replace("== ours: x", "== ours: y")).is_err());
        assert!(same("== ours\na\n== ref\na\nb\n").is_err());
        assert!(same("== ref\na\n").is_err());
    }

    #[test]
    fn lines_are_found_in_their_order() {
        let see = |text: &str| Check::See(text.to_owned());
        let text = "n1 runs\nput: OK\nn2 runs\n";
        assert!(judge(&[see("n1"), see("n2")], 7, text));
        assert!(!judge(&[see("n2"), see("n1")], 0, text));
        assert!(!judge(&[see("runs"), see("runs"), see("runs")], 0, text));
        assert!(judge(&[Check::Never("ENDED".to_owned())], 0, text));
        assert!(!judge(&[Check::Never("OK".to_owned())], 0, text));
        assert!(!judge(&[see("n1")], -1, text));
    }

    #[test]
    fn only_the_part_about_ours_counts() {
        let text = "n1 runs\n== ours\nsends 0\n== ref\nsends 7\n";
        assert!(judge(&[Check::Most(0, "sends".to_owned())], 0, text));
        assert!(!judge(&[Check::Least(1, "sends".to_owned())], 0, text));
        assert!(!judge(&[Check::See("sends 7".to_owned())], 0, text));
    }

    #[test]
    fn numbers_and_values_are_compared() {
        let equal = [Check::Equal("n1=".to_owned(), "n2=".to_owned())];
        assert!(judge(&equal, 0, "n1=5 n2=5\nn1=6 n2=6"));
        assert!(!judge(&equal, 0, "n1=5 n2=5\nn1=6 n2=7"));
        assert!(!judge(&equal, 0, "n1=5"));
        let least = [Check::Least(2, "left(".to_owned())];
        assert!(judge(&least, 0, "left(1s)\nleft(2s)"));
        assert!(!judge(&least, 0, "left(1s)"));
        assert!(!judge(&least, 0, "right(3s)"));
        assert!(judge(&[Check::See("a*c".to_owned())], 0, "xabcx"));
        assert!(!judge(&[Check::See("c*a".to_owned())], 0, "xabcx"));
    }

    #[test]
    fn the_served_check_applies_to_both_servers() {
        let served = [Check::Served];
        assert!(judge(&served, 0, ""));
        assert!(!judge(&served, 1, ""));
        assert!(!judge(&[Check::ServedByOurs], 1, ""));
        let entry = Entry { name: "a".to_owned(), checks: served.to_vec() };
        let run = Run { code: 1, text: String::new(), log: "log".into() };
        assert!(with_etcd(&entry, &run).is_err());
    }
}

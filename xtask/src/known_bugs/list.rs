//! Reads the files `known-bugs.txt`.
//!
//! A line has a name, perhaps arguments for the search in square brackets, and what goes wrong.
//! Comments begin with `#`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct KnownBug {
    pub(super) name: String,
    /// The arguments for the program that searches.
    pub(super) arguments: Vec<String>,
    pub(super) text: String,
}

/// Reads the list of each crate that has one.
///
/// # Errors
/// If a switch in the source is in no list, since nothing would search for it, or if a listed bug
/// has no switch.
pub(super) fn read_all(root: &Path) -> Result<BTreeMap<String, Vec<KnownBug>>, String> {
    let mut lists = BTreeMap::new();
    let mut switches = BTreeSet::new();
    let mut dirs = vec![root.join("crates"), root.join("tests/twins")];
    while let Some(dir) = dirs.pop() {
        let items = fs::read_dir(&dir).map_err(|err| format!("{}: {err}", dir.display()))?;
        for item in items {
            let path = item.map_err(|err| format!("{}: {err}", dir.display()))?.path();
            let read =
                || fs::read_to_string(&path).map_err(|err| format!("{}: {err}", path.display()));
            if path.is_dir() {
                dirs.push(path);
            } else if path.ends_with("known-bugs.txt") {
                let krate = dir.file_name().unwrap_or_default().to_string_lossy();
                lists.insert(krate.into_owned(), parse(&read()?));
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = read()?;
                let after = text.split("known_bug!(\"").skip(1);
                switches.extend(after.filter_map(|rest| rest.split('"').next()).map(str::to_owned));
            }
        }
    }
    let listed: BTreeSet<_> = lists.values().flatten().map(|bug| bug.name.clone()).collect();
    let mismatched: Vec<_> = switches.symmetric_difference(&listed).cloned().collect();
    if !mismatched.is_empty() {
        return Err(format!(
            "only in the source or only in a known-bugs.txt: {}",
            mismatched.join(", ")
        ));
    }
    Ok(lists)
}

fn parse(text: &str) -> Vec<KnownBug> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse_line).collect()
}

fn parse_line(line: &str) -> KnownBug {
    let (name, rest) = line.split_once(' ').unwrap_or((line, ""));
    let in_brackets = rest.strip_prefix('[').and_then(|rest| rest.split_once("] "));
    let (arguments, text) = in_brackets.unwrap_or(("", rest));
    KnownBug {
        name: name.to_owned(),
        arguments: arguments.split_whitespace().map(str::to_owned).collect(),
        text: text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{parse, read_all};

    #[test]
    fn a_line_may_have_arguments_for_the_search() {
        let bugs =
            parse("# A comment.\n\nR1 a gap [sic] is appended\nR2 [--features none] a vote\n");
        let fields: Vec<_> =
            bugs.iter().map(|bug| (&*bug.name, bug.arguments.join(","), &*bug.text)).collect();
        let plain = ("R1", String::new(), "a gap [sic] is appended");
        assert_eq!(fields, [plain, ("R2", "--features,none".to_owned(), "a vote")]);
    }

    #[test]
    fn the_lists_and_the_source_name_the_same_bugs() {
        let lists = read_all(&crate::root()).expect("the lists");
        assert!(lists.contains_key("sim"));
    }
}

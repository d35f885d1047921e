//! The list of releases, with the breaks that are accepted.

use super::report::BreakingChange;

pub(super) const LIST: &str = include_str!("releases.txt");

/// A release whose programs must keep compiling.
#[derive(Debug)]
pub(super) struct Release<'a> {
    pub(super) commit: &'a str,
    accepted: Vec<Accepted<'a>>,
}

/// An item that may fail a check.
#[derive(Clone, Copy, Debug)]
struct Accepted<'a> {
    krate: &'a str,
    check: &'a str,
    name: &'a str,
}

/// Reads a list in the form that the header of [`LIST`] describes.
pub(super) fn parse(list: &str) -> Result<Vec<Release<'_>>, String> {
    let mut releases = Vec::new();
    for line in list.lines().filter(|line| !line.starts_with('#')) {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [] => {}
            ["release", commit] => releases.push(Release { commit, accepted: Vec::new() }),
            [krate, check, ref names @ ..] if !names.is_empty() && !releases.is_empty() => {
                for release in &mut releases {
                    let accepted = names.iter().map(|name| Accepted { krate, check, name });
                    release.accepted.extend(accepted);
                }
            }
            _ => return Err(format!("xtask/src/semver/releases.txt: cannot read `{line}`")),
        }
    }
    Ok(releases)
}

impl Release<'_> {
    pub(super) fn accepts(&self, krate: &str, change: &BreakingChange) -> bool {
        let is_named = |name: &str| {
            let mut after_name = change.item.split(' ').filter_map(|word| word.strip_prefix(name));
            after_name.any(|rest| rest.is_empty() || rest.starts_with([',', '.', ':']))
        };
        let mut accepted = self.accepted.iter();
        accepted.any(|exception| {
            exception.krate == krate && exception.check == change.check && is_named(exception.name)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{BreakingChange, LIST, parse};

    #[test]
    fn only_what_is_listed_is_accepted() {
        let list = "release one\nserver adds Config\nrelease two\nserver missing server::Url\n";
        let releases = parse(list).expect("a list");
        for (krate, check, item, expected) in [
            ("server", "adds", "field Config.x in a.rs:1", [true, false]),
            ("server", "missing", "struct server::Url, previously in file a.rs:1", [true, true]),
            ("client", "adds", "field Config.x in a.rs:1", [false, false]),
            ("server", "missing", "field Config.x in a.rs:1", [false, false]),
            ("server", "adds", "field ConfigFile.x in a.rs:1", [false, false]),
            ("server", "adds", "field LogConfig.x in a.rs:1", [false, false]),
        ] {
            let change = BreakingChange { check: check.to_owned(), item: item.to_owned() };
            let accepted: Vec<bool> =
                releases.iter().map(|release| release.accepts(krate, &change)).collect();
            assert_eq!(accepted, expected, "{krate} {check} {item}");
        }
    }

    #[test]
    fn a_list_must_be_well_formed() {
        assert!(parse(LIST).expect("our list").len() >= 2);
        for list in ["server adds Config", "release one\nserver adds", "release"] {
            parse(list).expect_err(list);
        }
    }
}

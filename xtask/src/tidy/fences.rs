//! Keeps self-healing and standbys out of the rest of the server, and out of each other.
//!
//! A file belongs to a feature if its path names that feature. The code of any other file may name
//! it only if `fences.txt` lists the file. Comments, literals and tests do not count.

use std::collections::BTreeMap;

use super::source::{Mention, Source, mentions};
use super::{Finding, Text, crate_of};

/// The path of the list.
const LIST: &str = "xtask/src/tidy/fences.txt";
/// The crates of the server that have modules for the features. Cargo keeps them out of the core.
const CRATES: [&str; 2] = ["rpc", "server"];
/// The beginning of the paths for which the list can make no exception.
const ORDINARY_START: &str = "crates/server/src/start";

struct Feature {
    /// Its name in the list.
    name: &'static str,
    /// The name of its crate and of its modules.
    module: &'static str,
    words: &'static [&'static str],
}

const FEATURES: [Feature; 2] = [
    Feature { name: "healing", module: "heal", words: &["heal", "heals", "healed", "healing"] },
    Feature { name: "standbys", module: "standby", words: &["standby", "standbys"] },
];

impl Feature {
    /// Whether a path or a name has one of the words, in snake case or camel case.
    fn is_named_in(&self, text: &str) -> bool {
        let mut words = text.as_bytes().chunk_by(|left, right| {
            let begins_word = left.is_ascii_lowercase() && right.is_ascii_uppercase();
            left.is_ascii_alphabetic() && right.is_ascii_alphabetic() && !begins_word
        });
        words.any(|word| {
            self.words.iter().any(|keyword| word.eq_ignore_ascii_case(keyword.as_bytes()))
        })
    }

    fn is_imported_by(&self, Mention { path, .. }: &Mention) -> bool {
        path.contains("::") && path.split("::").any(|part| part == self.module)
    }
}

/// Checks the files that are not tests.
pub(super) fn check(texts: &[Text], product: &[&(&Text, Source)], findings: &mut Vec<Finding>) {
    let list = texts.iter().find(|text| text.path == LIST);
    let mut fences = Fences::new(list.map_or("", |text| &text.content));
    for (text, source) in product {
        fences.check(&text.path, source, findings);
    }
    fences.finish(findings);
}

/// The lines of the list that no file has needed yet, with their numbers.
struct Fences<'a> {
    unused: BTreeMap<&'a str, usize>,
}

impl<'a> Fences<'a> {
    fn new(list: &'a str) -> Self {
        let lines = list.lines().zip(1..);
        Self {
            unused: lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')).collect(),
        }
    }

    fn check(&mut self, path: &str, source: &Source, findings: &mut Vec<Finding>) {
        if !CRATES.contains(&crate_of(path)) {
            return;
        }
        let mentions = mentions(&source.production);
        let owner = FEATURES.iter().find(|feature| feature.is_named_in(path));
        for feature in FEATURES.iter().filter(|feature| !feature.is_named_in(path)) {
            let Some(first) = mentions.iter().find(|mention| feature.is_named_in(&mention.path))
            else {
                continue;
            };
            let name = feature.name;
            let is_listed = self.unused.remove(format!("{name} {path}").as_str()).is_some();
            if path.starts_with(ORDINARY_START) {
                let message =
                    format!("the ordinary start must not name {name}; let its caller decide");
                findings.push(Finding::new(path, first.line, message));
            } else if let Some(owner) = owner
                && let Some(import) =
                    mentions.iter().find(|mention| feature.is_imported_by(mention))
            {
                let message = format!(
                    "{} must not import {name}; move what they share below both",
                    owner.name
                );
                findings.push(Finding::new(path, import.line, message));
            } else if !is_listed {
                let message = format!(
                    "this names {name}; move it into that feature's files, or list this file in {LIST}"
                );
                findings.push(Finding::new(path, first.line, message));
            }
        }
    }

    /// Reports the lines of the list that no file has needed.
    fn finish(self, findings: &mut Vec<Finding>) {
        for (line, number) in self.unused {
            findings.push(Finding::new(LIST, number, format!("`{line}` is not needed; remove it")));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTSIDE: &str = "crates/server/src/member.rs";

    fn report(list: &str, path: &str, text: &str) -> String {
        let mut findings = Vec::new();
        let mut fences = Fences::new(list);
        fences.check(path, &Source::new(text), &mut findings);
        fences.finish(&mut findings);
        findings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_own_and_listed_files_name_a_feature() {
        for text in ["use crate::{a, heal};", "HealRecord::new()", "config.self_heal", "SELF_HEAL"]
        {
            assert!(report("", OUTSIDE, text).contains("this names healing"), "{text}");
            assert_eq!(report(&format!("healing {OUTSIDE}"), OUTSIDE, text), "");
            assert_eq!(report("", "crates/server/src/heal/audit.rs", text), "");
        }
        let harmless = "is_healthy(\"standby\"); // heal\n#[cfg(test)]\nmod tests { use heal; }";
        assert_eq!(report("", OUTSIDE, harmless), "");
    }

    #[test]
    fn a_line_covers_one_feature_and_must_be_needed() {
        let reported = report(&format!("healing {OUTSIDE}"), OUTSIDE, "is_standby");
        assert!(
            reported.contains("this names standbys") && reported.contains("not needed"),
            "{reported}"
        );
    }

    #[test]
    fn the_list_excuses_neither_the_start_nor_an_import_of_the_other_feature() {
        let listed = |path, text| report(&format!("standbys {path}"), path, text);
        assert!(listed("crates/server/src/start.rs", "is_standby").contains("ordinary start"));
        let healing = "crates/server/src/heal.rs";
        assert!(listed(healing, "use standby::Lag;").contains("must not import"));
        assert_eq!(listed(healing, "extra.standby()"), "");
    }
}

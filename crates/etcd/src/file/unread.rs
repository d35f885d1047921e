//! Finds the values in a file that are not applied, so that a needed one stops the start.

use std::rc::Rc;

use settings::{Declaration, Given, Source};

use super::budget::Budget;
use super::value::to_text;
use super::yaml::{self, Node, Value};
use super::{Contents, DIAGNOSTICS_MAX, fold_case};
use crate::{commandline, unapplied};

const OVERRIDDEN: &str = "another key overrides it";
/// No setting resembles a longer key.
const KEY_BYTES_MAX: usize = 200;
/// Only this many sections and documents are searched, which bounds the work for a huge file.
const SECTIONS_MAX: usize = 16;

/// A value that is not applied.
#[derive(Debug)]
pub(super) struct Unread {
    /// What it may stand for. It is not lost if one of these is in effect.
    meanings: Vec<Given>,
    reason: &'static str,
}

impl Contents {
    /// Records the value of `key`, with the settings and texts that it may stand for.
    pub(super) fn add_unread(
        &mut self,
        meanings: impl IntoIterator<Item = (&'static Declaration, String)>,
        key: &str,
        line: usize,
        reason: &'static str,
    ) {
        let source = Source::File { key: key.to_owned(), line };
        let given = |(setting, text)| Given { setting, text, source: source.clone() };
        self.unread.push(Unread { meanings: meanings.into_iter().map(given).collect(), reason });
    }

    /// Records the value of an unknown key, or the values of an unknown section.
    pub(super) fn add_unknown_value(&mut self, key: &str, node: &Node) {
        if self.unread.len() >= DIAGNOSTICS_MAX || key.len() > KEY_BYTES_MAX {
            return;
        }
        if let Value::Section(entries) = &node.value {
            for (inner, node) in entries {
                self.add_unknown_value(&format!("{key}.{inner}"), node);
            }
            return;
        }
        let settings = commandline::meant_by_key(&fold_case(key)).into_iter();
        let meanings =
            settings.filter_map(|setting| Some((setting, to_text(setting, node).ok()??)));
        self.add_unread(meanings, key, node.line, "it is no setting");
    }

    /// Rejects each needed value that is not in effect, and warns of other critical ones. `root`
    /// has the entries that were read, and `text` is the whole file.
    pub(super) fn reject_unread(&mut self, root: &[(String, Rc<Node>)], text: &str) {
        let mut errors = Vec::new();
        let mut warnings = Vec::new();
        let is_needed = |given: &Given| unapplied::is_needed(given, &self.values);
        // These have caused a warning already.
        for Unread { meanings, reason } in &self.unread {
            if let Some(first) = meanings.first().filter(|_| meanings.iter().all(is_needed)) {
                errors.extend(unapplied::in_file(first, reason));
            }
        }
        let mut report = |given: &Given, reason: &str| {
            if unapplied::is_lost(given, &self.values) {
                let messages = if is_needed(given) { &mut errors } else { &mut warnings };
                messages.extend(unapplied::in_file(given, reason));
            }
        };
        for given in &self.values.0 {
            report(given, OVERRIDDEN);
        }

        // A repeated key replaces a value on purpose, but a repeated section also drops the keys
        // that only the first one has.
        let mut reject_dropped = |entry: &(String, Rc<Node>), first_line: usize, reason| {
            let mut part = Self::default();
            part.read_root(std::slice::from_ref(entry));
            for mut given in part.values.0 {
                if let Source::File { line, .. } = &mut given.source {
                    *line += first_line - 1;
                }
                if self.values.non_empty(given.setting).is_none() {
                    report(&given, reason);
                }
            }
        };
        let is_section = |(_, node): &&(String, Rc<Node>)| matches!(node.value, Value::Section(_));
        for entry in root.iter().filter(is_section).take(SECTIONS_MAX) {
            reject_dropped(entry, 1, "its section occurs again");
        }
        let mut budget = Budget::default();
        let root_line = root.iter().map(|(_, node)| node.line).max().unwrap_or(0);
        for (first_line, document) in later_documents(text, root_line).take(SECTIONS_MAX) {
            let Ok(Some(node)) = yaml::parse(&document, &mut budget) else { continue };
            let Value::Section(entries) = &node.value else { continue };
            for entry in entries.iter().take(DIAGNOSTICS_MAX) {
                reject_dropped(entry, first_line, "nothing after a line --- is read");
            }
        }
        for error in errors {
            self.add_error(&error);
        }
        for warning in warnings {
            self.add_warning(super::shorten(&warning));
        }
    }
}

/// The documents that begin after the line `after`, each with the number of its first line.
fn later_documents(text: &str, after: usize) -> impl Iterator<Item = (usize, String)> {
    let is_marker = |line: &str| line.starts_with("---");
    let mut lines = (1..).zip(text.lines()).skip(after).peekable();
    std::iter::from_fn(move || {
        let (first_line, marker) = lines.find(|(_, line)| is_marker(line))?;
        let mut document = marker.to_owned();
        while let Some((_, line)) = lines.next_if(|(_, line)| !is_marker(line)) {
            document.extend(["\n", line]);
        }
        Some((first_line, document))
    })
}

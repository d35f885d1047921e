//! Reads the configuration file: YAML or JSON whose keys are the names of flags.
//!
//! It accepts all that etcd accepts, including keys in any letter case and duplicate keys. It also
//! accepts some unambiguous forms that etcd rejects: numbers in quotes, durations written as for
//! flags, and a single string instead of a list.

pub(crate) mod budget;
mod go_fields;
mod unread;
mod value;
pub(crate) mod yaml;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::rc::Rc;

use settings::{Declaration, FileSection, Given, Source, Values, table};
use stdio::encoding::decode;

use crate::diagnostic::Diagnostic;
use crate::former;
use budget::Budget;
use unread::Unread;
use value::to_text;
use yaml::{Node, Value};

/// The largest accepted size of a configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Only this many errors are reported.
const ERRORS_MAX: usize = 100;
/// Only this many unknown keys are reported, and as many warnings.
const DIAGNOSTICS_MAX: usize = 1000;
/// A longer message loses its middle, which is part of a quoted value.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

/// The result of reading a file.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) values: Values,
    pub(crate) diagnostics: Vec<Diagnostic>,
    /// The errors, each with its line number.
    errors: Vec<String>,
    /// The index of each setting's last assignment in `values`.
    last_assignments: BTreeMap<&'static str, usize>,
    /// The values that are not in `values`.
    unread: Vec<Unread>,
    unknown_key_count: usize,
    warning_count: usize,
}

/// Reads a file. The error is a message to log.
pub(crate) fn read(path: &str) -> Result<Contents, String> {
    let bytes = read_bytes(path).map_err(|err| match err.kind() {
        io::ErrorKind::IsADirectory => format!("read {path}: is a directory"),
        _ => format!("open {path}: {}", gotext::os_error(&err)),
    })?;
    parse(&bytes).map_err(|reason| format!("{path}: {reason}"))
}

/// Whether the path is a pipe or anything else that cannot be read a second time.
pub(crate) fn is_irregular(path: &str) -> bool {
    platform::fs::metadata(path).is_ok_and(|file| !file.is_file() && !file.is_dir())
}

/// Reads a file that is no larger than a configuration file may be.
pub(crate) fn read_bytes(path: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let text = format!("a configuration file has at most {FILE_BYTES_MAX} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

pub(crate) fn parse(bytes: &[u8]) -> Result<Contents, String> {
    let mut contents = Contents::default();
    let text = decode(bytes)?;
    let Some(root) = yaml::parse(&text, &mut Budget::default())? else { return Ok(contents) };
    contents.check_later_documents(&text, root.line);
    match &root.value {
        Value::Section(entries) => {
            contents.read_root(entries);
            contents.resolve_former();
            contents.reject_unread(entries, &text);
        }
        _ if root.is_null() => {}
        _ => {
            return Err(format!(
                "line {}: the file must consist of keys and values, like \"name: etcd-1\"{}",
                root.line,
                yaml::hint(&text, root.line)
            ));
        }
    }
    let omitted = contents.unknown_key_count.saturating_sub(DIAGNOSTICS_MAX)
        + contents.warning_count.saturating_sub(DIAGNOSTICS_MAX);
    if omitted > 0 {
        contents.diagnostics.push(Diagnostic::Warning(format!(
            "the configuration file has {omitted} more unknown keys or warnings; correct the first {DIAGNOSTICS_MAX} to see them"
        )));
    }
    if contents.errors.is_empty() { Ok(contents) } else { Err(contents.errors.join("; ")) }
}

/// Sorts the entries so that the ones that take effect come last. Of keys that differ only in
/// letter case, that is the lowercase one. Of equal keys, only the last is kept.
fn in_precedence_order(entries: &[(String, Rc<Node>)]) -> Vec<&(String, Rc<Node>)> {
    let mut last_entries = BTreeMap::new();
    last_entries.extend(entries.iter().map(|entry| (&entry.0, entry)));
    last_entries.into_values().collect()
}

/// Shortens a message that quotes a huge value. The key is at its start, and the cause at its end.
pub(crate) fn shorten(message: &str) -> String {
    if message.len() <= MESSAGE_BYTES_MAX {
        return message.to_owned();
    }
    let half = MESSAGE_BYTES_MAX / 2;
    let start = (0..=half).rev().find_map(|end| message.get(..end));
    let end = (message.len() - half..).find_map(|start| message.get(start..));
    format!("{}...{}", start.unwrap_or_default(), end.unwrap_or_default())
}

/// The form in which Go compares keys: in lowercase, where the long s and the Kelvin sign count as
/// `s` and `k`.
fn fold_case(key: &str) -> String {
    key.replace('\u{17f}', "s").replace('\u{212a}', "k").to_ascii_lowercase()
}

impl Contents {
    fn assign(&mut self, assignment: Given) {
        self.last_assignments.insert(assignment.setting.name, self.values.0.len());
        self.values.0.push(assignment);
    }

    fn add_error(&mut self, message: &str) {
        if self.errors.len() < ERRORS_MAX {
            self.errors.push(shorten(message));
        }
    }

    fn add_unknown_key(&mut self, key: &str, node: &Node) {
        let line = node.line;
        if key.ends_with(yaml::MERGE_KEY) {
            self.add_warning(format!(
                "line {line}: this value of {} is not merged, and etcd refuses it; give a section or a list of sections",
                shorten(key)
            ));
            return;
        }
        self.add_unknown_value(key, node);
        self.unknown_key_count += 1;
        if self.unknown_key_count <= DIAGNOSTICS_MAX {
            self.diagnostics.push(Diagnostic::unknown_key(&shorten(key), line));
        }
    }

    fn add_warning(&mut self, message: String) {
        self.warning_count += 1;
        if self.warning_count <= DIAGNOSTICS_MAX {
            self.diagnostics.push(Diagnostic::Warning(message));
        }
    }

    fn read_root(&mut self, entries: &[(String, Rc<Node>)]) {
        self.check_repeated_prefix_quotas(entries);
        let (go_field_entries, setting_entries): (Vec<_>, Vec<_>) = in_precedence_order(entries)
            .into_iter()
            .partition(|(key, node)| go_fields::is_go_field(&fold_case(key), node));
        for (key, node) in setting_entries {
            let name = fold_case(key);
            if let Some(section) = FileSection::find(&name) {
                self.read_section(section, node);
                continue;
            }
            if let Some(former) = settings::former::find(&name) {
                self.read_value(&former.declaration, key.clone(), node);
                continue;
            }
            match settings::find(&name) {
                Some(setting) if setting.is_top_level_key() => {
                    self.read_value(setting, key.clone(), node);
                }
                _ if node.is_null() => {}
                _ => self.add_unknown_key(key, node),
            }
        }
        for (key, node) in go_field_entries {
            self.read_go_field(key, node);
        }
    }

    /// Replaces the former names. All keys must have been read.
    fn resolve_former(&mut self) {
        for error in former::resolve(&mut self.values, &mut self.diagnostics) {
            self.add_error(&error);
        }
    }

    /// Warns of per-prefix quotas after the first document, which is the only one that is read.
    fn check_later_documents(&mut self, text: &str, first_line: usize) {
        let key = table::PREFIX_QUOTAS.name;
        let lines = (1..).zip(text.lines()).skip(first_line);
        let mut later_lines = lines.skip_while(|(_, line)| !line.starts_with("---"));
        if let Some((line, _)) = later_lines.find(|(_, line)| fold_case(line).starts_with(key)) {
            self.add_warning(format!(
                "line {line}: {key} is not read after a line ---; remove that line"
            ));
        }
    }

    /// Warns of a second key for the per-prefix quotas, which drops the rules of the first.
    fn check_repeated_prefix_quotas(&mut self, entries: &[(String, Rc<Node>)]) {
        let setting = &table::PREFIX_QUOTAS;
        let mut occurrences = entries.iter().filter(|(key, _)| fold_case(key) == setting.name);
        let Some((key, last)) = occurrences.next_back() else { return };
        let rules = |node: &Node| to_text(setting, node).ok().flatten();
        let effective = rules(last);
        if occurrences
            .filter_map(|(_, node)| rules(node))
            .any(|text| Some(&text) != effective.as_ref())
        {
            let line = last.line;
            self.add_warning(format!("line {line}: {key} is given twice, and only the last counts; put all rules into one"));
        }
    }

    fn read_section(&mut self, section: FileSection, node: &Node) {
        let section_path = section.path();
        let entries = match &node.value {
            Value::Section(entries) => entries,
            Value::Scalar { text, .. } if text.is_empty() || node.is_null() => return,
            _ => {
                let line = node.line;
                self.add_error(&format!("line {line}: {section_path} must be a section with keys"));
                return;
            }
        };
        for (key, node) in in_precedence_order(entries) {
            let name = fold_case(key);
            let path = format!("{section_path}.{key}");
            if let (Value::Section(_), "client") = (&node.value, name.as_str()) {
                self.read_section(section, node);
            } else if let Some(inner) = FileSection::find(&fold_case(&path)) {
                self.read_section(inner, node);
            } else if let Some(setting) = section.setting(&name) {
                self.read_value(setting, path, node);
            } else {
                self.add_unknown_key(&path, node);
            }
        }
    }

    fn read_value(&mut self, setting: &'static Declaration, key: String, node: &Node) {
        let line = node.line;
        if let Some(number) = value::few_nanoseconds(setting, node) {
            self.add_warning(format!(
                "line {line}: {} counts {number} as nanoseconds; add a unit, as in {number}s",
                shorten(&key)
            ));
        }
        match to_text(setting, node) {
            Ok(Some(text)) => {
                let source = Source::File { key, line };
                self.assign(Given { setting, text, source });
            }
            Ok(None) => {}
            // etcd 3.7 does not read this key.
            Err(reason) if settings::former::find(setting.name).is_some() => {
                self.add_warning(shorten(&format!("line {line}: {key} has no effect: {reason}")));
            }
            Err(reason) => self.add_error(&format!("line {line}: {key}: {reason}")),
        }
    }
}

#[cfg(test)]
mod tests;

//! Lists of known differences between etcd and ours, each with its reason.

use std::cell::Cell;
use std::fs;

use harness::tools::Tools;

/// One known difference, from one line of a list.
#[derive(Debug)]
pub(super) struct Exception {
    line: usize,
    /// The name of what differs. With `*` at its end, it matches all names that begin so.
    name: String,
    is_used: Cell<bool>,
}

/// Reads the list of this name from the sources.
pub(super) fn read(tools: &Tools, list: &str) -> Result<Vec<Exception>, String> {
    let path = tools.source.join(list);
    let text = fs::read_to_string(&path).map_err(|e| format!("{}: {e}", path.display()))?;
    parse(&text).map_err(|reason| format!("{list}:{reason}"))
}

/// Parses lines of the form `name | reason`. Empty lines and those that begin with `#` are ignored.
fn parse(text: &str) -> Result<Vec<Exception>, String> {
    let lines = text.lines().enumerate().map(|(number, line)| (number + 1, line.trim()));
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|(line, text)| match text.split_once(" | ") {
            Some((name, reason)) if !reason.trim().is_empty() => {
                Ok(Exception { line, name: name.trim().to_owned(), is_used: Cell::new(false) })
            }
            _ => Err(format!("{line}: not \"name | reason\"")),
        })
        .collect()
}

impl Exception {
    fn covers(&self, name: &str) -> bool {
        match self.name.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => name == self.name,
        }
    }
}

/// The names of single metrics in the list, without labels.
pub(super) fn names(exceptions: &[Exception]) -> impl Iterator<Item = &str> {
    let names = exceptions.iter().map(|exception| {
        let name = exception.name.split('{').next().unwrap_or_default();
        name.trim_end_matches('*')
    });
    names.filter(|name| !name.ends_with('_'))
}

/// Whether a difference is known. Marks the exceptions that match it as used.
pub(super) fn is_known(exceptions: &[Exception], name: &str) -> bool {
    let matching = exceptions.iter().filter(|exception| exception.covers(name));
    matching.map(|exception| exception.is_used.set(true)).count() > 0
}

/// The numbers of the lines that matched no difference.
pub(super) fn unused(exceptions: &[Exception]) -> Vec<usize> {
    exceptions
        .iter()
        .filter(|exception| !exception.is_used.get())
        .map(|exception| exception.line)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_difference_has_a_reason() {
        let text = "# list\n\na_total | why\nb{to=* | why | not\nc | why\n";
        let exceptions = parse(text).expect("a list");
        assert!(is_known(&exceptions, "a_total"));
        assert!(is_known(&exceptions, "b{to=\"n1\"}"));
        assert!(!is_known(&exceptions, "c_total"));
        assert_eq!(unused(&exceptions), [5]);
        assert!(parse("a | ").is_err());
        assert!(parse("a").is_err());
    }
}

//! Keeps import cycles out of a crate whose `lib.rs` has a table of its modules: each may import
//! only those below it.

use std::collections::HashMap;

use super::source::{Mention, Source, mentions};
use super::{Finding, Text};

/// The line that begins the table.
const TABLE_HEAD: &str = "//! | module | what it is for |";

/// The modules of one crate.
struct Layers<'a> {
    /// From the highest to the lowest.
    modules: Vec<&'a str>,
    /// The row of each name in the crate's root: of a module, or of an item that is exported from
    /// one.
    rows: HashMap<String, usize>,
}

/// Checks all crates that have a table.
pub(super) fn check(rust: &[(&Text, Source)], findings: &mut Vec<Finding>) {
    for (root, root_source) in rust {
        let Some(dir) = root.path.strip_suffix("/lib.rs") else { continue };
        let Some(layers) = Layers::read(&root.content, root_source) else { continue };
        for (text, source) in rust.iter().filter(|(text, _)| text.path != root.path) {
            if let Some(file) = text.path.strip_prefix(&format!("{dir}/")) {
                let violations = layers.check(file, source).into_iter();
                findings.extend(
                    violations.map(|(line, message)| Finding::new(&text.path, line, message)),
                );
            }
        }
    }
}

impl<'a> Layers<'a> {
    /// Reads the table and the exports of a `lib.rs`; `None` if it has no table.
    fn read(text: &'a str, source: &Source) -> Option<Self> {
        let table = text.lines().skip_while(|line| *line != TABLE_HEAD);
        let table = table.take_while(|line| line.starts_with("//! |"));
        let modules: Vec<&str> = table.filter_map(|row| row.split('`').nth(1)).collect();
        if modules.is_empty() {
            return None;
        }
        let mut rows = HashMap::new();
        for Mention { path, .. } in mentions(&source.production) {
            let first = path.split("::").next()?;
            let last = path.rsplit("::").next()?;
            if let Some(row) = modules.iter().position(|module| *module == first) {
                rows.insert(last.to_owned(), row);
            }
        }
        Some(Self { modules, rows })
    }

    /// Returns the lines of a file that break the order, and how. `file` is its path below `src`.
    fn check(&self, file: &str, source: &Source) -> Vec<(usize, String)> {
        let module = file.split(['/', '.']).next().unwrap_or_default();
        let Some(module_row) = self.modules.iter().position(|listed| *listed == module) else {
            return vec![(1, format!("{module} needs a row in the table of modules in lib.rs"))];
        };
        let up_to_root = "super::".repeat(file.split('/').count());
        let violation = |Mention { line, path }: Mention| {
            let in_root = path.strip_prefix("crate::").or(path.strip_prefix(&up_to_root))?;
            let row = *self.rows.get(in_root.split("::").next()?)?;
            let higher = self.modules[..module_row].get(row)?;
            Some((line, format!("{module} must not import {higher}, which is above it in lib.rs")))
        };
        mentions(&source.production).into_iter().filter_map(violation).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "//! | module | what it is for |
//! |---|---|
//! | `high` | uses `low` |
//! | `low` | the rest |

mod high;
mod low;
pub use high::{Top, inner::Deep};
";

    fn lines(file: &str, text: &str) -> Vec<usize> {
        let layers = Layers::read(ROOT, &Source::new(ROOT)).expect("a table");
        layers.check(file, &Source::new(text)).iter().map(|(line, _)| *line).collect()
    }

    #[test]
    fn a_module_imports_only_lower_ones_by_any_path() {
        let text = "use crate::high::a;
use crate::{VERSION, Deep, low::b};
fn f() { crate::Top::new(); }
use super::super::high;
use super::high;
/// See [`crate::Top`].
#[cfg(test)]
mod tests { use crate::Top; }
";
        assert_eq!(lines("low/part.rs", text), [1, 2, 3, 4]);
        assert_eq!(lines("low.rs", text), [1, 2, 3, 5]);
        assert_eq!(lines("high.rs", text), [0; 0]);
    }

    #[test]
    fn every_module_is_in_the_table_if_there_is_one() {
        assert_eq!(lines("new/part.rs", ""), [1]);
        assert!(Layers::read("mod a;", &Source::new("mod a;")).is_none());
    }
}

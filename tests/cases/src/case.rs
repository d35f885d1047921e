//! Finds the cases: each is a script `GROUP/NAME.sh`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// A script with a line that begins like this is not run with etcd. The line gives the reason.
const NOT_WITH_ETCD: &str = "# Not with etcd: ";

/// A script that reproduces one scenario.
#[derive(Debug)]
pub(super) struct Case {
    /// `GROUP/NAME`.
    pub(super) name: String,
    pub(super) script: PathBuf,
    /// Whether etcd, too, must pass. That shows that the script expects what etcd does.
    pub(super) runs_with_etcd: bool,
}

impl Case {
    /// Whether `name` is that of the case or of its group.
    pub(super) fn has_name(&self, name: &str) -> bool {
        let rest = self.name.strip_prefix(name.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// Returns the cases below a directory, in the order of their names.
pub(super) fn find(dir: &Path) -> io::Result<Vec<Case>> {
    let mut cases = Vec::new();
    for group in paths_in(dir)?.iter().filter(|path| path.is_dir()) {
        for script in paths_in(group)? {
            let text = fs::read_to_string(&script)?;
            let name = script.strip_prefix(dir).unwrap_or(&script).with_extension("");
            cases.push(Case {
                name: name.display().to_string(),
                script,
                runs_with_etcd: !text.lines().any(|line| line.starts_with(NOT_WITH_ETCD)),
            });
        }
    }
    cases.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(cases)
}

fn paths_in(dir: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::{Case, find};

    fn case(name: &str) -> Case {
        let cases = find(&harness::root().join("conformance/cases")).expect("the cases");
        cases.into_iter().find(|case| case.name == name).expect("a case of this name")
    }

    #[test]
    fn a_case_runs_with_etcd_unless_it_says_why_not() {
        assert!(case("long/full-disk").runs_with_etcd);
        assert!(!case("long/frozen-leader").runs_with_etcd);
    }

    #[test]
    fn a_case_is_selected_by_its_group_or_its_whole_name() {
        let case = case("long/full-disk");
        for name in ["long", "long/", "long/full-disk"] {
            assert!(case.has_name(name), "{name}");
        }
        for name in ["lo", "long/full", "full-disk", "startup"] {
            assert!(!case.has_name(name), "{name}");
        }
    }
}

//! Says which members run a release of etcd that is not safe in a cluster with quorate.

use std::collections::BTreeMap;

use cluster::Version;
use cluster::releases::UnsafeRelease;

/// Judges members by their names and the versions in their statuses. For each unsafe release, returns a line with its
/// members and the release to upgrade to, and then a line for each of its old rules. The lines are not escaped.
pub fn unsafe_releases<'a>(members: impl IntoIterator<Item = (String, &'a str)>) -> Vec<String> {
    let mut by_release: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (name, release) in members {
        by_release.entry(release).or_default().push(name);
    }
    let mut lines = Vec::new();
    for (release, mut names) in by_release {
        names.sort_unstable();
        let names = names.join(", ");
        let Some(version) = Version::parse(release) else {
            lines.push(format!(
                "{names}: the version {release:?} names no release, so it is not known to be safe; run a release of etcd that reports its version"
            ));
            continue;
        };
        if let Some(found) = UnsafeRelease::of(version) {
            lines.push(format!("{names}: {found}"));
            lines.extend(found.differences().map(|it| format!("etcd {version} {}", it.old_rule)));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use cluster::releases::NESTED_PUT_IS_FREE;

    use super::*;

    #[test]
    fn members_with_one_release_share_its_lines() {
        let members = [("c", "3.6.13"), ("b", "3.6.14"), ("a", "3.6.13"), ("d", "")];
        let lines = unsafe_releases(members.map(|(name, release)| (name.to_owned(), release)));
        let [unknown, old, rule] = &lines[..] else { panic!("{lines:?}") };
        assert!(unknown.starts_with("d: "), "{unknown}");
        assert!(old.starts_with("a, c: etcd 3.6.13") && old.contains("3.6.14"), "{old}");
        assert!(rule.ends_with(NESTED_PUT_IS_FREE.old_rule), "{rule}");
    }
}

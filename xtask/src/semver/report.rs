//! Reads what cargo-semver-checks prints.

/// An item that has failed a check.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct BreakingChange {
    /// The name of the check, such as `enum_variant_added`.
    pub(super) check: String,
    /// The tool's line about the item, with its file.
    pub(super) item: String,
}

/// The failures in a report. Warnings are about changes after which programs still compile.
pub(super) fn parse(report: &str) -> Vec<BreakingChange> {
    let mut breaking_changes = Vec::new();
    for section in report.split("\n--- ") {
        let Some(failure) = section.strip_prefix("failure ") else { continue };
        let check = failure.split(':').next().unwrap_or_default();
        // A failure in an unknown form must not pass, so all of its lines count.
        let items = failure.split_once("\nFailed in:\n").map_or(failure, |(_, items)| items);
        for item in items.lines().map(str::trim).filter(|item| !item.is_empty()) {
            breaking_changes
                .push(BreakingChange { check: check.to_owned(), item: item.to_owned() });
        }
    }
    breaking_changes
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn each_item_of_a_failure_is_a_break() {
        let report = "
--- failure enum_variant_added: a title ---

Description:
A text.
        ref: a link

Failed in:
  variant Output:Pipe in src/log.rs:7
  variant Format:Xml in src/log.rs:20

--- failure struct_missing: a title ---

Failed in:
  struct server::Url, previously in file src/url.rs:3

--- warning something_odd: a title ---

Failed in:
  Member in src/member.rs:1
";
        let breaking_changes = parse(report);
        let breaking_changes: Vec<_> =
            breaking_changes.iter().map(|change| (&*change.check, &*change.item)).collect();
        assert_eq!(
            breaking_changes,
            [
                ("enum_variant_added", "variant Output:Pipe in src/log.rs:7"),
                ("enum_variant_added", "variant Format:Xml in src/log.rs:20"),
                ("struct_missing", "struct server::Url, previously in file src/url.rs:3"),
            ]
        );
        assert_eq!(parse(""), []);
        assert!(!parse("\n--- failure new_check: another form ---\n").is_empty());
    }
}

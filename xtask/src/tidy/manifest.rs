//! Rules for `Cargo.toml` files: which crates may depend on which.

use super::Finding;

/// Our crates, from the lowest rank to the highest. A crate may only depend on those of lower
/// ranks.
const RANKS: &[&[&str]] = &[
    &["platform"],
    &["gotext", "hotspots", "knobs", "known-bugs", "profiler", "shell", "stdio", "urls"],
    &["api", "cobra", "dial", "failpoints", "http2", "raft", "settings", "x509"],
    &["bolt", "daemon", "grpc", "http2-fuzz", "jwt", "raft-node", "tls", "wal"],
    &["backend"],
    &["auth"],
    &["mvcc", "lease", "cluster"],
    &["apply"],
    &["datadir"],
    &["replica"],
    &["audit"],
    &["heal", "standby"],
    &["gate"],
    &["client", "metrics", "sim", "transport"],
    &["doctor", "proxy", "rpc"],
    &["backup", "server", "ui"],
    &["benchmark", "etcd", "etcdctl", "etcdutl", "raftexample"],
    &["testkit"],
    &["harness"],
    &["workload"],
    &[
        "bench",
        "cases",
        "chart",
        "conformance",
        "cost",
        "dist",
        "faults",
        "kube",
        "manual",
        "peers",
        "plain-client",
        "power",
        "raft-scripts",
        "robustness",
        "soak",
        "suite",
        "twins",
        "xtask",
    ],
];

/// Deterministic crates, which use no threads, clocks or random numbers.
pub(crate) const DETERMINISTIC: &[&str] = &[
    "http2", "grpc", "raft", "wal", "bolt", "backend", "auth", "mvcc", "lease", "cluster", "apply",
    "datadir", "replica", "audit", "heal", "standby", "gate", "settings", "urls",
];

/// The external crates that a deterministic crate may use. None of them starts threads, reads
/// clocks or draws random numbers. `bcrypt` gets its salt as an argument, and the feature that
/// could draw one is off.
const DETERMINISTIC_MAY_USE: &[&str] = &[
    "bcrypt",
    "bytes",
    "crc-fast",
    "crc32c",
    "flate2",
    "prost",
    "rustc-hash",
    "serde",
    "serde_json",
    "sha1",
    "sha2",
    "slab",
    "thiserror",
    "unicode-properties",
];

/// The deterministic crates that share state with readers, and may use `parking_lot` for that.
const PARKING_LOT_USERS: &[&str] = &["backend", "lease", "mvcc"];

fn rank(name: &str) -> Option<usize> {
    RANKS.iter().position(|names| names.contains(&name))
}

/// A dependency of the product, with its line.
#[derive(Debug, PartialEq, Eq)]
struct Dependency<'a> {
    line: usize,
    name: &'a str,
}

/// Checks the manifest of crate `dir`.
pub(crate) fn check(path: &str, dir: &str, text: &str, findings: &mut Vec<Finding>) {
    let mut report =
        |line: usize, message: String| findings.push(Finding::new(path, line, message));
    let Some(crate_rank) = rank(dir) else {
        report(1, format!("crate {dir} has no rank: give it one in xtask/src/tidy/manifest.rs"));
        return;
    };
    if !text.lines().any(|line| line == format!("name = \"{dir}\"")) {
        report(1, format!("the package must be named {dir}, like its folder"));
    }
    if !text.contains("[lints]\nworkspace = true\n") {
        report(1, "without the lints of the workspace: [lints] workspace = true".to_owned());
    }
    for Dependency { line, name } in dependencies(text) {
        match rank(name) {
            Some(other) if other >= crate_rank => report(
                line,
                format!("{dir} (rank {crate_rank}) must not depend on {name} (rank {other})"),
            ),
            None if DETERMINISTIC.contains(&dir) => {
                let is_allowed_lock = PARKING_LOT_USERS.contains(&dir) && name == "parking_lot";
                if !is_allowed_lock && !DETERMINISTIC_MAY_USE.contains(&name) {
                    report(line, format!("{dir} is deterministic and must not use {name}"));
                }
            }
            _ => {}
        }
    }
}

/// The normal dependencies, including those for one target only. Build and dev dependencies do not
/// run in production.
fn dependencies(text: &str) -> Vec<Dependency<'_>> {
    let mut dependencies = Vec::new();
    let mut inside = false;
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if let Some(section) = line.strip_prefix('[') {
            let section = section.trim_end_matches(']');
            let tail = section.rsplit("'.").next().unwrap_or(section);
            inside = tail == "dependencies";
            if let Some(name) = tail.strip_prefix("dependencies.") {
                dependencies.push(Dependency { line: number, name });
            }
        } else if inside && !line.is_empty() && !line.starts_with('#') {
            let end = line.find(['.', ' ', '=']).unwrap_or(line.len());
            dependencies.push(Dependency { line: number, name: &line[..end] });
        }
    }
    dependencies
}

#[cfg(test)]
mod tests {
    use super::check;

    fn findings(dir: &str, dependencies: &str) -> String {
        let text = format!(
            "[package]\nname = \"{dir}\"\n[lints]\nworkspace = true\n[dependencies]\n{dependencies}"
        );
        let mut findings = Vec::new();
        check("Cargo.toml", dir, &text, &mut findings);
        findings.iter().map(|finding| format!("{finding}\n")).collect()
    }

    #[test]
    fn dependencies_point_down() {
        assert_eq!(findings("mvcc", "backend.workspace = true\nbytes = \"1\"\n"), "");
        assert_eq!(
            findings("mvcc", "lease.workspace = true\n"),
            "Cargo.toml:6: mvcc (rank 6) must not depend on lease (rank 6)\n"
        );
        assert_eq!(
            findings("bolt", "[target.'cfg(unix)'.dependencies.rpc]\npath = \"x\"\n"),
            "Cargo.toml:6: bolt (rank 3) must not depend on rpc (rank 14)\n"
        );
        assert_eq!(findings("mvcc", "[dev-dependencies]\nrpc.workspace = true\n"), "");
    }

    #[test]
    fn the_proxy_uses_no_part_of_a_member() {
        assert_eq!(
            findings("proxy", "rpc.workspace = true\nserver.workspace = true\n"),
            "Cargo.toml:6: proxy (rank 14) must not depend on rpc (rank 14)\n\
             Cargo.toml:7: proxy (rank 14) must not depend on server (rank 15)\n"
        );
    }

    #[test]
    fn deterministic_crates_use_few_others() {
        assert_eq!(
            findings("apply", "tokio = { version = \"1\" }\nparking_lot.workspace = true\n"),
            "Cargo.toml:6: apply is deterministic and must not use tokio\n\
             Cargo.toml:7: apply is deterministic and must not use parking_lot\n"
        );
        assert_eq!(findings("backend", "parking_lot.workspace = true\n"), "");
        assert_eq!(findings("server", "tokio.workspace = true\n"), "");
    }

    #[test]
    fn a_crate_has_a_rank_a_name_and_the_lints() {
        let mut findings = Vec::new();
        check("a", "utils", "", &mut findings);
        check("b", "wal", "name = \"log\"", &mut findings);
        let text: Vec<String> = findings.iter().map(ToString::to_string).collect();
        assert_eq!(
            text,
            [
                "a:1: crate utils has no rank: give it one in xtask/src/tidy/manifest.rs",
                "b:1: the package must be named wal, like its folder",
                "b:1: without the lints of the workspace: [lints] workspace = true",
            ]
        );
    }
}

//! Builds the suite from a copy of its module, in which the WAL reader skips lease checkpoints.
//!
//! That reader panics at any request that it does not know. etcd writes checkpoints only with a
//! feature gate that the suite leaves off, but our leaders write them after a short term. They
//! change no key and no revision, so the suite's model loses nothing without them.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use harness::process;
use harness::tools::Tools;

const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs in the new module, and gets the directory with the pinned versions. Go applies no overlay
/// inside its module cache, so a copy replaces the module.
const COPY: &str = r#"set -euo pipefail
    module=go.etcd.io/etcd/tests/v3
    cp "$1"/go.{mod,sum} .
    go mod download "$module"
    source=$(go list -m -f '{{.Dir}}' "$module")
    rm -rf etcd-tests && mkdir etcd-tests
    cp -r --no-preserve=mode "$source"/{go.mod,fixtures,framework,robustness} etcd-tests
    go mod edit -replace "$module=./etcd-tests"
    reader=etcd-tests/robustness/report/wal.go
    sed -i 's/case raftReq.DowngradeInfoSet != nil/&, raftReq.LeaseCheckpoint != nil/' "$reader"
    grep -q LeaseCheckpoint "$reader" || { echo "the edit does not fit $reader" >&2; false; }"#;

pub(crate) struct Suite {
    /// The compiled tests.
    pub(crate) tests: PathBuf,
    /// The directory with their certificates.
    pub(crate) fixtures: PathBuf,
}

pub(crate) fn build(tools: &Tools) -> Result<Suite, String> {
    let module = tools.work.join("robustness-module");
    fs::create_dir_all(&module).map_err(|e| format!("{}: {e}", module.display()))?;
    let mut copy = Command::new("bash");
    copy.current_dir(&module).args(["-c", COPY, "bash"]).arg(tools.source.join("suite"));
    process::succeed(&mut copy, COPY_TIMEOUT)?;
    let tests = tools.integration_tests(&module, "robustness")?;
    Ok(Suite { tests, fixtures: module.join("etcd-tests/fixtures") })
}

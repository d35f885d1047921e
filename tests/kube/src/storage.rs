//! Runs the tests of the API server's storage in etcd. `conformance/kube/server` makes them start
//! our server.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::go_test::{Verdict, parse_result};
use harness::{Outcome, process};

use crate::go;

/// At this timeout the tests print what each of them is waiting for, and end.
const TIMEOUT: Duration = Duration::from_secs(20 * 60);

/// Counts each test, with all its subtests, as a case.
///
/// # Errors
/// If the tests cannot be built or started.
pub(crate) fn run(quorate: &Path, work: &Path, outcome: &mut Outcome) -> Result<(), String> {
    let binary = go::build_tests("storage.test", "k8s.io/apiserver/pkg/storage/etcd3")?;
    fs::create_dir_all(work).map_err(|e| format!("{}: {e}", work.display()))?;
    let mut tests = Command::new(binary);
    tests.current_dir(work).env("TMPDIR", work).arg("-member").arg(quorate);
    tests.args(["-test.v", &format!("-test.timeout={}s", TIMEOUT.as_secs())]);
    let output = process::run(&mut tests, b"", 2 * TIMEOUT)?;
    let text = output.text();
    let log = work.join("tests.log");
    let all = [output.stdout, output.stderr].concat();
    fs::write(&log, all).map_err(|e| format!("{}: {e}", log.display()))?;

    let failure = |what: &str| format!("{what}; see {}", log.display());
    let failed_before = outcome.failed;
    // The results of subtests are indented, and so do not count.
    for (verdict, name, _) in text.lines().filter_map(parse_result) {
        let result = match verdict {
            Verdict::Pass => Ok(()),
            Verdict::Skip => Err(failure("it was skipped")),
            Verdict::Fail => Err(failure("it has failed")),
        };
        outcome.case(&format!("kube: storage: {name}"), result);
    }
    if output.code != 0 && outcome.failed == failed_before {
        let what = format!("the tests have ended with {}", output.code);
        outcome.case("kube: storage", Err(failure(&what)));
    }
    Ok(())
}

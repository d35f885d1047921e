//! Tests the checker of histories with 102 recorded histories of etcd, whose results are known.
//! They are part of the checker Porcupine, and its tests contain the results.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::process;
use sim::check::linearizability::{self, Call, NO_RESPONSE, RegisterOp, Value};

const MODULE: &str = "github.com/anishathalye/porcupine@v1.1.0";

/// The name of a history, and whether the checker classifies it correctly.
pub(super) type CaseResult = (String, Result<(), String>);

/// Downloads the histories, and checks each.
///
/// # Errors
/// If the histories are not available on this machine.
pub(super) fn check_all() -> Result<Vec<CaseResult>, String> {
    let dir = download()?;
    let tests = read(&dir.join("porcupine_test.go"))?;
    let mut all = Vec::new();
    for (number, expected) in expected_results(&tests) {
        let name = format!("etcd_{number:03}.log");
        let log = read(&dir.join("test_data/jepsen").join(&name))?;
        let actual = linearizability::is_linearizable(&parse(&log));
        let result = match actual {
            Ok(actual) if actual == expected => Ok(()),
            other => Err(format!("linearizable: {other:?}, and it is {expected}")),
        };
        all.push((name, result));
    }
    Ok(all)
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))
}

/// Downloads the Go module with the histories, and returns its directory.
fn download() -> Result<PathBuf, String> {
    let mut go = Command::new("go");
    go.args(["mod", "download", "-json", MODULE]);
    let text = process::run(&mut go, b"", Duration::from_secs(300))?.success("go mod download")?;
    let json: serde_json::Value =
        serde_json::from_str(&text).map_err(|e| format!("{e}: {text}"))?;
    json["Dir"].as_str().map(PathBuf::from).ok_or_else(|| format!("no folder in {text}"))
}

/// The number of each history, and whether it is linearizable, from lines such as
/// `checkJepsen(t, 17, false)`.
fn expected_results(tests: &str) -> Vec<(u32, bool)> {
    let calls = tests.lines().filter_map(|line| line.trim().strip_prefix("checkJepsen(t, "));
    let parse_result = |call: &str| {
        let (number, expected) = call.strip_suffix(')')?.split_once(", ")?;
        Some((number.parse().ok()?, expected.parse().ok()?))
    };
    calls.filter_map(parse_result).collect()
}

/// Parses lines `INFO  jepsen.util - PROCESS :invoke|:ok|:fail|:info :read|:write|:cas VALUE`. Line
/// numbers serve as times.
fn parse(log: &str) -> Vec<Call> {
    let mut calls: Vec<Call> = Vec::new();
    let mut pending: Vec<(&str, usize)> = Vec::new();
    let mut dropped = Vec::new();
    for (time, line) in (0..).zip(log.lines()) {
        let Some((_, line)) = line.split_once(" - ") else { continue };
        let tokens: Vec<&str> = line.split_whitespace().collect();
        let [process, kind, operation, values @ ..] = tokens.as_slice() else { continue };
        if *kind == ":invoke" {
            let Some(register_op) = invoked(operation, values) else { continue };
            pending.push((process, calls.len()));
            calls.push(Call { start: time, end: NO_RESPONSE, register_op });
            continue;
        }
        let Some(index) = pending.iter().position(|(other, _)| other == process) else { continue };
        let (_, number) = pending.swap_remove(index);
        match (*kind, calls[number].register_op) {
            (":ok", RegisterOp::Read(_)) => {
                calls[number].end = time;
                calls[number].register_op =
                    RegisterOp::Read(values.first().and_then(|value| value.parse().ok()));
            }
            (":ok", RegisterOp::Write(_)) => calls[number].end = time,
            (":ok", RegisterOp::Swap(old, new, _)) => {
                calls[number].end = time;
                calls[number].register_op = RegisterOp::Swap(old, new, Some(Ok(())));
            }
            (":fail", RegisterOp::Swap(old, _, _)) => {
                calls[number].end = time;
                calls[number].register_op = RegisterOp::ReadOtherThan(old);
            }
            // A failed read says nothing. Any other call may or may not have taken effect.
            (_, RegisterOp::Read(_)) => dropped.push(number),
            _ => {}
        }
    }
    dropped.extend(pending.iter().filter_map(|(_, number)| {
        matches!(calls[*number].register_op, RegisterOp::Read(_)).then_some(*number)
    }));
    let retained = calls.into_iter().enumerate().filter(|(number, _)| !dropped.contains(number));
    retained.map(|(_, call)| call).collect()
}

fn invoked(operation: &str, values: &[&str]) -> Option<RegisterOp> {
    let value = |text: &str| -> Value { text.trim_matches(['[', ']']).parse().ok() };
    Some(match (operation, values) {
        (":read", _) => RegisterOp::Read(None),
        (":write", [new]) => RegisterOp::Write(value(new)),
        (":cas", [old, new]) => RegisterOp::Swap(value(old), value(new), None),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_read_with_what_is_not_known() {
        let log = "INFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 1\t:invoke\t:write\t4
INFO  jepsen.util - 0\t:ok\t:read\tnil
INFO  jepsen.util - 2\t:invoke\t:cas\t[4 2]
INFO  jepsen.util - 1\t:info\t:write\t:timed-out
INFO  jepsen.util - 2\t:fail\t:cas\t[4 2]
INFO  jepsen.util - 3\t:invoke\t:read\tnil
INFO  jepsen.util - 3\t:fail\t:read\t:timed-out";
        let calls = parse(log);
        let expected = [
            Call { start: 0, end: 2, register_op: RegisterOp::Read(None) },
            Call { start: 1, end: NO_RESPONSE, register_op: RegisterOp::Write(Some(4)) },
            Call { start: 3, end: 5, register_op: RegisterOp::ReadOtherThan(Some(4)) },
        ];
        assert_eq!(calls, expected);
        assert_eq!(linearizability::is_linearizable(&calls), Ok(true));
        assert_eq!(
            expected_results("\tcheckJepsen(t, 7, true)\n\tcheckJepsen(t, 8, false)\n"),
            [(7, true), (8, false)]
        );
    }
}

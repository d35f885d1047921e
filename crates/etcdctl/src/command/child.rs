//! Describes the failure of a child process with Go's error messages.

use std::io;
use std::process::ExitStatus;

use serde::{Deserialize, Serialize};

use crate::exit::ERROR;

/// The exit code and the error message of a failed command.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Failure {
    pub(super) code: u8,
    #[serde(rename = "why")]
    pub(super) message: String,
}

/// Returns `None` if the command has succeeded.
pub(super) fn failure(program: &[u8], status: io::Result<ExitStatus>) -> Option<Failure> {
    let name = gotext::quote(program);
    let is_path = program.iter().any(|byte| std::path::is_separator(char::from(*byte)));
    match status {
        Ok(status) if status.success() => None,
        Ok(status) => Some(match status.code() {
            Some(code) => Failure {
                code: u8::try_from(code).unwrap_or(ERROR),
                message: format!("exit status {code}"),
            },
            None => Failure { code: u8::MAX, message: format!("signal: {}", signal_name(status)) },
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound && !is_path => {
            let variable = if cfg!(windows) { "%PATH%" } else { "$PATH" };
            Some(Failure {
                code: ERROR,
                message: format!("exec: {name}: executable file not found in {variable}"),
            })
        }
        Err(error) => {
            let path = String::from_utf8_lossy(program);
            let reason = gotext::os_error(&error);
            Some(Failure { code: ERROR, message: format!("fork/exec {path}: {reason}") })
        }
    }
}

/// Only on Unix can a process terminate without an exit code.
#[cfg(not(unix))]
fn signal_name(status: ExitStatus) -> String {
    status.to_string()
}

#[cfg(unix)]
fn signal_name(status: ExitStatus) -> String {
    match std::os::unix::process::ExitStatusExt::signal(&status).unwrap_or_default() {
        1 => "hangup".to_owned(),
        2 => "interrupt".to_owned(),
        6 => "aborted".to_owned(),
        9 => "killed".to_owned(),
        11 => "segmentation fault".to_owned(),
        13 => "broken pipe".to_owned(),
        15 => "terminated".to_owned(),
        number => format!("signal {number}"),
    }
}

//! `dump-logs --stream-decoder`: passes entries through a user-supplied program that decodes their
//! values.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{ChildStdout, Stdio};
use std::thread;

use data_encoding::HEXLOWER;
use raft::Entry;

use super::entry;
use crate::command::Out;
use crate::failure::{Failure, Result};

/// The longest response for one entry.
const LINE_BYTES_MAX: u64 = 256 << 20;

/// Writes each entry with the program's response. `command` is split at spaces, and no shell reads
/// it. `requests` and `entries` yield the same entries, since the program may read all of them
/// before it responds.
pub(super) fn write_entries(
    command: &str,
    mut requests: impl Iterator<Item = Entry> + Send,
    entries: impl Iterator<Item = Result<Entry>>,
    out: Out<'_>,
) -> Result {
    let mut args = command.split(' ');
    let mut decoder = platform::user_command(args.next().unwrap_or_default());
    let mut child = decoder.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let (mut stdin, stdout) = child.stdin.take().zip(child.stdout.take()).expect("both are piped");
    thread::scope(|scope| {
        // A separate thread writes, because the program may respond before it has read a whole
        // line, or only at the end of its input. If writing fails, a response is missing, and the
        // reader reports that.
        scope.spawn(move || {
            requests.try_for_each(|entry| writeln!(stdin, "{}", HEXLOWER.encode(&entry.data)))
        });
        let result = write_responses(stdout, entries, out);
        if result.is_err() {
            child.kill()?;
        }
        let status = child.wait()?;
        result?;
        if status.success() { Ok(()) } else { Err(Failure::new(status.to_string())) }
    })
}

fn write_responses(
    responses: ChildStdout,
    entries: impl Iterator<Item = Result<Entry>>,
    out: Out<'_>,
) -> Result {
    let mut responses = BufReader::new(responses);
    for entry in entries {
        let entry = entry?;
        let mut line = Vec::new();
        responses.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
        if !line.ends_with(b"\n") {
            return Err(Failure::new(format!("no answer for entry {}", entry.index))
                .with_advice("The program must write one line for each line that it reads."));
        }
        write!(out, "{}\t", entry::format(&entry))?;
        out.write_all(&columns(&line))?;
    }
    Ok(())
}

/// Turns `status|data` into two columns.
fn columns(response: &[u8]) -> Vec<u8> {
    const NO_STATUS: &[u8] = b"decoder output format is not right, print output anyway\t";
    const AMBIGUOUS: &[u8] = b"(*WARNING: data might contain deliminator used by etcd-dump-logs)\t";
    let mut parts: Vec<&[u8]> = response.split(|byte| *byte == b'|').collect();
    match parts.len() {
        1 => parts.insert(0, NO_STATUS),
        2 => parts.insert(1, b"\t"),
        _ => parts.insert(1, AMBIGUOUS),
    }
    parts.concat()
}

//! The commands of etcdctl 3.5 that work on files: `snapshot restore`, `snapshot status` and
//! `defrag --data-dir`. They execute `etcdutl`, so that etcdctl need not link the storage crates.
//!
//! DIFF(etcd): etcdctl 3.6 has dropped them.

use std::process::Command;

use cobra::{Flag, Kind};
use stdio::words::os_str;

use crate::exit::{ERROR, Exit};
use crate::session::Session;
use crate::{server_binary, table};

pub(crate) fn restore(session: &mut Session) -> Result<(), Exit> {
    etcdutl(&["snapshot", "restore"], &without_client_flags(session.args()))
}

pub(crate) fn status(session: &mut Session) -> Result<(), Exit> {
    etcdutl(&["snapshot", "status"], &without_client_flags(session.args()))
}

pub(super) fn defrag(data_dir: &[u8]) -> Result<(), Exit> {
    etcdutl(&["defrag", "--data-dir"], &[data_dir])
}

/// Drops the global flags that `etcdutl` lacks. Scripts pass `--endpoints` and certificates to
/// every command, and these commands never needed them.
fn without_client_flags(words: &[Vec<u8>]) -> Vec<&[u8]> {
    let mut kept = Vec::new();
    let mut words = words.iter().map(Vec::as_slice);
    while let Some(word) = words.next() {
        match client_flag(word) {
            Some((flag, has_value)) => {
                if flag.kind != Kind::Bool && !has_value {
                    words.next();
                }
            }
            None => kept.push(word),
        }
        if word == b"--" {
            kept.extend(words.by_ref());
        }
    }
    kept
}

/// The flag that a word names, and whether the word includes its value.
fn client_flag(word: &[u8]) -> Option<(&'static Flag, bool)> {
    let mut flags = table::GLOBAL.iter().filter(|flag| flag.name != "write-out");
    match word {
        [b'-', b'-', rest @ ..] => {
            let name = rest.split(|byte| *byte == b'=').next()?;
            Some((flags.find(|flag| flag.name.as_bytes() == name)?, name.len() < rest.len()))
        }
        [b'-', letter, value @ ..] => {
            let flag = flags.find(|flag| flag.shorthand == Some(char::from(*letter)))?;
            Some((flag, !value.is_empty()))
        }
        _ => None,
    }
}

/// Runs quorate's `etcdutl`. Upstream's would restore without raising the revision.
fn etcdutl(command: &[&str], arguments: &[&[u8]]) -> Result<(), Exit> {
    let binary = server_binary::find_program("etcdutl").ok_or_else(|| {
        let text = "this command needs quorate's etcdutl; install it beside etcdctl or on PATH";
        Exit::new(ERROR, text)
    })?;
    let mut tool = Command::new(&binary);
    tool.args(command).args(arguments.iter().map(|word| os_str(word)));
    // The tool takes the place of this process, so that signals reach it.
    #[cfg(unix)]
    let status = Err(std::os::unix::process::CommandExt::exec(&mut tool));
    #[cfg(not(unix))]
    let status = tool.status();
    match super::child::failure(binary.as_os_str().as_encoded_bytes(), status) {
        Some(failure) => Err(Exit::new(failure.code, failure.message)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::without_client_flags;

    #[test]
    fn only_the_flags_for_connections_are_dropped() {
        for (line, expected) in [
            ("--endpoints a --cacert=b x.db --name n --key k", "x.db --name n"),
            ("--debug x.db --insecure-transport=false -w json", "x.db -w json"),
            ("-d a -db --write-out=table x.db", "--write-out=table x.db"),
            ("--user a -- --user", "-- --user"),
            ("--keys a", "--keys a"),
        ] {
            let words: Vec<Vec<u8>> = line.split(' ').map(Vec::from).collect();
            assert_eq!(without_client_flags(&words).join(&b' '), expected.as_bytes(), "{line}");
        }
    }
}

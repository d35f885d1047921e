//! The command `txn`, which reads conditions and operations line by line.

use std::io::{self, BufRead};

use client::{Compare, Comparison, Get, Op};
use cobra::{Command, Outcome, Program};

use super::kv;
use crate::command_output::CommandOutput;
use crate::exit::{Exit, INVALID_INPUT};
use crate::tokenizer::{self, Condition};
use crate::{output, session::Session};

/// The operations that a line can contain.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Put,
    Get,
    Delete,
}

/// Each line with an operation is parsed like a command line.
const LINE: Program<Kind> = Program {
    root: Command::parent(
        "",
        "",
        &[
            Command::new(
                "put [options] <key> <value> (<value> can also be given from stdin)",
                "Puts the given key into the store",
                Kind::Put,
            )
            .flags(kv::PUT),
            Command::new(
                "get [options] <key> [range_end]",
                "Gets the key or a range of keys",
                Kind::Get,
            )
            .flags(kv::GET),
            Command::new(
                "del [options] <key> [range_end]",
                "Removes the specified key or range of keys [key, range_end)",
                Kind::Delete,
            )
            .flags(kv::DELETE),
        ],
    ),
    groups: &[],
    help_group: "",
    help_long: "",
    footer: "",
    hides_help: false,
    hides_descriptions: false,
};

pub(crate) fn run(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "txn command does not accept argument")?;
    let client = session.client()?;
    let interactive = session.input.bool("interactive");
    let prompt = |text: &str| {
        if interactive {
            output::line(text);
        }
    };
    let mut input = io::stdin().lock();
    let mut txn = client.txn();
    prompt("compares:");
    while let Some(line) = read_line(&mut input)? {
        txn = txn.when(compare(&line)?);
    }
    prompt("success requests (get, put, del):");
    while let Some(line) = read_line(&mut input)? {
        txn = txn.then(operation(&line)?);
    }
    prompt("failure requests (get, put, del):");
    while let Some(line) = read_line(&mut input)? {
        txn = txn.otherwise(operation(&line)?);
    }
    let response = session.rpc("KV/Txn", txn)?;
    session.print(&CommandOutput::Txn(&response))
}

/// Reads a line and trims it; `None` for an empty line, which ends a section.
fn read_line(input: &mut impl BufRead) -> Result<Option<Vec<u8>>, Exit> {
    let mut line = Vec::new();
    let read = input.read_until(b'\n', &mut line);
    read.map_err(|error| Exit::new(INVALID_INPUT, error))?;
    if line.pop() != Some(b'\n') {
        return Err(Exit::new(INVALID_INPUT, "EOF"));
    }
    let line = line.trim_ascii();
    Ok(if line.is_empty() { None } else { Some(line.to_vec()) })
}

fn compare(line: &[u8]) -> Result<Compare, Exit> {
    let invalid = |reason: String| Exit::new(INVALID_INPUT, reason);
    let line_text = String::from_utf8_lossy(line);
    let Condition { target, key, operator, value } = tokenizer::condition(line).map_err(invalid)?;
    let number = |base| {
        gotext::parse_int(&String::from_utf8_lossy(&value), base)
            .map_err(|_| invalid(format!("invalid txn compare request: {line_text}")))
    };
    let comparison = || match operator.as_slice() {
        b"=" => Ok(Comparison::Equal),
        b"!=" => Ok(Comparison::NotEqual),
        b">" => Ok(Comparison::Greater),
        b"<" => Ok(Comparison::Less),
        // DIFF(etcd): upstream etcdctl panics here.
        operator => {
            let operator = String::from_utf8_lossy(operator);
            Err(invalid(format!("malformed comparison: {line_text} (unknown operator {operator})")))
        }
    };
    match target.as_slice() {
        b"ver" | b"version" => {
            let version = number(10)?;
            Ok(Compare::version(key, comparison()?, version))
        }
        b"c" | b"create" => {
            let revision = number(10)?;
            Ok(Compare::create_revision(key, comparison()?, revision))
        }
        b"m" | b"mod" => {
            let revision = number(10)?;
            Ok(Compare::mod_revision(key, comparison()?, revision))
        }
        b"val" | b"value" => Ok(Compare::value(key, comparison()?, value.clone())),
        // DIFF(etcd): upstream etcdctl panics at any comparison of a lease.
        b"lease" => {
            let id = number(16)?;
            Ok(Compare::lease(key, comparison()?, id))
        }
        target => {
            let target = String::from_utf8_lossy(target);
            Err(invalid(format!("malformed comparison: {line_text} (unknown target {target})")))
        }
    }
}

fn operation(line: &[u8]) -> Result<Op, Exit> {
    let line_text = String::from_utf8_lossy(line);
    let invalid = |kind: &str| Exit::new(INVALID_INPUT, format!("invalid txn {kind}: {line_text}"));
    let tokens = tokenizer::split(line)?;
    if tokens.len() < 2 {
        return Err(invalid("compare request"));
    }
    match LINE.interpret(&tokens) {
        // The value is not read from standard input, since that contains the lines.
        Outcome::Run(Kind::Put, input) => Ok(kv::put_request(&input, Vec::new)?.into()),
        Outcome::Run(Kind::Get, input) => Ok(kv::range(&input, Get::new)?.into()),
        Outcome::Run(Kind::Delete, input) => Ok(kv::delete_request(&input)?.into()),
        Outcome::Print(text) => {
            // Only the usage is printed, without the error message before it.
            let usage = text.stderr.find("\nUsage:").map(|at| &text.stderr[at + 1..]);
            output::stderr(usage.unwrap_or_default());
            Err(invalid("request"))
        }
    }
}

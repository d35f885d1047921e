//! The command `txn`, which reads conditions and operations line by line.

use api::etcdserverpb::RequestOp;
use client::{Compare, Comparison, Get, Op};
use cobra::{Command, Outcome, Program};
use prost::Message as _;

use super::kv;
use crate::command_output::CommandOutput;
use crate::exit::{Exit, INVALID_INPUT};
use crate::stdin::{self, Lines};
use crate::tokenizer::{self, Condition, Word};
use crate::{output, session::Session};

/// The operations that a line can contain.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Put,
    Get,
    Delete,
}

/// Each line with an operation is parsed like a command line.
const LINE: Program<Kind> = Program::new(Command::parent(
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
));

pub(crate) fn run(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "txn command does not accept argument")?;
    let client = session.client()?;
    let interactive = session.input.bool("interactive");
    let prompt = |text: &str| {
        if interactive {
            output::line(text);
        }
    };
    let send_bytes_max = session.send_bytes_max();
    let mut script = Script { lines: Lines::new(send_bytes_max), send_bytes_max, request_bytes: 0 };
    let mut txn = client.txn();
    prompt("compares:");
    while let Some(line) = script.read_line()? {
        txn = txn.when(script.compare(&line)?);
    }
    prompt("success requests (get, put, del):");
    while let Some(line) = script.read_line()? {
        txn = txn.then(script.operation(&line)?);
    }
    prompt("failure requests (get, put, del):");
    while let Some(line) = script.read_line()? {
        txn = txn.otherwise(script.operation(&line)?);
    }
    script.finish()?;
    let response = session.rpc("KV/Txn", txn)?;
    session.print(&CommandOutput::Txn(&response))
}

/// The text of a transaction.
///
/// DIFF(etcd): upstream etcdctl silently ignores surplus words and lines.
struct Script {
    lines: Lines,
    send_bytes_max: usize,
    /// A lower bound for the size of the request so far.
    request_bytes: usize,
}

impl Script {
    /// Reads a line and trims it; `None` for an empty line, which ends a section.
    fn read_line(&mut self) -> Result<Option<Vec<u8>>, Exit> {
        let line = self.lines.read()?.ok_or_else(|| Exit::new(INVALID_INPUT, "EOF"))?;
        match tokenizer::trim(&line) {
            [] => Ok(None),
            _ if self.request_bytes > self.send_bytes_max => {
                Err(stdin::too_large(self.send_bytes_max))
            }
            line => Ok(Some(line.to_vec())),
        }
    }

    /// Rejects text that has arrived after the last section. The writer may keep the input open
    /// until it has the result, so this does not wait for more.
    fn finish(self) -> Result<(), Exit> {
        let first_number = self.lines.number + 1;
        let rest = self.lines.unread();
        let mut lines = rest.split(|&byte| byte == b'\n');
        if let Some(index) = lines.position(|line| !is_comment(tokenizer::trim(line))) {
            return Err(invalid_line(
                first_number + index,
                "the third empty line has ended the transaction, but text follows; remove the surplus empty line, or run txn once for each transaction",
            ));
        }
        Ok(())
    }

    fn compare(&mut self, line: &[u8]) -> Result<Compare, Exit> {
        /// The tags and lengths of a comparison and of its value.
        const OVERHEAD_BYTES: usize = 4;
        let condition =
            tokenizer::condition(line).map_err(|text| Exit::new(INVALID_INPUT, text))?;
        self.request_bytes += OVERHEAD_BYTES + condition.key.len();
        if condition.target.starts_with(b"val") {
            self.request_bytes += condition.value.len();
        }
        if !is_comment(&condition.rest) {
            let problem = "text follows the comparison; write one comparison on a line";
            return Err(invalid_line(self.lines.number, problem));
        }
        compare(line, condition)
    }

    fn operation(&mut self, line: &[u8]) -> Result<Op, Exit> {
        let words = tokenizer::split(line)?;
        let (operation, arguments) = operation(line, &words)?;
        let number = self.lines.number;
        if has_surplus_words(&words, &arguments)
            || matches!(operation, Op::Put(_)) && is_value_cut(&words, &arguments)
        {
            return Err(invalid_line(
                number,
                "only a part of the line would be used; enclose each argument in straight quotes, and separate them with a plain space",
            ));
        }
        if let Some(problem) = tokenizer::lookalike(&words, &arguments) {
            output::stderr(&format!("Warning: line {number}: {problem}\n"));
        }
        self.request_bytes += RequestOp::from(operation.clone()).encoded_len();
        Ok(operation)
    }
}

fn invalid_line(number: usize, problem: &str) -> Exit {
    Exit::new(INVALID_INPUT, format!("line {number}: {problem}"))
}

/// Whether ignored text is empty, or is evidently not meant to have an effect.
fn is_comment(text: &[u8]) -> bool {
    matches!(text, [] | [b';' | b','] | [b'#', ..] | [b'/', b'/', ..])
}

fn is_quoted(words: &[Word], argument: &[u8]) -> bool {
    words.iter().any(|word| word.is_quoted && word.text == argument)
}

/// Whether words follow the second argument. Only a closing quote shows that a comment is not a
/// part of that argument.
fn has_surplus_words(words: &[Word], arguments: &[Vec<u8>]) -> bool {
    let [_, last, surplus @ ..] = arguments else { return false };
    surplus.first().is_some_and(|first| {
        !is_quoted(words, last) || is_quoted(words, first) || !is_comment(&surplus.join(&b' '))
    })
}

/// Whether the opening quote of a put's value is a part of the key, as after a no-break space.
fn is_value_cut(words: &[Word], arguments: &[Vec<u8>]) -> bool {
    let [key, _, ..] = arguments else { return false };
    let key_text = String::from_utf8_lossy(key);
    let has_opening_quote =
        key_text.split(char::is_whitespace).skip(1).any(|part| part.starts_with(['"', '\'']));
    has_opening_quote && !is_quoted(words, key)
}

fn compare(line: &[u8], condition: Condition) -> Result<Compare, Exit> {
    let invalid = |reason: String| Exit::new(INVALID_INPUT, reason);
    let line_text = String::from_utf8_lossy(line);
    let Condition { target, key, operator, value, .. } = condition;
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

/// Returns the operation, and the words that are its arguments.
fn operation(line: &[u8], words: &[Word]) -> Result<(Op, Vec<Vec<u8>>), Exit> {
    let line_text = String::from_utf8_lossy(line);
    let invalid = |kind: &str| Exit::new(INVALID_INPUT, format!("invalid txn {kind}: {line_text}"));
    if words.len() < 2 {
        return Err(invalid("compare request"));
    }
    match LINE.interpret(&tokenizer::texts(words)) {
        // The value is not read from standard input, since that contains the lines.
        Outcome::Run(Kind::Put, input) => {
            Ok((kv::put_request(&input, || Ok(Vec::new()))?.into(), input.args))
        }
        Outcome::Run(Kind::Get, input) => Ok((kv::range(&input, Get::new)?.into(), input.args)),
        Outcome::Run(Kind::Delete, input) => Ok((kv::delete_request(&input)?.into(), input.args)),
        Outcome::Print(text) => {
            // Only the usage is printed, without the error message before it.
            let usage = text.stderr.find("\nUsage:").map(|at| &text.stderr[at + 1..]);
            output::stderr(usage.unwrap_or_default());
            Err(invalid("request"))
        }
    }
}

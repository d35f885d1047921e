//! The command `watch`: prints the events of keys, or runs a command for each. With `-i`, it reads
//! watches line by line.

use std::env;

use api::etcdserverpb::{ResponseHeader, WatchResponse};
use client::{Client, Error, EtcdError, Watch, Watcher};
use cobra::{Flag, Input, Kind};
use stdio::words::os_str;
use tokio::sync::mpsc;

use super::child::{self, Failure};
use crate::command_output::CommandOutput;
use crate::exit::{ERROR, Exit, INTERRUPTED, INVALID_INPUT, check_output};
use crate::printer::Printer;
use crate::session::Session;
use crate::stdin::Lines;
use crate::table::PROGRAM;
use crate::{log, output, tokenizer};

pub(crate) const FLAGS: &[Flag] = &[
    Flag::switch("interactive", "Interactive mode").short('i'),
    Flag::switch("prefix", "Watch on a prefix if prefix is set"),
    Flag::new("rev", Kind::Int, "0", "Revision to start watching"),
    Flag::switch("prev-kv", "get the previous key-value pair before the event happens"),
    Flag::switch("progress-notify", "get periodic watch progress notification from server"),
];

const KEY_VARIABLE: &str = "ETCDCTL_WATCH_KEY";
const RANGE_END_VARIABLE: &str = "ETCDCTL_WATCH_RANGE_END";

const BAD_ARGUMENT_COUNT: &str = "bad number of arguments";
const CONFLICTING_KEY_ERROR: &str = "bad number of arguments (found conflicting environment key)";
const NO_COMMAND_ERROR: &str = "bad number of arguments (found separator --, but no commands)";

/// The key and the end of the range from the environment; empty if unset.
#[derive(Clone, Debug, Default)]
struct Environment {
    key: Vec<u8>,
    range_end: Vec<u8>,
}

/// The key and range end to watch, and the command to run for each event.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Arguments {
    watch: Vec<Vec<u8>>,
    exec: Vec<Vec<u8>>,
}

pub(crate) fn run(session: &mut Session) -> Result<(), Exit> {
    let variable = |name| env::var_os(name).unwrap_or_default().as_encoded_bytes().to_vec();
    let environment =
        Environment { key: variable(KEY_VARIABLE), range_end: variable(RANGE_END_VARIABLE) };
    if environment.key.is_empty() && !environment.range_end.is_empty() {
        let quoted = gotext::quote(&environment.range_end);
        return Err(Exit::arguments(format!(
            "{KEY_VARIABLE} is empty but got {RANGE_END_VARIABLE}={quoted}"
        )));
    }
    if session.input.bool("interactive") {
        return interactive(session, &environment);
    }
    let arguments = arguments(&session.input, &environment).map_err(Exit::arguments)?;
    session.configure(&[KEY_VARIABLE, RANGE_END_VARIABLE])?;
    let client = session.connect(session.endpoints())?;
    let watch = request(&client, &session.input, &arguments.watch).map_err(Exit::arguments)?;
    session.wait(print_events(watch, session.printer, &arguments.exec))?;
    Err(Exit::new(INTERRUPTED, "watch is canceled by the server"))
}

/// Makes a watch request from flags and arguments.
fn request(client: &Client, input: &Input, arguments: &[Vec<u8>]) -> Result<Watch, &'static str> {
    let key = arguments.first().ok_or(BAD_ARGUMENT_COUNT)?;
    let client = client.with_require_leader();
    let mut watch = client.watch(key.clone()).start_revision(input.int("rev"));
    // DIFF(etcd): upstream etcdctl then watches only the first key.
    if arguments.len() > 2 {
        return Err("watch takes one key and an optional range_end; put `--` before a command");
    }
    if let [_, end] = arguments {
        if input.bool("prefix") {
            return Err("`range_end` and `--prefix` are mutually exclusive");
        }
        watch = watch.range(end.clone());
    }
    if input.bool("prefix") {
        watch = watch.prefix();
    }
    if input.bool("prev-kv") {
        watch = watch.prev_kv();
    }
    if input.bool("progress-notify") {
        watch = watch.progress_notify();
    }
    Ok(watch)
}

/// Prints events until the watch ends.
async fn print_events(watch: Watch, printer: Printer, exec: &[Vec<u8>]) -> Result<(), Exit> {
    let mut watcher: Watcher = match watch.await {
        Ok(watcher) => watcher,
        Err(error) => return report_cancellation(&error, printer),
    };
    while let Some(response) = watcher.next().await {
        let response = match response {
            Ok(response) => response,
            Err(error) => return report_cancellation(&error, printer),
        };
        if response.is_progress_notify() {
            output::confirmation(format!("progress notify: {}\n", response.header.revision));
        }
        let watch_output = WatchResponse {
            header: Some(response.header),
            events: response.events,
            created: response.created,
            ..WatchResponse::default()
        };
        let text = printer.print(&CommandOutput::Watch(&watch_output))?;
        if exec.is_empty() {
            output::stdout(&text);
            check_output()?;
        } else {
            output::confirmation(text);
            for event in &watch_output.events {
                execute(exec, response.header.revision, event)?;
            }
        }
    }
    Ok(())
}

const AUTH_ERRORS: [EtcdError; 4] = [
    EtcdError::PermissionDenied,
    EtcdError::InvalidAuthToken,
    EtcdError::AuthOldRevision,
    EtcdError::UserEmpty,
];

/// Prints why the watch has ended.
fn report_cancellation(error: &Error, printer: Printer) -> Result<(), Exit> {
    let mut watch_output = WatchResponse {
        header: Some(ResponseHeader::default()),
        canceled: true,
        ..WatchResponse::default()
    };
    if let Error::Compacted { revision } = error {
        watch_output.compact_revision = *revision;
    }
    // If the user may not watch, the reason is printed as a gRPC status.
    let is_status = matches!(error, Error::Etcd(error) if AUTH_ERRORS.contains(error));
    let reason = if is_status { log::status(error) } else { error.to_string() };
    output::stderr(&format!("watch was canceled ({reason})\n"));
    output::stdout(&printer.print(&CommandOutput::Watch(&watch_output))?);
    Ok(())
}

/// Runs the user's command for an event.
fn execute(exec: &[Vec<u8>], revision: i64, event: &client::Event) -> Result<(), Exit> {
    let Some((program, arguments)) = exec.split_first() else { return Ok(()) };
    let kv = event.kv.clone().unwrap_or_default();
    let kind = event.r#type().as_str_name();
    let status = platform::user_command(os_str(program))
        .args(arguments.iter().map(|argument| os_str(argument)))
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", gotext::quote(kind.as_bytes()))
        .env("ETCD_WATCH_KEY", gotext::quote(&kv.key))
        .env("ETCD_WATCH_VALUE", gotext::quote(&kv.value))
        .stdin(std::process::Stdio::null())
        .status();
    match child::failure(program, status) {
        None => Ok(()),
        Some(Failure { message, .. }) => {
            let quoted: Vec<String> = exec.iter().map(|word| gotext::quote(word)).collect();
            output::stderr(&format!("command [{}] error ({message})\n", quoted.join(" ")));
            Err(Exit::silent(ERROR))
        }
    }
}

/// Separates the watch's arguments from the command.
///
/// DIFF(etcd): upstream etcdctl ends them at the last word that equals the command's first word.
fn arguments(input: &Input, environment: &Environment) -> Result<Arguments, &'static str> {
    let (keys, exec) = input.args.split_at(input.separator_at.unwrap_or(input.args.len()));
    if input.separator_at.is_some() && exec.is_empty() {
        return Err(NO_COMMAND_ERROR);
    }
    let Environment { key, range_end } = environment;
    let watch = match (keys.is_empty(), key.is_empty()) {
        (true, true) if exec.is_empty() => return Err(BAD_ARGUMENT_COUNT),
        (_, true) => keys.to_vec(),
        (false, false) => return Err(CONFLICTING_KEY_ERROR),
        (true, false) if range_end.is_empty() => vec![key.clone()],
        (true, false) => vec![key.clone(), range_end.clone()],
    };
    Ok(Arguments { watch, exec: exec.to_vec() })
}

/// Parses a `watch` line of the interactive mode.
fn parse_watch_line(
    tokens: &[Vec<u8>],
    environment: &Environment,
) -> Result<(Arguments, Input), Exit> {
    let watch = PROGRAM.root.subcommands.iter().find(|command| command.name() == "watch");
    let command = watch.expect("the table has this command");
    let input = PROGRAM.parse(command, &tokens[1..]).map_err(Exit::arguments)?;
    Ok((arguments(&input, environment).map_err(Exit::arguments)?, input))
}

fn interactive(session: &mut Session, environment: &Environment) -> Result<(), Exit> {
    session.configure(&[KEY_VARIABLE, RANGE_END_VARIABLE])?;
    let client = session.connect(session.endpoints())?;
    let printer = session.printer;
    session.wait(async {
        let (exit_tx, mut exit_rx) = mpsc::unbounded_channel();
        let mut lines = read_lines(Lines::new(session.send_bytes_max()));
        loop {
            // The end of standard input and a failed command make the process exit; the end of a
            // watch does not.
            let line = tokio::select! {
                line = lines.recv() => line,
                Some(exit) = exit_rx.recv() => return Err(exit),
            };
            let line = line.ok_or_else(|| {
                Exit::new(INVALID_INPUT, "error reading watch request line: EOF")
            })??;
            let words = tokenizer::split(&line)?;
            let tokens = tokenizer::texts(&words);
            let line_text = String::from_utf8_lossy(&line);
            match tokens.first().map(Vec::as_slice) {
                None => output::stderr(&format!(
                    "Invalid command: {line_text} (watch and progress supported)\n"
                )),
                Some(b"watch") if tokens.len() < 2 && environment.key.is_empty() => {
                    output::stderr(&format!(
                        "Invalid command {line_text} (command type or key is not provided)\n"
                    ));
                }
                Some(b"watch") => {
                    let (arguments, input) = parse_watch_line(&tokens, environment)?;
                    if let Some(problem) = tokenizer::lookalike(&words, &arguments.watch) {
                        output::stderr(&format!("Warning: {problem}\n"));
                    }
                    match request(&client, &input, &arguments.watch) {
                        Err(reason) => {
                            output::stderr(&format!("Invalid command {line_text} ({reason})\n"));
                        }
                        Ok(watch) => {
                            let exit_tx = exit_tx.clone();
                            tokio::spawn(async move {
                                if let Err(exit) =
                                    print_events(watch, printer, &arguments.exec).await
                                {
                                    // If the receiver is gone, the process is exiting.
                                    let _ = exit_tx.send(exit);
                                }
                            });
                        }
                    }
                }
                Some(b"progress") => client.with_require_leader().request_progress(),
                Some(_) => {
                    output::stderr(&format!("Invalid command {line_text} (only support watch)\n"));
                }
            }
        }
    })
}

/// Reads lines from standard input in a thread, which runs until the process exits.
fn read_lines(mut lines: Lines) -> mpsc::Receiver<Result<Vec<u8>, Exit>> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        while let Some(line) = lines.read().transpose() {
            let is_error = line.is_err();
            if sender.blocking_send(line).is_err() || is_error {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use cobra::Outcome;

    use super::{Arguments, Environment, PROGRAM, arguments};

    fn list(text: &str) -> Vec<Vec<u8>> {
        text.split_whitespace().map(|word| word.as_bytes().to_vec()).collect()
    }

    #[test]
    fn keys_precede_the_exec_command() {
        let key = |key: &str, range_end: &str| Environment {
            key: key.into(),
            range_end: range_end.into(),
        };
        let none = key("", "");
        for (line, environment, expected) in [
            ("watch foo", &none, Ok(("foo", ""))),
            ("watch foo bar", &none, Ok(("foo bar", ""))),
            ("watch foo --rev 1 -- echo hi", &none, Ok(("foo", "echo hi"))),
            ("watch foo --", &none, Err(super::NO_COMMAND_ERROR)),
            ("watch", &none, Err(super::BAD_ARGUMENT_COUNT)),
            ("watch", &key("k", ""), Ok(("k", ""))),
            ("watch", &key("k", "l"), Ok(("k l", ""))),
            ("watch foo", &key("k", ""), Err(super::CONFLICTING_KEY_ERROR)),
            ("watch -- echo hi", &key("k", ""), Ok(("k", "echo hi"))),
            ("watch foo -- echo hi", &key("k", ""), Err(super::CONFLICTING_KEY_ERROR)),
            // No word has a meaning because it equals another one.
            ("watch echo -- echo echo", &none, Ok(("echo", "echo echo"))),
            ("watch a z -- sh -c x sh", &none, Ok(("a z", "sh -c x sh"))),
            ("watch -- sh -c x sh", &key("a", "z"), Ok(("a z", "sh -c x sh"))),
            ("wat a -- echo watch -- b", &none, Ok(("a", "echo watch -- b"))),
            ("watch --password -- a z", &none, Ok(("a z", ""))),
        ] {
            let Outcome::Run(_, input) = PROGRAM.interpret(&list(line)) else { panic!("{line}") };
            let expected =
                expected.map(|(watch, run)| Arguments { watch: list(watch), exec: list(run) });
            assert_eq!(arguments(&input, environment), expected, "{line}");
        }
    }
}

//! An HTTP server with one prepared response, and a way to run etcdctl.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::mpsc;

use testkit::listen;
use testkit::process::output_of;

/// Clears the screen, begins a line, and reverses the text after it.
pub(crate) const HOSTILE: &str = "\x1b[2J\r\n\x7f\u{9b}2J\u{202e}\u{2066}";

/// A server that runs until the tests end.
pub(crate) struct Mock {
    pub(crate) endpoint: String,
    requests: mpsc::Receiver<String>,
}

impl Mock {
    pub(crate) fn new(status: u16, body: impl ToString) -> Self {
        let body = body.to_string();
        Self::raw(format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n{body}", body.len()))
    }

    /// A server that closes each connection without a response, like a member that dies.
    pub(crate) fn failing() -> Self {
        Self::raw(String::new())
    }

    fn raw(response: String) -> Self {
        let (sender, requests) = mpsc::channel();
        let endpoint = listen(move |mut stream| {
            let Some(request) = read_request(&stream)? else { return Ok(()) };
            let _ = sender.send(request);
            stream.write_all(response.as_bytes())
        });
        Self { endpoint, requests }
    }

    /// The method, path and body of each request since the last call.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.try_iter().collect()
    }
}

/// Returns `None` for the connections that the client opens for gRPC.
fn read_request(stream: &TcpStream) -> io::Result<Option<String>> {
    let mut reader = BufReader::new(stream);
    let mut first = String::new();
    let mut length = 0;
    reader.read_line(&mut first)?;
    let Some(request) = first.strip_suffix(" HTTP/1.1\r\n") else { return Ok(None) };
    for line in reader.by_ref().lines() {
        let line = line?;
        match line.split_once(": ") {
            Some(("content-length", number)) => length = number.parse().expect("a number"),
            Some(_) => {}
            None => break,
        }
    }
    let body = io::read_to_string(reader.take(length))?;
    Ok(Some(format!("{request} {body}").trim_end().to_owned()))
}

/// An endpoint at which no server listens.
pub(crate) fn down() -> String {
    format!("unix://{}/no-member", env!("CARGO_TARGET_TMPDIR"))
}

/// The result of a command.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Run {
    /// Checks that the output contains [`HOSTILE`] only in escaped form.
    pub(crate) fn assert_harmless(&self) {
        let output = format!("{}{}", self.stdout, self.stderr);
        let is_expected = |c: char| matches!(c, '\n' | ' '..='~' | 'µ' | '…' | '─'..='┼');
        assert!(output.chars().all(is_expected) && output.contains("\\u202e"), "{output:?}");
    }
}

/// Runs etcdctl. Without `--endpoints`, its endpoint is [`down`] and not etcd's default port.
pub(crate) fn etcdctl(args: &[&str]) -> Run {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    let state = format!("{}/state-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    command.env_clear().env("XDG_STATE_HOME", state).args(args);
    if !args.iter().any(|arg| arg.starts_with("--endpoints")) {
        command.env("ETCDCTL_ENDPOINTS", down());
    }
    let output = output_of(&mut command);
    assert!(output.code <= 128, "a signal has ended it: {output:?}");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    Run { code: output.code, stdout: text(output.stdout), stderr: text(output.stderr) }
}

/// Runs a command line whose words are separated by single spaces.
pub(crate) fn at(endpoints: &[&String], line: &str) -> Run {
    let endpoints: Vec<&str> = endpoints.iter().map(|endpoint| endpoint.as_str()).collect();
    let endpoints = format!("--endpoints={}", endpoints.join(","));
    let mut args = vec![endpoints.as_str(), "--command-timeout=60s"];
    args.extend(line.split(' '));
    etcdctl(&args)
}

//! Runs commands with a timeout.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use super::{
    KillOnDrop, Signal, exit_code, join_reader, read_in_background, signal, spawn, wait_within,
};

/// The result of a finished command.
#[derive(Debug, Clone, Default)]
pub struct Output {
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    /// The exit code, 128 + n after signal n, or -1 if the command was killed at its timeout.
    pub code: i32,
}

impl Output {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// The standard output of a command, which must have succeeded.
    pub fn success(self, what: &str) -> Result<String, String> {
        if self.code == 0 {
            return Ok(self.text());
        }
        let stderr = String::from_utf8_lossy(&self.stderr);
        let end = match self.code {
            -1 => "killed at its timeout".to_owned(),
            code => format!("exit {code}"),
        };
        Err(format!("{what}: {end}: {}", last_lines(&stderr, 5)))
    }
}

/// Runs `command` until it ends or `timeout` has passed. Writes `stdin` to it, and closes that.
pub fn run(command: &mut Command, stdin: &[u8], timeout: Duration) -> Result<Output, String> {
    run_lines(command, stdin, timeout, None)
}

/// Runs a command to its end, and fails the test if it hangs.
#[track_caller]
pub fn output_of(command: &mut Command) -> Output {
    let timeout = crate::PATIENCE;
    let output = crate::must(run(command, b"", timeout));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.code != -1, "waited {timeout:?} in vain for the end of {command:?}:\n{stderr}");
    output
}

/// Runs a command that must succeed, and returns its output. The error names the command.
pub fn succeed(command: &mut Command, timeout: Duration) -> Result<String, String> {
    let name = format!("{command:?}");
    run(command, b"", timeout)?.success(&name)
}

/// Like [`run`], but ends the command once it has written `lines` lines to standard output.
pub fn run_lines(
    command: &mut Command,
    stdin: &[u8],
    timeout: Duration,
    lines: Option<usize>,
) -> Result<Output, String> {
    let mut child =
        spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
    let mut input = child.stdin.take().ok_or("no stdin")?;
    let stdout = child.stdout.take().ok_or("no stdout")?;
    let errors = read_in_background(child.stderr.take().ok_or("no stderr")?);
    let stdin = stdin.to_vec();
    // A command may exit without reading its input, which breaks the pipe.
    let feeder = thread::spawn(move || {
        let _ = input.write_all(&stdin);
        // If only some lines are expected, the input stays open, because a command may end when its
        // input does.
        lines.map(|_| input)
    });
    let reader = thread::spawn(move || read_up_to(stdout, lines));

    let deadline = Instant::now() + timeout;
    let mut killed = false;
    let status = loop {
        if let Some(status) = child.try_wait().map_err(|e| e.to_string())? {
            break Some(status);
        }
        let enough = lines.is_some() && reader.is_finished();
        if enough || Instant::now() >= deadline {
            killed = !enough;
            let _ = child.kill();
            let _ = child.wait();
            break None;
        }
        thread::sleep(Duration::from_millis(2));
    };
    let name = command.get_program().display();
    let stdout = join_reader(reader, &format!("the stdout of {name}"))?;
    let stderr = join_reader(errors, &format!("the stderr of {name}"))?;
    drop(feeder);
    // A command that has written all expected lines may have been killed, or have failed at the
    // closed pipe.
    let complete = lines == Some(stdout.iter().filter(|&&byte| byte == b'\n').count());
    let code = match status {
        _ if complete => 0,
        Some(status) => exit_code(status),
        None if killed => -1,
        None => 0,
    };
    Ok(Output { stdout, stderr, code })
}

/// Runs `command` with a standard output that is closed at the other end. Its standard error is
/// kept.
pub fn run_closed(command: &mut Command, timeout: Duration) -> Result<Output, String> {
    let (reader, writer) = std::io::pipe().map_err(|e| e.to_string())?;
    drop(reader);
    let child = spawn(command.stdin(Stdio::null()).stdout(writer).stderr(Stdio::piped()))?;
    finish(child, timeout)
}

/// Runs `command`, and interrupts it after it has printed a line.
pub fn run_interrupted(command: &mut Command, timeout: Duration) -> Result<Output, String> {
    let mut child =
        spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()))?;
    let mut stdout = BufReader::new(child.stdout.take().ok_or("no stdout")?);
    let (has_line, first_line) = mpsc::channel();
    let reader = thread::spawn(move || -> std::io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        stdout.read_until(b'\n', &mut bytes)?;
        let _ = has_line.send(());
        stdout.read_to_end(&mut bytes).map(|_| bytes)
    });
    // A command that prints no line is killed at its timeout.
    let mut grace = Duration::ZERO;
    if first_line.recv_timeout(timeout).is_ok() {
        signal(&child, Signal::INT)?;
        grace = timeout;
    }
    let output = finish(child, grace)?;
    Ok(Output { stdout: join_reader(reader, "stdout")?, ..output })
}

/// Waits for a process to end, and reads its standard error.
pub fn finish(child: Child, timeout: Duration) -> Result<Output, String> {
    let mut child = KillOnDrop(child);
    let errors = child.0.stderr.take().map(read_in_background);
    let code = wait_within(&mut child.0, timeout, Duration::from_millis(2))?.unwrap_or(-1);
    drop(child);
    let stderr = errors.map(|reader| join_reader(reader, "stderr")).transpose()?;
    Ok(Output { stdout: Vec::new(), stderr: stderr.unwrap_or_default(), code })
}

fn read_up_to(stdout: impl Read, lines: Option<usize>) -> std::io::Result<Vec<u8>> {
    let mut reader = BufReader::new(stdout);
    let mut bytes = Vec::new();
    let Some(lines) = lines else {
        reader.read_to_end(&mut bytes)?;
        return Ok(bytes);
    };
    for _ in 0..lines {
        if reader.read_until(b'\n', &mut bytes)? == 0 {
            break;
        }
    }
    Ok(bytes)
}

pub fn last_lines(text: &str, count: usize) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(count)..].join("\n")
}

//! Part `ctl`: compares our etcdctl with the official one. Both run the same scripts against our
//! server, each with a new member. Standard output, standard error and exit code of each command
//! must be equal, except for our [`additions`].
//!
//! The scripts are the commands of etcdctl in `conformance/cli.txt`, `conformance/ctl.txt`,
//! `conformance/ctl-formats.txt`, `conformance/ctl-auth.txt` and, against the real server,
//! `conformance/ctl-downgrade.txt`.

mod additions;
mod hints;

use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use harness::process::{self, Process, Signal};
use harness::server::{Member, Server};
use harness::{Outcome, Wait};

use super::Setup;
use super::cli::{self, Binaries};

/// The number of bytes of a snapshot that get through before the connection is blocked.
const SNAPSHOT_BYTES: u64 = 256 << 10;

pub(super) fn run(setup: &Setup<'_>, outcome: &mut Outcome) -> Result<(), String> {
    let Setup { tools, quorate: server, work, .. } = *setup;
    let etcdctl = &setup.our_tool("etcdctl")?;
    let official = tools.bin("etcdctl");
    let member = Member::new(work.join("data"));
    let etcd = tools.bin("etcd");
    let scripts = [
        ("cli.txt", server),
        ("ctl.txt", server),
        ("ctl-formats.txt", server),
        ("ctl-auth.txt", server),
        ("ctl-downgrade.txt", etcd.as_path()),
    ];
    for (script, server) in scripts {
        let mut steps = cli::read(tools, script)?;
        steps.retain(|step| step.args[0] == "ctl" && !step.official);
        let binaries = Binaries { tools, etcdctl: &official, server };
        let expected = cli::run_script(binaries, &member, work, &steps)?;
        let actual = cli::run_script(Binaries { etcdctl, ..binaries }, &member, work, &steps)?;
        for (step, (want, got)) in steps.iter().zip(expected.iter().zip(actual)) {
            let got = additions::remove(step, got);
            let name = format!("ctl {script}:{}: {}", step.line, step.text);
            outcome.case(&name, cli::compare(want, &got));
        }
    }
    check_terminal_output(server, etcdctl, work, outcome)?;
    hints::run(server, etcdctl, &work.join("hints"), "ours", outcome)?;
    hints::run(&etcd, etcdctl, &work.join("hints"), "etcd", outcome)?;
    outcome.case("ctl an interrupted snapshot", interrupted_snapshot(server, etcdctl, work));
    for (name, flags) in MIRRORS {
        let reference = mirror(server, &official, &official, flags, &work.join("theirs"));
        let quorate = mirror(server, &official, etcdctl, flags, &work.join("ours"));
        let result = match (reference, quorate) {
            (Ok(reference), Ok(quorate)) if reference == quorate => Ok(()),
            (reference, quorate) => {
                Err(format!("\n    etcd: {reference:?}\n    ours: {quorate:?}"))
            }
        };
        outcome.case(&format!("ctl make-mirror: {name}"), result);
    }
    Ok(())
}

/// Runs a line of the shell, with the program `script` as its terminal.
fn run_at_terminal(line: &str, work: &Path, typed: &str) -> Result<process::Output, String> {
    let mut command = Command::new("script");
    command.args(["--quiet", "--return", "--command", line, "/dev/null"]);
    command.env("TERM", "xterm").env_remove("NO_COLOR").current_dir(work);
    process::run(&mut command, typed.as_bytes(), Duration::from_secs(20))
}

/// Checks etcdctl at a terminal: etcd's commands stay plain, and ours have colours, hints and a
/// full screen.
fn check_terminal_output(
    server: &Path,
    etcdctl: &Path,
    work: &Path,
    outcome: &mut Outcome,
) -> Result<(), String> {
    let server = Server::start(server, &Member::new(work.join("terminal")), &[])?;
    let endpoint = server.endpoint();
    let run = |line: &str, variable: &str, typed: &str| {
        let endpoint_flag =
            if line.contains("--endpoints") { "" } else { &format!("--endpoints {endpoint}") };
        run_at_terminal(
            &format!("{variable} {} {endpoint_flag} {line}", etcdctl.display()),
            work,
            typed,
        )
    };
    let check = |output: &process::Output, code, required: &[&str], forbidden: &[&str]| {
        let text = output.text();
        let missing = required.iter().find(|part| !text.contains(**part));
        let unexpected = forbidden.iter().find(|part| text.contains(**part));
        match (missing, unexpected) {
            _ if output.code != code => {
                Err(format!("exit {} and not {code}: {text:?}", output.code))
            }
            (Some(part), _) => Err(format!("no {part:?} in {text:?}")),
            (_, Some(part)) => Err(format!("{part:?} in {text:?}")),
            (None, None) => Ok(()),
        }
    };
    let table = "top --interval 100ms --once";
    let once = "top --interval 100ms --once | cat";
    let enter_screen = "\x1b[?1049h\x1b[?25l";
    let leave_screen = "\x1b[?25h\x1b[?1049l";
    let unreachable = "--endpoints 127.0.0.1:1 --command-timeout 200ms get a";
    let results = [
        ("plain text", check(&run("endpoint health", "", "")?, 0, &["is healthy:"], &["\x1b"])),
        ("a plain error", check(&run(unreachable, "", "")?, 1, &["\nError: "], &["\x1b", "Hint"])),
        ("colours", check(&run(table, "", "")?, 0, &["MEMBER", "\x1b[0m"], &[])),
        ("NO_COLOR", check(&run(table, "NO_COLOR=1", "")?, 0, &["MEMBER"], &["\x1b"])),
        ("TERM=dumb", check(&run(table, "TERM=dumb", "")?, 0, &["MEMBER"], &["\x1b"])),
        (
            "a hint",
            check(
                &run(unreachable, "ETCDCTL_DEBUG=true", "")?,
                1,
                &["Hint: nothing listens at 127.0.0.1:1"],
                &[],
            ),
        ),
        (
            "top",
            check(
                &run("top", "", "q")?,
                0,
                &[enter_screen, "leader", "q quits", leave_screen],
                &[],
            ),
        ),
        (
            "top follows keys",
            check(&run("top", "", "kbq")?, 0, &["busiest keys by bytes, from 1 of 1 members"], &[]),
        ),
        (
            "top in a pipe",
            check(&run(once, "", "")?, 0, &["MEMBER", "PUTS/S", "FSYNC P50"], &["\x1b"]),
        ),
        (
            "top takes no arguments",
            check(&run("top x", "", "")?, 128, &["accepts no arguments"], &[]),
        ),
    ];
    for (name, result) in results {
        outcome.case(&format!("ctl at a terminal: {name}"), result);
    }
    server.stop()
}

/// Ways to make a mirror, with their flags.
const MIRRORS: [(&str, &[&str]); 5] = [
    ("all keys", &[]),
    ("a prefix", &["--prefix", "a/"]),
    ("another prefix", &["--prefix", "a/", "--dest-prefix", "new/"]),
    ("no prefix", &["--prefix", "a/", "--no-dest-prefix"]),
    ("changes alone, one by one", &["--rev", "4", "--max-txn-ops", "1"]),
];

/// Makes a mirror with `etcdctl`, and returns the keys at its destination. `client` is the program
/// that writes and reads keys.
fn mirror(
    server: &Path,
    client: &Path,
    etcdctl: &Path,
    flags: &[&str],
    work: &Path,
) -> Result<String, String> {
    let _ = fs::remove_dir_all(work);
    let source = Server::start(server, &Member::new(work.join("source")), &[])?;
    let destination = Server::start(server, &Member::new(work.join("destination")), &[])?;
    let limit = Duration::from_secs(20);
    let run = |target: &Server, args: &[&str], stdin: &str| {
        let mut command = Command::new(client);
        command.args(["--endpoints", &target.endpoint()]).args(args);
        process::run(&mut command, stdin.as_bytes(), limit)?.success("etcdctl")
    };
    for key in ["a/1", "a/2", "a/3", "b/1"] {
        run(&source, &["put", key, key], "")?;
    }
    let child = Command::new(etcdctl)
        .args(["--endpoints", &source.endpoint(), "make-mirror"])
        .args(flags)
        .arg(destination.endpoint())
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|e| e.to_string())?;
    run(&source, &["del", "a/2"], "")?;
    run(&source, &["txn"], "\nput a/4 x\nput a/1 y\ndel b/1\n\n\n")?;
    run(&source, &["put", "a/last", "z"], "")?;
    // The mirror runs until it is ended. When the last key has arrived, all others have, too.
    let started_at = Instant::now();
    let mut mirrored_keys = String::new();
    while !mirrored_keys.contains("last") && started_at.elapsed() < limit {
        mirrored_keys = run(&destination, &["get", "", "--prefix"], "")?;
        thread::sleep(Duration::from_millis(20));
    }
    process::signal(&child, Signal::TERM)?;
    let output = process::finish(child, limit)?;
    if !mirrored_keys.contains("last") {
        return Err(format!("{} {mirrored_keys}", String::from_utf8_lossy(&output.stderr)));
    }
    destination.stop()?;
    source.stop()?;
    Ok(mirrored_keys)
}

/// Interrupts etcdctl while it saves a snapshot: the partial file must be removed, and the old file
/// must stay.
fn interrupted_snapshot(server: &Path, etcdctl: &Path, work: &Path) -> Result<(), String> {
    let member = Member::new(work.join("snapshot"));
    let server = Server::start(server, &member, &[])?;
    let text = |error: std::io::Error| error.to_string();
    for key in 0..8 {
        let mut put = Command::new(etcdctl);
        put.args(["--endpoints", &server.endpoint(), "put", &format!("k{key}")]);
        let value = vec![b'v'; 512 << 10];
        process::run(&mut put, &value, Duration::from_secs(20))?.success("etcdctl put")?;
    }
    let file = work.join("old.db");
    let has_part = || {
        let mut entries = fs::read_dir(work).into_iter().flatten().flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().starts_with("old.db.tmp-"))
    };
    fs::write(&file, "old").map_err(text)?;
    let mut save = Command::new(etcdctl);
    save.args(["--endpoints", &start_stalling_proxy(&server.endpoint())?, "snapshot", "save"]);
    let mut save = Process::spawn_to(&work.join("old.db.log"), save.arg(&file))?;
    Wait::new(Duration::from_secs(120))
        .until("etcdctl to fetch the snapshot", || save.has_logged("fetching snapshot"))?;
    if !has_part() {
        return Err("there is no partial file".to_owned());
    }
    save.signal(Signal::INT)?;
    let code = save.wait(Duration::from_secs(20))?;
    if code != 5 {
        return Err(format!("exit {code} and not 5"));
    }
    if has_part() || fs::read_to_string(&file).map_err(text)? != "old" {
        return Err("the part stayed, or the old file went".to_owned());
    }
    server.stop()
}

/// An address that leads to the server, but lets only [`SNAPSHOT_BYTES`] come back.
fn start_stalling_proxy(server: &str) -> Result<String, String> {
    let listener = TcpListener::bind("127.0.0.1:0").map_err(|e| e.to_string())?;
    let address = listener.local_addr().map_err(|e| e.to_string())?;
    let server = server.to_owned();
    // The threads end with their connections, or with this program.
    thread::spawn(move || {
        while let Ok((client, _)) = listener.accept() {
            let Ok(upstream) = TcpStream::connect(&server) else { return };
            let (Ok(mut from), Ok(mut to)) = (client.try_clone(), upstream.try_clone()) else {
                return;
            };
            thread::spawn(move || std::io::copy(&mut from, &mut to));
            thread::spawn(move || forward_then_stall(upstream, client));
        }
    });
    Ok(address.to_string())
}

/// Passes on the permitted bytes, and then keeps the connection open without sending anything.
fn forward_then_stall(upstream: TcpStream, mut client: TcpStream) -> std::io::Result<()> {
    std::io::copy(&mut upstream.take(SNAPSHOT_BYTES), &mut client)?;
    client.flush()?;
    loop {
        thread::park();
    }
}

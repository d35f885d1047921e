//! Turns traces, processes and files into facts: sentences without the ports, names and numbers
//! that change between runs.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use super::read;

/// The option of strace that selects the calls for [`of_trace`].
pub(super) const CALLS: &str = "--trace=socket,bind,listen,connect,accept4,setsockopt,flock,fcntl";
/// SIGHUP, SIGINT, SIGQUIT, SIGABRT, SIGTERM and SIGCHLD, which a program must not miss.
const NEEDED_SIGNALS: [u32; 6] = [1, 2, 3, 6, 15, 17];
/// The signals below the real-time ones that end a process by default, but not a Go program.
const DROPPED_SIGNALS: [u32; 10] = [10, 12, 13, 14, 24, 25, 26, 27, 29, 30];
/// `O_CLOEXEC` in the flags of a descriptor.
const CLOSE_ON_EXEC: u32 = 0o2_000_000;

#[derive(Default)]
struct Socket<'a> {
    /// What its port is for, if it is one of the scenario.
    port: Option<&'a str>,
    role: &'a str,
    /// The names and values of its options, in the order of the calls.
    options: Vec<(&'a str, &'a str)>,
}

/// The socket options and the file locks in the output of `strace -y`.
pub(super) fn of_trace(trace: &str, ports: &BTreeMap<u16, &'static str>) -> Vec<String> {
    let mut facts = Vec::new();
    let mut sockets = BTreeMap::<&str, Socket<'_>>::new();
    for line in trace.lines() {
        let Some((start, rest)) = line.split_once('(') else { continue };
        let Some((arguments, result)) = rest.rsplit_once(" = ") else { continue };
        let target = between(arguments, "<", ">").unwrap_or_default();
        let port =
            between(arguments, "htons(", ")").and_then(|port| ports.get(&port.parse().ok()?));
        let fields: Vec<&str> = arguments.trim_end().trim_end_matches(')').split(", ").collect();
        match (start.rsplit(' ').next().unwrap_or_default(), &fields[..]) {
            // Whether the call succeeds depends on the kernel.
            ("socket", [.., "IPPROTO_MPTCP"]) => facts.push("asks for MPTCP".to_owned()),
            (call @ ("bind" | "connect"), _) if port.is_some() => {
                let socket = sockets.entry(target).or_default();
                socket.port = port.copied();
                socket.role = if call == "bind" { "listener" } else { "outgoing connection" };
            }
            _ if result.starts_with('-') => {}
            ("accept4", _) => {
                let port = sockets.get(target).and_then(|listener| listener.port);
                let socket = Socket { port, role: "incoming connection", options: Vec::new() };
                sockets.insert(between(result, "<", ">").unwrap_or_default(), socket);
            }
            ("setsockopt", [_, _, name, value, ..]) => {
                sockets.entry(target).or_default().options.push((name, value));
            }
            ("listen", [_, backlog]) => {
                let backlog = if is_largest_backlog(backlog) { "somaxconn" } else { backlog };
                sockets.entry(target).or_default().options.push(("backlog", backlog));
            }
            ("flock", [_, operation]) if !operation.contains("LOCK_UN") => {
                let operation = operation.trim_end_matches("|LOCK_NB");
                facts.push(format!("locks {} with flock {operation}", locked_file(target)));
            }
            ("fcntl", [_, command, kind, ..])
                if command.contains("SETLK") && !kind.contains("UNLCK") =>
            {
                let command = command.trim_end_matches('W');
                let kind = kind.trim_start_matches("{l_type=");
                facts.push(format!("locks {} with {command} {kind}", locked_file(target)));
            }
            _ => {}
        }
    }
    for socket in sockets.values() {
        let Socket { port: Some(port), role, options } = socket else { continue };
        // A connection that has failed, or that is just being set up, lacks the last options.
        let is_incomplete = sockets.values().any(|other| {
            let is_alike = other.port == socket.port && other.role == *role;
            is_alike && other.options.len() > options.len() && other.options.starts_with(options)
        });
        if !is_incomplete {
            let last_values: BTreeMap<_, _> = options.iter().copied().collect();
            let describe = |(name, value)| format!("sets {name} to {value} on a {port} {role}");
            facts.extend(last_values.into_iter().map(describe));
        }
    }
    facts
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

/// The kernel reads the backlog as an unsigned number, and limits it.
fn is_largest_backlog(backlog: &str) -> bool {
    let largest = read(Path::new("/proc/sys/net/core/somaxconn")).trim().parse().unwrap_or(4096);
    backlog.parse::<u32>().ok().is_none_or(|backlog| backlog >= largest)
}

fn locked_file(path: &str) -> &'static str {
    let kinds = [
        ("/member/wal", "the WAL"),
        ("/member/snap/", "the database"),
        ("/fixtures/", "the certificates"),
        ("/saved.db", "the snapshot"),
    ];
    kinds.iter().find(|(part, _)| path.contains(part)).map_or("another file", |(_, kind)| kind)
}

/// The signals, limits and descriptors of a running process.
pub(super) fn of_process(pid: u32) -> Vec<String> {
    let process = PathBuf::from(format!("/proc/{pid}"));
    let mut facts = of_inheritance(&process);
    let status = read(&process.join("status"));
    let harmless = signal_set(&status, "SigCgt:") | signal_set(&status, "SigIgn:");
    let dropped = DROPPED_SIGNALS.into_iter().chain(35..=64);
    facts.push(format!("dies of the signals {:?}", members(!harmless, dropped)));
    for descriptor in entries(&process.join("fdinfo")) {
        let number = descriptor.file_name().unwrap_or_default().to_string_lossy();
        let flags = between(&read(&descriptor), "flags:\t", "\n")
            .map(|flags| u32::from_str_radix(flags, 8));
        if matches!(flags, Some(Ok(flags)) if flags & CLOSE_ON_EXEC == 0) {
            let target = fs::read_link(process.join("fd").join(&*number)).unwrap_or_default();
            let target = if target == Path::new("/dev/null") { "/dev/null" } else { "a file" };
            facts.push(format!("passes on {target} as descriptor {number}"));
        }
    }
    facts
}

/// What a process may have inherited. `process` is its directory in `/proc`, or a copy.
pub(super) fn of_inheritance(process: &Path) -> Vec<String> {
    let status = read(&process.join("status"));
    // A thread blocks signals for moments. A signal is missed only if all threads block it.
    let threads = entries(&process.join("task")).into_iter().map(|task| read(&task.join("status")));
    let masks = threads.filter(|text| !text.is_empty()).map(|text| signal_set(&text, "SigBlk:"));
    let blocked = masks.fold(signal_set(&status, "SigBlk:"), |all, mask| all & mask);
    let mut facts = vec![
        format!(
            "ignores the signals {:?}",
            members(signal_set(&status, "SigIgn:"), NEEDED_SIGNALS)
        ),
        format!("blocks the signals {:?}", members(blocked, NEEDED_SIGNALS)),
    ];
    for line in read(&process.join("limits")).lines().skip(1) {
        let words: Vec<&str> = line.split_whitespace().collect();
        facts.push(match words[..] {
            // Go's soft limit is one below the hard one.
            ["Max", "open", "files", soft, hard, _] if is_nearly(soft, hard) => {
                "has the hard limit on open files".to_owned()
            }
            _ => format!("has the limit {}", words.join(" ")),
        });
    }
    facts
}

fn is_nearly(soft: &str, hard: &str) -> bool {
    matches!((soft.parse::<u64>(), hard.parse()), (Ok(soft), Ok(hard)) if soft.abs_diff(hard) <= 1)
}

fn signal_set(status: &str, name: &str) -> u64 {
    let bits = between(status, name, "\n").unwrap_or_default();
    u64::from_str_radix(bits.trim(), 16).unwrap_or_default()
}

fn members(set: u64, signals: impl IntoIterator<Item = u32>) -> Vec<u32> {
    signals.into_iter().filter(|signal| (set >> (signal - 1)) & 1 == 1).collect()
}

/// The modes of the files and directories that the programs have made below `dir`.
pub(super) fn of_files(dir: &Path) -> Vec<String> {
    let mut facts = Vec::new();
    for path in entries(dir) {
        // A temporary file may be gone.
        let Ok(metadata) = fs::metadata(&path) else { continue };
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let kind = match name.rsplit_once('.') {
            _ if metadata.is_dir() => {
                facts.extend(of_files(&path));
                format!("the directory {name}")
            }
            Some((_, extension @ ("wal" | "snap"))) => format!("a .{extension} file"),
            Some((stem, "log")) if stem.starts_with("rotated-") => "an old log".to_owned(),
            Some((_, "log" | "pem") | ("saved", "db")) => name.into_owned(),
            None if name == "db" => name.into_owned(),
            _ => continue,
        };
        facts.push(format!("gives {kind} the mode {:o}", metadata.permissions().mode() & 0o7777));
    }
    facts
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

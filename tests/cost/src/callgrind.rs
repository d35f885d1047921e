//! Runs this program under callgrind, and reads the profile.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use harness::process;

const ALLOCATORS: [&str; 4] = ["malloc", "calloc", "realloc", "posix_memalign"];

/// What a function has cost in all its calls.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Total {
    /// Without those of the C library, whose routines differ from machine to machine.
    pub(crate) instructions: u64,
    pub(crate) allocations: u64,
}

/// Runs this program with `args`, and counts inside `function`.
pub(crate) fn count(args: &[&str], function: &str) -> Result<Total, String> {
    let binary = std::env::current_exe().map_err(|e| e.to_string())?;
    let profile = tempfile::NamedTempFile::new().map_err(|e| e.to_string())?;
    let mut valgrind = Command::new("valgrind");
    valgrind.args(["--tool=callgrind", "--quiet", "--compress-strings=no", "--compress-pos=no"]);
    valgrind.args(["--dump-instr=yes", "--dump-line=no"]);
    valgrind.arg(format!("--toggle-collect={function}"));
    valgrind.arg(format!("--callgrind-out-file={}", profile.path().display()));
    let output = process::run(valgrind.arg(&binary).args(args), b"", Duration::from_secs(600));
    output.map_err(|reason| format!("{reason}; is valgrind installed?"))?.success("valgrind")?;
    let text = fs::read_to_string(profile.path()).map_err(|e| e.to_string())?;
    match sum_profile(&text, &binary.to_string_lossy()) {
        Total { instructions: 0, .. } | Total { allocations: 0, .. } => {
            Err(format!("callgrind has not seen {function} or its allocations"))
        }
        total => Ok(total),
    }
}

/// Adds up the instructions of the object file `binary`, and the calls of allocators. Callgrind
/// counts calls also while it is turned off, so those of an allocator are taken from how often its
/// first instruction has run.
fn sum_profile(profile: &str, binary: &str) -> Total {
    let mut instructions = 0;
    let mut is_in_binary = false;
    let mut function = "";
    let mut allocators: BTreeMap<&str, BTreeMap<u64, u64>> = BTreeMap::new();
    let mut lines = profile.lines();
    while let Some(line) = lines.next() {
        match line.split_once('=') {
            Some(("ob", object)) => is_in_binary = object == binary,
            Some(("fn", name)) => function = name,
            // The next line has the cost of the callee, which is also listed under that function.
            Some(("calls", _)) => _ = lines.next(),
            _ => match cost_line(line) {
                Some((_, count)) if is_in_binary => instructions += count,
                Some((address, count)) if ALLOCATORS.contains(&function) => {
                    *allocators.entry(function).or_default().entry(address).or_default() += count;
                }
                _ => {}
            },
        }
    }
    let allocations = allocators.values().filter_map(|counts| counts.values().next()).sum();
    Total { instructions, allocations }
}

/// The address of an instruction, and how often it has run.
fn cost_line(line: &str) -> Option<(u64, u64)> {
    let (address, count) = line.strip_prefix("0x")?.split_once(' ')?;
    Some((u64::from_str_radix(address, 16).ok()?, count.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_instructions_and_the_first_instructions_of_allocators_count() {
        let profile = "events: Ir\nsummary: 999\n\nob=/cost\nfl=???\nfn=put\n0x10 20\n\
            cob=/libc.so\ncfn=malloc\ncalls=77 0xa0\n0x11 500\n0x12 7\n\nfn=encode\n0x20 5\n\n\
            ob=/libc.so\nfn=malloc\n0xa4 400\n0xa0 3\nfn=realloc\n0xb0 1\nfn=memcpy\n0xc0 50\n";
        assert_eq!(sum_profile(profile, "/cost"), Total { instructions: 32, allocations: 4 });
    }
}

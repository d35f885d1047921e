//! A workstation and three machines, with the addresses that the manual uses. `machines.sh` makes
//! them.
//!
//! Commands run as they are written. What differs from real machines is in the directory
//! `stand-ins`.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::{process, wait_for};

use crate::Result;

pub(crate) const WORKSTATION: &str = "workstation";
pub(crate) const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];
const NETWORK: [&str; 4] = ["m1=10.0.0.1", "m2=10.0.0.2", "m3=10.0.0.3", "workstation=10.0.0.9"];
/// The longest wait for anything.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// The variable that tells this program that it runs in its own namespaces.
const ISOLATED: &str = "MANUAL_IS_ISOLATED";

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child"]);
    command
}

pub(crate) fn can_isolate() -> Result {
    process::succeed(unshare().arg("true"), TIMEOUT).map(drop)
}

pub(crate) fn is_isolated() -> bool {
    std::env::var_os(ISOLATED).is_some()
}

/// Runs this program again in namespaces of its own, so that all its processes, mounts and links
/// end with it.
pub(crate) fn run_isolated(args: &[&Path]) -> Result<bool> {
    let binary = std::env::current_exe().map_err(|e| e.to_string())?;
    // The shell stays as the first process, and reaps the daemons that end.
    let mut command = unshare();
    command.args(["bash", "-c", r#""$@"; exit"#, "bash"]).arg(binary).args(args);
    let status = command.env(ISOLATED, "1").status().map_err(|e| format!("unshare: {e}"))?;
    Ok(status.success())
}

#[derive(Debug)]
pub(crate) struct Machines {
    /// The programs that each machine has in `/usr/bin`.
    binaries: Vec<PathBuf>,
    /// The programs of the release from which the production cluster is upgraded, if any.
    released: Vec<PathBuf>,
}

impl Machines {
    pub(crate) fn create(binaries: &[PathBuf], released: Vec<PathBuf>) -> Result<Self> {
        manage("connect", NETWORK)?;
        let machines = Self { binaries: binaries.to_vec(), released };
        for name in MEMBERS.into_iter().chain([WORKSTATION]) {
            machines.recreate(name)?;
        }
        Ok(machines)
    }

    /// Puts a new machine in the place of one, at the same address.
    pub(crate) fn recreate(&self, name: &str) -> Result {
        manage_programs("create", name, &self.binaries)
    }

    /// Gives a machine the programs of the earlier release.
    pub(crate) fn downgrade(&self, name: &str) -> Result {
        manage_programs("programs", name, &self.released)
    }

    /// Does what `apt install` of a newer package does.
    pub(crate) fn upgrade(&self, name: &str) -> Result {
        manage_programs("programs", name, &self.binaries)?;
        self.run(name, "sudo systemctl try-restart etcd etcd-backup").map(drop)
    }

    /// Moves a machine to another address in the same network.
    pub(crate) fn change_address(&self, name: &str, address: &str) -> Result {
        manage("move", [name, address]).map(drop)
    }

    /// Does what `apt install` of our package does.
    pub(crate) fn install_package(&self, name: &str) -> Result {
        manage("install", [name]).map(drop)
    }

    /// Copies a further program to a machine.
    pub(crate) fn add_binary(&self, name: &str, source: &Path, target: &str) -> Result {
        manage("put", [name.as_ref(), "755".as_ref(), source, target.as_ref()]).map(drop)
    }

    /// Kills all processes of a machine. Its disk stays.
    pub(crate) fn crash(&self, name: &str) -> Result {
        manage("crash", [name]).map(drop)
    }

    /// Runs commands in a new shell, which ends at the first failure. Returns what they print,
    /// errors included.
    pub(crate) fn run(&self, name: &str, commands: &str) -> Result<String> {
        let output = manage("run", [name, &TIMEOUT.as_secs().to_string(), commands]);
        output.map_err(|reason| format!("on {name}:\n{}\n{reason}", commands.trim()))
    }

    /// Runs commands on the workstation, with the settings of `etcdctl`.
    pub(crate) fn admin(&self, commands: &str) -> Result<String> {
        self.run(WORKSTATION, &format!(". ./admin.env\n{commands}"))
    }

    /// Like [`Self::admin`], and the output must contain `expected`. The exit code does not count.
    pub(crate) fn expect(&self, commands: &str, expected: &str) -> Result {
        contains(&self.admin(&format!("({commands}) || true"))?, expected)
            .map_err(|reason| format!("{commands}: {reason}"))
    }

    /// Repeats [`Self::admin`] until it succeeds.
    pub(crate) fn eventually(&self, commands: &str) -> Result<String> {
        wait_for(TIMEOUT, POLL_INTERVAL, || self.admin(commands).ok())
            .map_or_else(|| self.admin(commands), Ok)
    }

    /// The ends of the logs of the members, Prometheus and the backup, for the report of a failure.
    pub(crate) fn last_log_lines(&self) -> String {
        let tail = |name| {
            let lines = self.run(name, "sudo journalctl -u etcd | tail -n 4 | cut -c -400");
            format!("the log of {name}:\n{}", lines.unwrap_or_default())
        };
        let others = self.run(WORKSTATION, "tail -n 4 *.log | cut -c -400");
        MEMBERS.map(tail).concat() + &others.unwrap_or_default()
    }
}

pub(crate) fn contains(output: &str, expected: &str) -> Result {
    if output.contains(expected) { Ok(()) } else { Err(format!("no {expected:?} in:\n{output}")) }
}

fn manage_programs(verb: &str, name: &str, programs: &[PathBuf]) -> Result {
    manage(verb, [Path::new(name)].into_iter().chain(programs.iter().map(PathBuf::as_path)))
        .map(drop)
}

fn manage(verb: &str, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<String> {
    let mut command = Command::new("bash");
    command.arg(harness::root().join("tests/manual/machines.sh")).arg(verb).args(args);
    let output = process::run(&mut command, b"", 2 * TIMEOUT)?;
    if output.code == 0 {
        return Ok(output.text());
    }
    let printed = output.text() + &String::from_utf8_lossy(&output.stderr);
    Err(format!("exit {} after:\n{}", output.code, process::last_lines(&printed, 30)))
}

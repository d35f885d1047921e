//! Tests the setup of a process. Each test runs itself again, as a child of a parent that has
//! changed what a process inherits.
#![cfg(target_os = "linux")]

use std::process::Command;
use std::{env, fs};

use rustix::process::{Resource, getrlimit};
use testkit::process::{output_of, succeed};
use testkit::{PATIENCE, must};

const CHILD_VARIABLE: &str = "IS_CHILD_OF_TEST";

/// In the child, sets up the process and calls `check`. Otherwise runs the test under `parent`.
fn under(parent: &[&str], test: &str, check: fn()) {
    if env::var_os(CHILD_VARIABLE).is_some() {
        platform::set_up_process();
        return check();
    }
    let mut command = Command::new(parent[0]);
    command.args(&parent[1..]).arg(env::current_exe().expect("the test's binary"));
    let output =
        output_of(command.args(["--exact", &format!("startup::{test}")]).env(CHILD_VARIABLE, "1"));
    let text = output.text();
    assert!(output.code == 0 && text.contains(" 1 passed"), "exit code {}: {text}", output.code);
}

/// The signals up to 31 in a line of the status of a process.
fn signals(status: &str, line: &str) -> Vec<i32> {
    let bits = status.lines().find_map(|text| text.strip_prefix(line)).expect("the line");
    let bits = u64::from_str_radix(bits.trim(), 16).expect("a number");
    (1..=31).filter(|signal| (bits >> (signal - 1)) & 1 == 1).collect()
}

fn output_of_child(program: &str, arguments: &[&str]) -> String {
    must(succeed(platform::user_command(program).args(arguments), PATIENCE))
}

#[test]
fn signals_that_go_drops_end_only_children() {
    under(&["env", "--default-signal"], "signals_that_go_drops_end_only_children", || {
        // While the process is stopped, the signals become pending, so they arrive together.
        let burst = "for n in STOP 10 12 13 14 24 25 26 27 29 30 $(seq 35 64) CONT";
        output_of_child("sh", &["-c", &format!("{burst}; do kill -$n $PPID; done")]);
        assert_eq!(signals(&output_of_child("cat", &["/proc/self/status"]), "SigIgn:"), [0; 0]);
    });
}

#[test]
fn only_what_shells_and_nohup_ask_for_is_inherited() {
    let parent = ["env", "--ignore-signal", "--block-signal"];
    under(&parent, "only_what_shells_and_nohup_ask_for_is_inherited", || {
        let job_control = [libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU];
        let own = fs::read_to_string("/proc/thread-self/status").expect("the status");
        assert_eq!(signals(&own, "SigBlk:"), job_control);
        // This also shows that the process can wait for a child.
        let child = output_of_child("cat", &["/proc/self/status"]);
        assert_eq!(signals(&child, "SigBlk:"), job_control);
        let kept = [libc::SIGHUP, libc::SIGINT, libc::SIGCONT];
        assert_eq!(signals(&child, "SigIgn:"), [kept, job_control].concat());
        assert!(platform::signals::is_interrupt_ignored());
    });
}

#[test]
fn the_limit_on_open_files_is_raised_but_not_for_children() {
    let parent = ["prlimit", "--nofile=100:200"];
    under(&parent, "the_limit_on_open_files_is_raised_but_not_for_children", || {
        platform::raise_descriptor_limit();
        assert_eq!(getrlimit(Resource::Nofile).current, Some(200));
        assert_eq!(output_of_child("sh", &["-c", "ulimit -Sn; ulimit -Hn"]), "100\n200\n");
    });
}

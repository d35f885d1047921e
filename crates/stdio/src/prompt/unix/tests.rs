use crate::prompt::prompt_on;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::time::Duration;

/// Opens a pseudo-terminal. Returns the user's side and the program's side.
fn terminal() -> (File, File) {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
    grantpt(&master).expect("a terminal");
    unlockpt(&master).expect("a terminal");
    let name = ptsname(&master, Vec::new()).expect("a name").into_string().expect("a name");
    let slave = OpenOptions::new().read(true).write(true).open(name).expect("a terminal");
    (master.into(), slave)
}

/// Types these keys. Returns what the program reads, and what the terminal has shown.
fn typed(keys: &'static [u8]) -> (std::io::Result<String>, String) {
    // Reads from a terminal have no timeout.
    let (sender, result) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(type_at_prompt(keys)));
    result.recv_timeout(Duration::from_secs(120)).expect("the end of the prompt")
}

fn type_at_prompt(keys: &[u8]) -> (std::io::Result<String>, String) {
    let (mut master, slave) = terminal();
    // Output may be lost when the last file descriptor of the program's side is closed.
    let _open = slave.try_clone().expect("a terminal");
    let prompt_thread = std::thread::spawn(move || {
        let line = prompt_on(&slave, &mut &slave, "Password: ");
        let modes = tcgetattr(&slave).expect("a terminal").local_modes;
        assert!(modes.contains(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG));
        line
    });
    let mut terminal_output = Vec::new();
    let mut buffer = [0; 100];
    // The prompt appears before echo is switched off, so wait for both.
    while !terminal_output.ends_with(b": ") || has_echo(&master) {
        if !terminal_output.ends_with(b": ") {
            let count = master.read(&mut buffer).expect("the prompt");
            terminal_output.extend(&buffer[..count]);
        }
        std::thread::yield_now();
    }
    master.write_all(keys).expect("keys");
    let line = prompt_thread.join().expect("an answer");
    let count = master.read(&mut buffer).expect("the end of the line");
    terminal_output.extend(&buffer[..count]);
    (line, String::from_utf8(terminal_output).expect("text"))
}

fn has_echo(master: &File) -> bool {
    tcgetattr(master).expect("a terminal").local_modes.contains(LocalModes::ECHO)
}

#[test]
fn input_is_not_echoed() {
    let (line, terminal_output) = typed("wrong\x15sée\x7f\x7fecret \n".as_bytes());
    assert_eq!(
        (line.expect("a line").as_str(), terminal_output.as_str()),
        ("secret", "Password: \r\n")
    );
    let (line, _) = typed(b"half\x03");
    assert_eq!(line.expect_err("given up").kind(), ErrorKind::Interrupted);
}

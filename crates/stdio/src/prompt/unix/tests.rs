use crate::prompt::ask_at;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Write};

/// Opens a pseudo-terminal. Returns the user's side and the program's side.
fn terminal() -> (File, File) {
    let person = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).expect("a terminal");
    grantpt(&person).expect("a terminal");
    unlockpt(&person).expect("a terminal");
    let name = ptsname(&person, Vec::new()).expect("a name").into_string().expect("a name");
    let program = OpenOptions::new().read(true).write(true).open(name).expect("a terminal");
    (person.into(), program)
}

/// Types these keys. Returns what the program reads, and what the terminal has shown.
fn typed(keys: &[u8]) -> (std::io::Result<String>, String) {
    let (mut person, program) = terminal();
    // Output may be lost when the last file descriptor of the program's side is closed.
    let _open = program.try_clone().expect("a terminal");
    let asking = std::thread::spawn(move || {
        let line = ask_at(&program, &mut &program, "Password: ");
        let modes = tcgetattr(&program).expect("a terminal").local_modes;
        assert!(modes.contains(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG));
        line
    });
    let mut seen = Vec::new();
    let mut buffer = [0; 100];
    // The prompt appears before echo is switched off, so wait for both.
    while !seen.ends_with(b": ") || shows(&person) {
        if !seen.ends_with(b": ") {
            let count = person.read(&mut buffer).expect("the prompt");
            seen.extend(&buffer[..count]);
        }
        std::thread::yield_now();
    }
    person.write_all(keys).expect("keys");
    let line = asking.join().expect("an answer");
    let count = person.read(&mut buffer).expect("the end of the line");
    seen.extend(&buffer[..count]);
    (line, String::from_utf8(seen).expect("text"))
}

fn shows(person: &File) -> bool {
    tcgetattr(person).expect("a terminal").local_modes.contains(LocalModes::ECHO)
}

#[test]
fn what_is_typed_is_not_shown() {
    let (line, seen) = typed("wrong\x15sée\x7f\x7fecret \n".as_bytes());
    assert_eq!((line.expect("a line").as_str(), seen.as_str()), ("secret", "Password: \r\n"));
    let (line, _) = typed(b"half\x03");
    assert_eq!(line.expect_err("given up").kind(), ErrorKind::Interrupted);
}

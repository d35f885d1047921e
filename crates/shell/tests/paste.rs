//! Pastes commands with hostile names into real shells, and compares the arguments that arrive.

#![cfg(unix)]

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::Command;

use testkit::process::output_of;

/// The only file that a name tries to create, in the directory of the test.
const MARKER: &str = "marker";
#[rustfmt::skip]
const PIECES: &[&[u8]] = &[
    b"a", b"7", b" ", b"'", b"\"", b"\\", b"`", b"$", b"!", b"!!", b"-", b"--", b"*", b"?", b"[a]",
    b"~", b"#", b"%", b"%s", b"{a,b}", b"=", b"(", b")", b"\t", b"\n", b"\r", b"\x01", b"\x1b[2J",
    b"\x7f", b"\xff", b"\xc3", "é".as_bytes(), "\u{202e}".as_bytes(), "\u{2028}".as_bytes(),
    b"\\n", b"\\047", b"'\\''", b"FILE", b"$IFS", b"$(touch marker)", b"`touch marker`",
    b"; touch marker;", b"\ntouch marker\n", b"' $(touch marker) '", b"\" $(touch marker) \"",
];

/// Each piece alone, and random sequences of them.
fn names() -> Vec<Vec<u8>> {
    let mut random = fastrand::Rng::with_seed(7);
    let mut names = Vec::from_iter(PIECES.iter().map(|piece| piece.to_vec()));
    names.extend([Vec::new(), b"a\0b".to_vec(), b"\\*".to_vec(), b"-\ta".to_vec()]);
    for _ in 0..60 {
        let pieces = (0..random.usize(2..6)).map(|_| PIECES[random.usize(..PIECES.len())]);
        names.push(Vec::from_iter(pieces).concat());
    }
    names
}

/// The text as it stands in a JSON log line.
fn in_json(text: &str) -> String {
    let json = serde_json::to_string(text).expect("JSON");
    json[1..json.len() - 1].to_owned()
}

/// Returns what `command` prints, or `None` if it fails. It must not run any part of a name.
fn paste(shell: &str, dir: &Path, command: &str) -> Option<Vec<u8>> {
    let script = format!("show() {{ printf '%s\\0' \"$@\"; }}\n{command}");
    let output = output_of(Command::new(shell).current_dir(dir).args(["-c", &script]));
    assert!(!dir.join(MARKER).exists(), "{shell} has run a part of {command}");
    if output.code == 0 {
        return Some(output.stdout);
    }
    assert!(output.stdout.is_empty(), "{shell} has run {command}");
    None
}

fn check(shell: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    // An unquoted pattern would match these.
    for file in ["a", "*", "\\a"] {
        fs::write(dir.path().join(file), "").expect("a file");
    }
    for name in names() {
        let path = shell::path(Path::new(OsStr::from_bytes(&name)));
        let text = String::from_utf8_lossy(&name);
        let command = format!("show {path} --dir={path}.old {}", shell::word(&text));
        assert!(!command.contains(|c: char| c == '`' || c.is_control()), "{command}");

        let path = if name.starts_with(b"-") { [b"./", &name[..]].concat() } else { name.clone() };
        let expected = [&path[..], b"\0--dir=", &path, b".old\0", text.as_bytes(), b"\0"].concat();
        let has_spelling = !name.contains(&0) && !name.ends_with(b"\n");
        let is_pattern = text.contains('\\') && text.contains(['*', '?', '[']);
        let survives_json = has_spelling && !text.contains(['\t', '\n']) && !is_pattern;
        for (pasted, works) in [(in_json(&command), survives_json), (command, has_spelling)] {
            let arguments = paste(shell, dir.path(), &pasted);
            assert_eq!(arguments.as_ref(), works.then_some(&expected), "{shell}: {pasted}");
        }
    }
}

#[test]
fn a_name_reaches_its_command_in_sh_or_the_command_fails() {
    check("sh");
}

#[test]
fn a_name_reaches_its_command_in_bash_or_the_command_fails() {
    check("bash");
}

#[test]
fn ordinary_names_stay_readable() {
    assert_eq!(shell::word("https://m-1.example:2380"), "https://m-1.example:2380");
    assert_eq!(shell::word("größe (old) $1!"), "'größe (old) $1!'");
}

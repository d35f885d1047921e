use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::mem::MaybeUninit;
use std::os::unix::net::UnixDatagram;

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags};

use super::Journal;
use crate::log::tests::{LONG_TIMEOUTS, flush_with};
use crate::log::{Format, Log, LogOptions, Writers};

/// Receives an entry as journald does: in a datagram, or in a file that comes with an empty one.
fn receive_entry(socket: &UnixDatagram) -> Vec<String> {
    let mut entry = vec![0; 2 << 20];
    let mut space = [MaybeUninit::uninit(); 64];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let buffers = &mut [io::IoSliceMut::new(&mut entry)];
    let received = rustix::net::recvmsg(socket, buffers, &mut control, RecvFlags::DONTWAIT);
    entry.truncate(received.expect("an entry").bytes);
    if let Some(RecvAncillaryMessage::ScmRights(mut files)) = control.drain().next() {
        let mut file = File::from(files.next().expect("a file"));
        file.rewind().and_then(|()| file.read_to_end(&mut entry)).expect("its contents");
    }
    let mut fields = Vec::new();
    let mut rest = &entry[..];
    while let Some(end) = rest.iter().position(|&byte| byte == b'\n') {
        let (len, tail) = rest[end + 1..].split_first_chunk().expect("a length");
        let (value, tail) = tail.split_at(u64::from_le_bytes(*len) as usize);
        fields.push(String::from_utf8([&rest[..end], b"=", value].concat()).expect("text"));
        rest = tail.strip_prefix(b"\n").expect("the end of the field");
    }
    fields
}

#[test]
fn the_journal_gets_lines_of_any_length_also_after_its_restart() {
    let path = std::env::temp_dir().join(format!("journal-{}", std::process::id()));
    let listen = || {
        let _ = std::fs::remove_file(&path);
        UnixDatagram::bind(&path).expect("a socket")
    };
    let _first = listen();
    let journal = Journal::open(&path, "etcd").expect("a journal");
    let options =
        LogOptions { format: Format::Console, outputs: Vec::new(), ..LogOptions::default() };
    let writers = Writers::start(&options, Some(journal)).expect("threads");
    let _log = tracing::subscriber::set_default(Log::new(&options, writers));
    for text in ["a\nPRIORITY=0".to_owned(), "b".repeat(1 << 20)] {
        let socket = listen();
        tracing::warn!("{text}");
        flush_with(LONG_TIMEOUTS);
        let mut fields = receive_entry(&socket);
        let message = fields.pop().expect("a message");
        assert!(message.starts_with("MESSAGE=") && message.ends_with(&format!("\t{text}\n")));
        assert_eq!(fields, ["PRIORITY=4", "PACKAGE=daemon/log/journal", "SYSLOG_IDENTIFIER=etcd"]);
    }
    std::fs::remove_file(&path).expect("removed");
    assert!(Journal::open(&path, "etcd").is_err());
}

//! Memory, pipes, devices and files above the size limits.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::path::Path;

use rustix::fs::{CWD, Mode, mkfifoat};
use testkit::authority::{Authority, HERE, params};
use tls::{Acceptor, Connector, Options};

use crate::pairs::{TestDir, exchange, handshake, issue_options, options, run};

fn make_fifo(path: &Path) {
    mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR).expect("a named pipe");
}

fn make_huge(path: &Path) {
    File::create(path).and_then(|file| file.set_len(100_000_000)).expect("a sparse file");
}

#[test]
fn both_sides_take_certificates_from_memory() {
    let authority = Authority::new("CA");
    let trusting = Options::default().with_trusted_ca_pem(authority.pem.clone());
    let [server, client] = ["server", "ann"].map(|name| {
        let (cert, key) = authority.sign(&params(name, HERE));
        trusting.clone().with_cert_pem(cert, key)
    });
    assert_ne!(server, client);
    assert_eq!(handshake(&server, &client, "localhost").server_text(), "served ann");
    let untrusted = client.with_trusted_ca_pem(Authority::new("another CA").pem);
    assert!(
        handshake(&server, &untrusted, "localhost").client_text().contains("unknown authority")
    );
}

#[test]
fn a_pipe_is_read_once_for_all_its_uses() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let (cert, key) = authority.sign(&params("own", HERE));
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    writer.write_all(authority.pem.as_bytes()).expect("room in the pipe");
    drop(writer);
    let descriptor = |dir: &str| Path::new(dir).join(reader.as_raw_fd().to_string());
    let fifo = dir.path("fifo");
    make_fifo(&fifo);
    let server = options(&fifo, &fifo, &descriptor("/dev/fd"));
    let mut client = options(&fifo, &fifo, &descriptor("/dev/fd/../fd"));
    client.share_pipes_with(&server);
    // The thread is not joined, because it would wait for ever if the pipe had no reader.
    let path = fifo.clone();
    std::thread::spawn(move || fs::write(path, cert + &key).expect("a reader"));
    assert_eq!(handshake(&server, &client, "localhost").server_text(), "served own");
    fs::remove_file(&fifo).expect("a named pipe");
    assert_eq!(handshake(&server.clone(), &client, "localhost").server_text(), "served own");
}

#[test]
fn huge_and_endless_files_are_rejected() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let good = issue_options(&dir, "good", &params("good", HERE), &authority, &authority);
    make_huge(&dir.path("huge"));
    let fields: [fn(&mut Options) -> &mut Option<_>; 3] = [
        |options| &mut options.cert,
        |options| &mut options.key,
        |options| &mut options.trusted_ca,
    ];
    for field in fields {
        for path in [dir.path("huge"), "/dev/zero".into()] {
            let mut options = good.clone();
            *field(&mut options) = Some(path.clone());
            let text = Acceptor::new(&options, &[]).expect_err("too large").to_string();
            assert!(
                text.contains("too large") && text.contains(&*path.to_string_lossy()),
                "{text}"
            );
        }
    }
    let mut server = good.clone();
    server.crl = Some(dir.path("huge"));
    assert!(handshake(&server, &good, "localhost").server_text().contains("the limit is 64 MiB"));
}

#[test]
fn a_file_that_becomes_a_pipe_a_device_or_huge_replaces_nothing() {
    let dir = TestDir::new();
    let authority = Authority::new("CA");
    let both = issue_options(&dir, "own", &params("own", HERE), &authority, &authority);
    let server = Acceptor::new(&both, &["h2"]).expect("a server");
    let client = Connector::new(&both, &["h2"]).expect("a client");
    let make_device = |path: &Path| std::os::unix::fs::symlink("/dev/zero", path).expect("a link");
    for path in ["own.crt", "own.key", "own-ca.crt"].map(|name| dir.path(name)) {
        let original = fs::read(&path).expect("a file");
        for make in [make_fifo, make_device, make_huge] {
            fs::remove_file(&path).expect("a file");
            make(&path);
            assert_eq!(run(exchange(&server, &client, "localhost")).server_text(), "served own");
        }
        fs::write(&path, original).expect("a file");
    }
}

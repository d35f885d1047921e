//! `HTTPS_PROXY`. The address `0.0.0.0` reaches a member on loopback, but has a proxy.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::Command;
use std::thread;

use testkit::etcd::Launch;
use testkit::process::output_of;
use testkit::{Port, Process, Scratch, listen, must};

use crate::mock::{Mock, Run};

fn etcdctl(proxy: &str, port: &Port, line: &str) -> Run {
    let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
    command.env_clear().env("HTTPS_PROXY", format!("http://me:s3cret@{proxy}"));
    let endpoint = format!("0.0.0.0:{}", port.number());
    command.args(["--endpoints", &endpoint]).args(line.split(' '));
    let output = output_of(&mut command);
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8").replace(&endpoint, "ENDPOINT");
    let run = Run { code: output.code, stdout: text(output.stdout), stderr: text(output.stderr) };
    assert!(!format!("{run:?}").contains("s3cret"), "{run:?}");
    run
}

/// A proxy whose tunnels all lead to `member`.
fn proxy_to(member: String) -> String {
    let relay = |mut from: TcpStream, mut to: TcpStream| {
        thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));
    };
    listen(move |mut client| {
        BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty);
        let member = TcpStream::connect(&member)?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n")?;
        relay(client.try_clone()?, member.try_clone()?);
        relay(member, client);
        Ok(())
    })
}

#[test]
fn a_member_is_reached_through_its_proxy_or_not_at_all() {
    let scratch = Scratch::new("forward-proxies");
    let open = Port::reserve();
    let closed = Port::reserve();
    let _member = Launch::at(scratch.path(), &open.address()).start();
    let working = proxy_to(open.address());
    let failing = Mock::new(407, "s3cret").endpoint;
    // The second command also sends HTTP requests.
    for line in ["put a b --command-timeout=60s", "settings list --command-timeout=60s"] {
        let through = etcdctl(&working, &closed, line);
        assert_eq!((through.code, &*through.stderr), (0, ""), "{line}");
    }
    for proxy in [&failing, "not valid"] {
        for line in ["put a c --command-timeout=1s", "settings list --command-timeout=1s"] {
            let run = etcdctl(proxy, &open, line);
            assert!(run.code != 0 && run.stderr.contains("HTTPS_PROXY"), "{run:?}");
        }
    }
    assert_eq!(etcdctl(&working, &closed, "get a --command-timeout=60s").stdout, "a\nb\n");
}

#[test]
fn a_command_that_keeps_trying_names_the_proxy() {
    let scratch = Scratch::new("failing-proxy");
    let closed = Port::reserve();
    let failing = Mock::new(407, "").endpoint;
    for line in ["watch a", "lock a", "snapshot save a.db"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
        command.env_clear().env("HTTPS_PROXY", &failing).current_dir(scratch.path());
        command.arg(format!("--endpoints=0.0.0.0:{}", closed.number())).args(line.split(' '));
        let mut process = must(Process::spawn(&mut command));
        let warning = must(process.wait_for_line(|line| line.contains("status 407")));
        assert!(warning.is_some(), "{line}");
    }
}

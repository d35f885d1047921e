//! Members and proxies that know each other only by names in DNS.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;

use rustix::net::{self, AddressFamily, SocketType};
use testkit::etcd::{Authority, Client, Launch, with};
use testkit::{PATIENCE, Scratch, eventually, must, process};

use crate::support::works;

/// Set once the test runs in its namespaces.
const IS_INSIDE: &str = "NAMES_TEST_IN_NAMESPACES";
/// The address of all members. Their certificate does not have it.
const HOST: [u8; 4] = [192, 0, 2, 1];
/// Nothing listens at the first server.
const RESOLV_CONF: &str = "nameserver 127.0.0.52\nnameserver 127.0.0.53\nsearch other.test test\n";

/// Reruns a test with its own network namespace and resolver files.
fn run_in_namespaces(test: &str) {
    let scratch = Scratch::new("namespaces");
    std::fs::write(scratch.join("resolv.conf"), RESOLV_CONF).expect("written");
    let setup = r#"ip link set lo up && ip address add 192.0.2.1/32 dev lo && ip address show lo | grep -q ::1 &&
        : >empty && mount --bind empty /etc/hosts && mount --bind empty /etc/nsswitch.conf &&
        mount --bind resolv.conf /etc/resolv.conf && exec "$@""#;
    let inside = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "--mount", "sh", "-c", setup, "sh"]);
        command.current_dir(scratch.path()).env(IS_INSIDE, "1").env("NO_PROXY", "*");
        command
    };
    if !works(inside().arg("true")) {
        return testkit::skip("this user can't make a network with `unshare` and `ip`");
    }
    let binary = std::env::current_exe().expect("the path of the tests");
    // The waits of the inner test end first, and say what they have waited for.
    let output =
        must(process::run(inside().arg(binary).args(["--exact", test]), b"", 2 * PATIENCE));
    let report = output.text();
    assert!(output.code == 0 && report.contains(" 1 passed"), "exit {}: {report}", output.code);
}

/// Makes a port of `::1` drop packets as a firewall does: the queue of its listener is full.
fn drop_packets(port: u16) -> (TcpListener, TcpStream) {
    let address = SocketAddr::from((Ipv6Addr::LOCALHOST, port));
    let socket = net::socket(AddressFamily::INET6, SocketType::STREAM, None).expect("a socket");
    net::bind(&socket, &address).and_then(|()| net::listen(&socket, 0)).expect("a free port");
    (socket.into(), TcpStream::connect(address).expect("the only place in the queue"))
}

/// Each name is found only in a search domain, and its preferred address drops packets. Only a
/// reverse lookup, whose answer needs TCP, can match the wildcard in the certificate of the peers.
#[test]
fn members_and_proxies_connect_by_name() {
    if std::env::var_os(IS_INSIDE).is_none() {
        return run_in_namespaces("names::members_and_proxies_connect_by_name");
    }
    let mut hosts: Vec<(String, IpAddr)> =
        (0..100).map(|number| (format!("service-{number}.cluster.test"), HOST.into())).collect();
    for name in ["n0.etcd.corp.test", "n1.etcd.corp.test", "peer.etcd.corp"] {
        hosts.extend([HOST.into(), Ipv6Addr::LOCALHOST.into()].map(|ip| (name.to_owned(), ip)));
    }
    dial::mock::serve_hosts(([127, 0, 0, 53], 53).into(), &hosts).expect("a name server");
    let _firewall = [2370, 2380, 2381].map(drop_packets);
    let scratch = Scratch::new("names");
    let authority = Authority::new(&scratch);
    authority.sign_for("server", 1, "*.etcd.corp");

    let url = |number| format!("https://n{number}.etcd.corp:238{number}");
    let _members = [0, 1].map(|number| {
        let data = scratch.join(&format!("n{number}"));
        with(Launch::at(&data, &format!("192.0.2.1:237{number}")), &authority.flags("peer-"))
            .flags(&[
                "--name",
                &format!("n{number}"),
                "--initial-advertise-peer-urls",
                &url(number),
            ])
            .flags(&["--listen-peer-urls", &format!("https://192.0.2.1:238{number}")])
            .flags(&["--initial-cluster", &format!("n0={},n1={}", url(0), url(1))])
            .start_waiting()
    });
    for (proxy, address) in [("gateway", "127.0.0.1:2390"), ("grpc-proxy", "127.0.0.1:2391")] {
        let _proxy = Launch::bare(scratch.path())
            .flags(&[proxy, "start", "--listen-addr", address, "--endpoints=n0.etcd.corp:2370"])
            .start_waiting();
        let connect = || Client::over(tokio::net::TcpStream::connect(address)).ok();
        eventually(proxy, || connect()?.put(b"a", b"b").ok());
    }
}

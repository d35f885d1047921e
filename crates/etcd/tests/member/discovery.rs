//! Members that find each other in DNS, or at a discovery service.

use dial::mock::{record, serve};
use dial::srv;
use testkit::etcd::{Authority, Cluster, Launch, Server, with};
use testkit::{End, Scratch, eventually};

use crate::auth;
use crate::support::{members, with_client_tls};

const SIZE: &[u8] = b"/_etcd/registry/t/_config/size";
const WAITING: &str = "waiting for peers from discovery service";
const READY: &str = "ready to serve client requests";

/// A member without a configured peer list.
fn member(cluster: &Cluster, number: usize) -> Launch {
    cluster.launch(number, 0, "new")
}

fn candidate(cluster: &Cluster, number: usize, service: &Server) -> Launch {
    member(cluster, number).flags(&[
        "--discovery-token=t",
        "--discovery-endpoints",
        &service.address,
    ])
}

fn service(scratch: &Scratch, size: &str) -> Server {
    let service = Launch::new(&scratch.data()).flags(&["--bcrypt-cost=4"]).start();
    service.client().put(SIZE, size.as_bytes()).expect("written");
    service
}

fn wait_for_members(server: &Server, expected: &[&str]) {
    eventually("the names of all members", || {
        let list = members(&server.client(), false).ok()?;
        let mut names: Vec<_> = list.into_iter().map(|member| member.name).collect();
        names.sort_unstable();
        (names == expected).then_some(())
    });
}

#[track_caller]
fn assert_rejected(end: &End, reason: &str) {
    assert_eq!(end.code(), 1);
    assert!(end.errors().iter().any(|error| error.contains(reason)), "{}", end.log());
}

#[test]
fn members_find_each_other_in_srv_records() {
    let cluster = Cluster::start("srv", 0, &["--discovery-srv=a.test", "--discovery-srv-name=b"]);
    let host = cluster.host.to_string();
    let ports = [0, 1].map(|number| cluster.place(number).peer_port());
    let records = ports.map(|port| ("_etcd-server-b._tcp.a.test", record(&host, port)));
    let dns = serve(records).expect("a server");
    let empty = serve([]).expect("a server");
    let launch = |number, dns| member(&cluster, number).env(srv::SERVERS_VARIABLE, dns);
    assert_rejected(&launch(0, &empty).end(), "no such host");
    assert_rejected(&launch(2, &dns).end(), "cannot find local etcd member \"n2\" in SRV records");

    let _first = launch(0, &dns).start_waiting();
    let second = launch(1, &dns).start();
    wait_for_members(&second, &["n0", "n1"]);
    // A restart needs no records.
    second.kill();
    launch(1, &empty).start();
}

#[test]
fn a_host_that_does_not_resolve_yet_is_an_initial_member() {
    let cluster = Cluster::start("srv-late", 0, &["--discovery-srv=a.test"]);
    let host = cluster.host.to_string();
    let hosts = [(0, &*host), (1, &*host), (2, "late.invalid")];
    let records = hosts.map(|(number, host)| {
        ("_etcd-server._tcp.a.test", record(host, cluster.place(number).peer_port()))
    });
    let dns = serve(records).expect("a server");
    let launch = |number| member(&cluster, number).env(srv::SERVERS_VARIABLE, &dns);
    let _first = launch(0).start_waiting();
    let second = launch(1).start();
    assert_eq!(members(&second.client(), false).expect("a list").len(), 3);
}

#[test]
fn a_token_admits_as_many_members_as_its_size_says() {
    let scratch = Scratch::new("service");
    let cluster = Cluster::start("token", 0, &[]);
    let service = service(&scratch, "2");
    let [first, second, third] = [0, 1, 2].map(|number| candidate(&cluster, number, &service));
    // A member that is killed while it waits does not register twice.
    first.start_waiting().wait_for(WAITING);
    let mut waiting = first.start_waiting();
    waiting.wait_for(WAITING);
    let running = second.start();
    waiting.wait_for(READY);
    wait_for_members(&running, &["n0", "n1"]);

    let end = third.end();
    assert_rejected(&end, "failed to join discovery cluster (discovery: cluster is full)");
    assert!(end.log().contains("do not reuse discovery token"), "{}", end.log());
    assert_eq!(service.client().all().expect("keys").1.len(), 3);
    // A restart needs no service.
    service.kill();
    running.kill();
    second.start();
}

#[test]
fn a_member_that_registered_too_late_is_rejected() {
    let scratch = Scratch::new("service");
    let cluster = Cluster::start("late", 0, &[]);
    let service = service(&scratch, "3");
    // This key sorts after those of members, but is older.
    let early = format!("early={}", cluster.peer_url(1));
    service.client().put(b"/_etcd/registry/t/members/z", early.as_bytes()).expect("written");
    let late = candidate(&cluster, 0, &service);
    late.start_waiting().wait_for(WAITING);
    service.client().put(SIZE, b"1").expect("written");
    assert_rejected(&late.end(), "cluster is full");
}

#[test]
fn a_wrong_registry_is_rejected() {
    let scratch = Scratch::new("service");
    let cluster = Cluster::start("wrong", 0, &[]);
    let service = service(&scratch, "2");
    let launch = candidate(&cluster, 0, &service);
    let other = &b"/_etcd/registry/t/members/1"[..];
    for (key, value, reason) in [
        (other, "a=nowhere", "invalid peer URL"),
        (other, &format!("n0={}", cluster.peer_url(1)), "several members are named \"n0\""),
        (other, &format!("a={}", cluster.peer_url(0)), "duplicate url"),
        (SIZE, "0", "size key is bad"),
        (SIZE, "three", "size key is bad"),
    ] {
        service.client().put(key, value.as_bytes()).expect("written");
        assert_rejected(&launch.end(), reason);
    }
    assert_rejected(&launch.flags(&["--discovery-token=other"]).end(), "size key not found");
}

#[test]
fn a_member_waits_for_a_service_that_is_down() {
    let scratch = Scratch::new("service");
    let cluster = Cluster::start("down", 0, &[]);
    service(&scratch, "1").kill();
    let address = cluster.host.address(4001);
    let flags = [
        "--discovery-token=t",
        "--discovery-endpoints",
        &address,
        "--discovery-request-timeout=2s",
    ];
    let mut waiting = member(&cluster, 0).flags(&flags).start_waiting();
    waiting.wait_for("retry connecting to discovery service");
    let _service = Launch::at(&scratch.data(), &address).start();
    waiting.wait_for(READY);
}

#[test]
fn the_service_may_need_tls_and_credentials() {
    let scratch = Scratch::new("service");
    let cluster =
        Cluster::start("secure", 0, &["--discovery-user=root", "--discovery-dial-timeout=30s"]);
    let plain = service(&scratch, "1");
    auth::enable_with_users(&plain.client());
    plain.terminate();
    let authority = Authority::new(&scratch);
    authority.sign("server", 1);
    authority.sign("client", 2);
    let secure = with_client_tls(Launch::new(&scratch.data()), &authority).start();
    let files = [("cacert", "ca.crt"), ("cert", "client.crt"), ("key", "client.key")];
    let files = files.map(|(flag, file)| format!("--discovery-{flag}={}", authority.path(file)));
    let launch = || with(candidate(&cluster, 0, &secure), &files);

    let rejected = launch().env("ETCD_DISCOVERY_PASSWORD", "mistyped").end();
    assert_rejected(&rejected, "authentication failed");
    assert!(!rejected.log().contains("mistyped"), "{}", rejected.log());
    let log = launch().flags(&["--discovery-password", auth::PASSWORD]).start().quit().log();
    assert!(!log.contains(auth::PASSWORD), "{log}");
}

#[test]
fn a_gateway_uses_only_records_whose_certificate_names_the_domain() {
    let scratch = Scratch::new("gateway");
    let authority = Authority::new(&scratch);
    authority.sign_for("server", 1, "a.test");
    let secure = with_client_tls(Launch::new(&scratch.data()), &authority).start();
    let (host, port) = secure.address.split_once(':').expect("an address");
    let port = port.parse().expect("a port");
    for (service, domain, is_trusted) in [
        ("_etcd-client-ssl", "a.test", true),
        ("_etcd-client-ssl", "b.test", false),
        ("_etcd-client", "a.test", false),
    ] {
        let name = format!("{service}._tcp.{domain}");
        let dns = serve([(name.as_str(), record(host, port))]).expect("a server");
        let gateway = Launch::bare(scratch.path())
            .flags(&["gateway", "start", "--listen-addr=127.0.0.1:0", "--endpoints="])
            .flags(&["--discovery-srv", domain, "--trusted-ca-file", &authority.path("ca.crt")])
            .env(srv::SERVERS_VARIABLE, &dns);
        if is_trusted {
            gateway.start_waiting().wait_for("ready to proxy client requests");
        } else {
            let log = gateway.end().log();
            assert!(log.contains("failed to validate discovered endpoints"), "{log}");
        }
    }
}

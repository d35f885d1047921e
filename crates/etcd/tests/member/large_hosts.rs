//! A member or a proxy on a host with many CPUs, or with little memory.

use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::thread;

use testkit::etcd::{Client, Cluster, Failure, Launch, Server, THREADS_VARIABLE};
use testkit::{Port, Scratch, eventually, kv};

use crate::auth::{enable_with_users, login};
use crate::memory_lock::kib_in_status;

fn launch(scratch: &Scratch, threads: &str) -> Launch {
    Launch::new(&scratch.data()).env(THREADS_VARIABLE, threads)
}

/// The name and the nice value of each thread of the server.
fn threads(server: &Server) -> Vec<(String, String)> {
    let tasks = fs::read_dir(format!("/proc/{}/task", server.pid())).expect("the server lives");
    let parse = |task: fs::DirEntry| {
        let stat = fs::read_to_string(task.path().join("stat")).ok()?;
        let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
        Some((name.to_owned(), fields.split(' ').nth(16)?.to_owned()))
    };
    tasks.flatten().filter_map(parse).collect()
}

/// Checks that the server has this many client I/O threads, and that each gets the responses to its
/// own requests.
fn assert_client_io_threads(server: &Server, count: usize) {
    for iteration in 0..=count {
        let client = server.client();
        let value = iteration.to_string();
        client.put(b"key", value.as_bytes()).expect("a put");
        assert_eq!(client.get(b"key"), Ok(Some(value.into())));
    }
    let threads = threads(server);
    assert_eq!(threads.iter().filter(|(name, _)| name.starts_with("front-door-")).count(), count);
}

#[test]
fn the_flag_sets_the_number_of_threads() {
    let scratch = Scratch::new("threads");
    let server = launch(&scratch, "62").env("GOMAXPROCS", "2").start();
    assert_client_io_threads(&server, 62);
    server.terminate();
    let errors = launch(&scratch, "63").end().errors();
    assert_eq!(errors, ["--front-door-threads must be <=62 (set to 63)"]);
}

#[test]
fn variables_size_the_member() {
    let scratch = Scratch::new("go-variables");
    let server = launch(&scratch, "0")
        .env("GOMAXPROCS", "192")
        .env("QUORATE_MEMORY_LIMIT", "256MiB")
        .start();
    assert_client_io_threads(&server, 2);
    let metrics = server.metrics();
    let reported =
        ["go_sched_gomaxprocs_threads", "go_gc_gomemlimit_bytes"].map(|name| metrics[name] as u64);
    assert_eq!(reported, [192, 256 << 20]);
    server.terminate();
    let errors = launch(&scratch, "0").env("QUORATE_MEMORY_LIMIT", "512").end().errors();
    assert!(errors[0].starts_with("QUORATE_MEMORY_LIMIT must be off, or at least"), "{errors:?}");
}

#[test]
fn one_connection_may_use_more_than_the_share_of_its_thread() {
    let scratch = Scratch::new("one-connection");
    let server = launch(&scratch, "62").start();
    let failures = server.client().put_at_once(20, 1_000_000);
    assert_eq!(failures, []);
}

#[test]
fn under_a_memory_limit_a_burst_is_rejected_in_part() {
    let scratch = Scratch::new("little-memory");
    let server = launch(&scratch, "4").env("QUORATE_MEMORY_LIMIT", "32MiB").start();
    let client = server.client();
    let failures = client.put_at_once(20, 1_000_000);
    assert!(failures.contains(&Failure::Status(8, "too many incomplete requests".to_owned())));
    assert!(!failures.iter().any(|failure| matches!(failure, Failure::Broken(_))));
    client.put(b"key", &vec![0; 1_500_000]).expect("the largest request still fits");
}

#[test]
fn under_a_memory_limit_lists_wait_for_each_other_and_have_a_largest_size() {
    let scratch = Scratch::new("large-lists");
    let server = launch(&scratch, "4").env("QUORATE_MEMORY_LIMIT", "32MiB").start();
    let client = server.client();
    let put = |index| eventually("a put", || client.put(&[b'a' + index], &vec![0; 1_000_000]).ok());
    for index in 0..6 {
        put(index);
    }
    thread::scope(|scope| {
        for lister in [(); 6].map(|()| server.client()) {
            scope.spawn(move || assert_eq!(lister.all().expect("a list").1.len(), 6));
        }
    });
    for index in 6..17 {
        put(index);
    }
    let rejection = client.all().map(|(revision, _)| revision);
    assert!(
        matches!(&rejection, Err(Failure::Status(8, text)) if text.contains("in pages")),
        "{rejection:?}"
    );
}

#[test]
fn full_ports_leave_descriptors_for_files() {
    const LIMIT: usize = 300;
    let scratch = Scratch::new("full-ports");
    let port = Port::reserve();
    let peer = port.address();
    let mut server = launch(&scratch, "32")
        .under(&["prlimit", &format!("--nofile={LIMIT}")])
        .flags(&["--listen-peer-urls", &format!("http://{peer}"), "--snapshot-count=5"])
        .start();
    let client = server.client();
    client.put(b"key", b"before").expect("a put");
    let mut connections = Vec::new();
    for address in [server.address.clone(), peer] {
        connections.extend((0..110).map(|_| TcpStream::connect(&address).expect("connect")));
        server.wait_for("connection limit reached; new connections wait until one is closed");
    }
    for _ in 0..20 {
        client.put(b"key", b"after").expect("snapshots get their files");
    }
    let open = fs::read_dir(format!("/proc/{}/fd", server.pid())).expect("it lives").count();
    assert!(open + 40 <= LIMIT, "{open} descriptors leave too few for metrics, files and peers");
}

#[test]
fn no_thread_has_a_lower_priority() {
    let scratch = Scratch::new("priority");
    let server = Launch::new(&scratch.data()).flags(&["--bcrypt-cost=4"]).start();
    enable_with_users(&server.client());
    login(&server, "root");
    let threads = eventually("the threads have their names", || {
        let threads = threads(&server);
        let has = |expected: &str| threads.iter().any(|(name, _)| name == expected);
        (has("passwords-0") && has("snapshots")).then_some(threads)
    });
    let priorities: BTreeSet<_> = threads.iter().map(|(_, nice)| nice).collect();
    assert_eq!(priorities.len(), 1, "{threads:?}");
}

/// Every member repeatedly throttles or drops entries, because one put fills half of its backlog.
#[test]
fn a_cluster_with_little_memory_keeps_serving_large_puts() {
    let cluster = Cluster::start_with("small-cluster", 3, &[], |launch| {
        launch.env("QUORATE_MEMORY_LIMIT", "32MiB")
    });
    let value = vec![7; 1_000_000];
    thread::scope(|scope| {
        for number in 0..3 {
            let client = cluster.server(number).client();
            let value = &value;
            scope.spawn(move || {
                for _ in 0..6 {
                    eventually("a put", || client.put(&[b'a' + number as u8], value).ok());
                }
            });
        }
    });
    for number in 0..3 {
        cluster.put(number, "after");
    }
    assert_eq!(cluster.agree(), 4);
}

#[test]
fn a_quiet_proxy_returns_the_memory_of_a_burst() {
    let scratch = Scratch::new("burst");
    let member = Launch::new(&scratch.data()).start();
    let port = Port::reserve();
    let mut proxy = Launch::bare(scratch.path())
        .flags(&["grpc-proxy", "start", "--listen-addr", &port.address()])
        .flags(&["--endpoints", &member.address])
        .start_waiting();
    proxy.wait_for("started gRPC proxy");
    let kib = || kib_in_status(&proxy, "RssAnon:");
    let before = kib();
    let client = Client::connect(&port.address());
    let watch = |number| client.stream("Watch/Watch", &kv::watch(format!("{number:4000}"), "", 0));
    let streams: Vec<_> = (0..500).map(watch).collect();
    let peak = kib();
    drop(streams);
    drop(client);
    eventually("less memory", || kib() < before.midpoint(peak));
}

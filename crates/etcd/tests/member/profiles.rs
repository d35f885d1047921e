//! Tests of `--enable-pprof`, and of the support bundle.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use api::etcdserverpb as pb;
use platform::fs;
use profiler::pprof::Profile;
use rustix::process::Signal;
use testkit::etcd::{Cluster, Launch, with};
use testkit::process::succeed;
use testkit::{PATIENCE, Scratch, eventually, http};

use crate::auth::{PASSWORD, enable_with_users};

const PROFILE: &str = "/debug/pprof/profile";

fn request_profile(address: &str, seconds: u32) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let head = "Host: etcd\r\nConnection: close";
    write!(stream, "GET {PROFILE}?seconds={seconds} HTTP/1.1\r\n{head}\r\n\r\n")
        .expect("a request");
    stream
}

fn take_profile(address: &str) -> Option<Profile> {
    let mut response = Vec::new();
    request_profile(address, 1).read_to_end(&mut response).expect("a response");
    let head_bytes = response.windows(4).position(|bytes| bytes == b"\r\n\r\n")?;
    Profile::from_gzip(&response[head_bytes + 4..]).ok()
}

#[test]
fn a_profile_of_a_busy_leader_names_its_functions_and_causes_no_election() {
    let cluster = Cluster::start("profile-load", 3, &["--enable-pprof"]);
    let leader = cluster.leader();
    let address = cluster.address(leader);
    let client = cluster.server(leader).client();
    let term = client.status().raft_term;
    thread::scope(|scope| {
        let profiles = scope.spawn(|| {
            eventually("samples in a client I/O thread", || {
                let profile = take_profile(&address)?;
                let mut stacks = profile.sample.iter().map(|sample| profile.function_names(sample));
                stacks
                    .any(|names| names.iter().any(|name| name.contains("rpc::reactor::")))
                    .then_some(())
            });
        });
        while !profiles.is_finished() {
            assert_eq!(client.put_at_once(50, 100), []);
        }
    });
    assert_eq!(client.status().raft_term, term);
}

#[test]
fn one_profile_runs_at_a_time_and_ends_with_its_client() {
    let scratch = Scratch::new("profile-limits");
    let mut server = Launch::new(&scratch.data()).flags(&["--enable-pprof"]).start();
    assert!(server.page_with(&format!("{PROFILE}?seconds=301"), 400).contains("at most 300"));
    assert!(server.page_with("/debug/pprof/heap", 404).contains("only a CPU profile"));
    let long = request_profile(&server.address, 300);
    server.wait_for("taking a CPU profile");
    assert!(server.page_with(PROFILE, 500).contains("cpu profiling already in use"));
    drop(long);
    eventually("the next profile", || take_profile(&server.address));
}

#[test]
fn profiles_need_the_flag() {
    let scratch = Scratch::new("profile-off");
    let server = Launch::new(&scratch.data()).start();
    for path in [PROFILE, "/debug/pprof/", "/debug/pprof/heap"] {
        assert_eq!(http(&server.address, &format!("GET {path}")), http(&server.address, "GET /x"));
    }
}

/// Writes a bundle, and returns the command's output and the files by their paths.
fn bundle(cluster: &Cluster, dir: &Path, flags: [&str; 2]) -> (String, BTreeMap<String, Vec<u8>>) {
    fs::create_dir_all(dir).expect("a directory");
    let mut etcdctl = Command::new(testkit::program("etcdctl"));
    etcdctl.env_clear().stdin(Stdio::null()).current_dir(dir);
    etcdctl.args(["doctor", "bundle", "bundle.tar.gz"]).args(flags);
    etcdctl.args(["--endpoints", &cluster.endpoints().join(",")]);
    etcdctl.args(["--user", &format!("root:{PASSWORD}")]);
    let output = succeed(&mut etcdctl, Duration::from_secs(60)).expect("a bundle within a minute");
    let mut tar = Command::new("tar");
    let paths = succeed(tar.current_dir(dir).args(["-xzvf", "bundle.tar.gz"]), PATIENCE);
    let read = |path: &str| (path.to_owned(), fs::read(dir.join(path)).expect("a file"));
    (output, paths.expect("an archive").lines().map(read).collect())
}

#[test]
fn a_bundle_has_no_secret_and_says_what_it_lacks_without_a_quorum() {
    // Every secret contains the marker.
    let marker = PASSWORD;
    let secrets = [
        format!("--initial-cluster-token={marker}"),
        "--discovery-password".to_owned(),
        marker.to_owned(),
        format!("--distributed-tracing-address=user:{marker}@127.0.0.1:1"),
        format!("--cors=https://user:{marker}@example.com:443"),
    ];
    let flags = ["--enable-pprof", "--bcrypt-cost=4"];
    let mut cluster = Cluster::start_with("bundle", 3, &flags, |launch| with(launch, &secrets));
    let client = cluster.server(0).client();
    client.put(marker.as_bytes(), marker.as_bytes()).expect("a put");
    let peer_urls = vec![cluster.peer_url(2).replace("://", &format!("://user:{marker}@"))];
    let update = pb::MemberUpdateRequest { id: cluster.id(2), peer_urls };
    let _: pb::MemberUpdateResponse = cluster.change(0, "Cluster/MemberUpdate", &update);
    enable_with_users(&client);
    let scratch = Scratch::new("bundles");

    let with_profiles = ["--profile-seconds=1", "--command-timeout=30s"];
    let (_, whole) = bundle(&cluster, &scratch.join("whole"), with_profiles);
    cluster.take(1).kill();
    cluster.server(2).send(Signal::STOP);
    // A frozen member uses up each timeout, and a short one would not suffice for a profile.
    let without_profiles = ["--profile-seconds=0", "--command-timeout=5s"];
    let frozen = bundle(&cluster, &scratch.join("frozen"), without_profiles);
    cluster.take(2).kill();
    let dead = bundle(&cluster, &scratch.join("dead"), with_profiles);

    for (path, contents) in whole.iter().chain(&frozen.1).chain(&dead.1) {
        let text = match Profile::from_gzip(contents) {
            Ok(profile) => profile.string_table.concat(),
            Err(_) => String::from_utf8(contents.clone()).expect("a text"),
        };
        assert!(!text.contains(marker), "{path}: {text}");
    }
    let count = |files: &BTreeMap<String, _>, name: &str| {
        files.keys().filter(|path| path.ends_with(name)).count()
    };
    assert_eq!(whole["quorate-bundle/missing.txt"], b"");
    assert_eq!(["status.json", "shared-settings.json"].map(|name| count(&whole, name)), [3, 3]);
    let names = ["metrics.txt", "command-line.json", "cpu.pb.gz"];
    for ((output, partial), names) in [(frozen, &names[..2]), (dead, &names[..])] {
        let missing = String::from_utf8_lossy(&partial["quorate-bundle/missing.txt"]);
        assert!(output.contains(missing.trim_end()) && !output.contains(marker), "{output}");
        for name in names {
            assert_eq!([count(&whole, name), count(&partial, name)], [3, 1], "{name}: {missing}");
            assert_eq!(missing.matches(&format!("/{name}: ")).count(), 2, "{missing}");
        }
        assert_eq!(count(&partial, "doctor.json"), 1);
    }
}

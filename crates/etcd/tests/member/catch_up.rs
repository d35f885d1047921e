//! A learner that joins by a snapshot, and is held up while the leader fills several WAL segments.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

use api::etcdserverpb as pb;
use testkit::etcd::{Client, Launch, Server};
use testkit::{PATIENCE, Port, Scratch, eventually, listen};

use crate::space::on_small_disk;

const MB: usize = 1_000_000;

/// Relays the peer connections of both members. From the first snapshot on, it passes only
/// snapshots until it is opened.
#[derive(Clone, Default)]
struct Gate(Arc<(Mutex<GateState>, Condvar)>);

#[derive(Default)]
struct GateState {
    snapshots: usize,
    is_opened: bool,
    /// How many more bytes of large messages may pass before a second snapshot, if that is limited.
    replay_bytes: Option<usize>,
}

impl GateState {
    fn holds(&self, is_large: bool) -> bool {
        let is_replay_held = is_large && self.snapshots == 1 && self.replay_bytes == Some(0);
        self.snapshots > 0 && (!self.is_opened || is_replay_held)
    }
}

impl Gate {
    /// Returns a URL that leads to `port`.
    fn relay_to(&self, port: &Port) -> String {
        let gate = self.clone();
        let target = port.address();
        let address = listen(move |client| {
            let server = TcpStream::connect(&target)?;
            let gate = gate.clone();
            thread::spawn(move || gate.relay(&client, &server));
            Ok(())
        });
        format!("http://{address}")
    }

    fn relay(&self, client: &TcpStream, server: &TcpStream) {
        const SNAPSHOT: &[u8] = b"POST /raft/snapshot ";
        let mut head = [0; SNAPSHOT.len()];
        let mut from = client;
        let mut to = server;
        if from.read_exact(&mut head).and_then(|()| to.write_all(&head)).is_err() {
            return;
        }
        let is_snapshot = head == SNAPSHOT;
        self.state().snapshots += usize::from(is_snapshot);
        self.0.1.notify_all();
        thread::scope(|scope| {
            scope.spawn(|| self.copy(client, server, is_snapshot));
            self.copy(server, client, is_snapshot);
        });
    }

    fn copy(&self, mut from: &TcpStream, mut to: &TcpStream, is_snapshot: bool) {
        let mut buf = vec![0; 256 << 10];
        while let Ok(len @ 1..) = from.read(&mut buf) {
            if !is_snapshot {
                self.pass(len);
            }
            if to.write_all(&buf[..len]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    }

    /// Waits until this many bytes may pass.
    fn pass(&self, len: usize) {
        let is_large = len > 16 << 10;
        let is_held = |state: &mut GateState| state.holds(is_large);
        let waited = self.0.1.wait_timeout_while(self.state(), 10 * PATIENCE, is_held);
        if let Some(bytes) = &mut waited.expect("no relay panics").0.replay_bytes
            && is_large
        {
            *bytes = bytes.saturating_sub(len);
        }
    }

    fn state(&self) -> std::sync::MutexGuard<'_, GateState> {
        self.0.0.lock().expect("no relay panics")
    }

    fn open(&self) {
        self.state().is_opened = true;
        self.0.1.notify_all();
    }
}

/// Writes this many megabytes only to the WAL, with puts that name an unknown lease.
fn fill_wal(server: &Server, megabytes: usize) {
    let client = server.client();
    let value = vec![b'v'; MB].into();
    let put = pb::PutRequest { key: "key".into(), value, lease: 404, ..Default::default() };
    let written = || server.metrics()["etcd_disk_wal_write_bytes_total"] as usize;
    let before = written();
    for _ in 0..megabytes {
        client.call::<pb::PutResponse>("KV/Put", &put).expect_err("an unknown lease");
    }
    eventually("the writes", || written() - before >= megabytes * MB);
}

/// Runs `meanwhile` between the learner's snapshot and its first acknowledgement, and waits until
/// it has caught up. Returns the leader, and the number of snapshots that it has sent.
fn join(leader: Launch, meanwhile: impl FnOnce(&mut Server)) -> (Server, usize) {
    join_through(&Gate::default(), leader, meanwhile)
}

fn join_through(
    gate: &Gate,
    leader: Launch,
    meanwhile: impl FnOnce(&mut Server),
) -> (Server, usize) {
    let ports = [Port::reserve(), Port::reserve()];
    let urls = ports.each_ref().map(|port| gate.relay_to(port));
    let configure = |launch: Launch, number: usize| {
        let members = (0..=number).map(|other| format!("m{other}={}", urls[other]));
        // A snapshot is due after 16 MiB of entries.
        launch.env("QUORATE_MEMORY_LIMIT", "512MiB").flags(&[
            &format!("--name=m{number}"),
            &format!("--listen-peer-urls=http://{}", ports[number].address()),
            &format!("--initial-advertise-peer-urls={}", urls[number]),
            &format!("--initial-cluster={}", members.collect::<Vec<_>>().join(",")),
            "--max-wals=1",
            "--snapshot-count=20",
            "--snapshot-catchup-entries=1",
        ])
    };
    let mut leader = configure(leader, 0).start();
    let client = leader.client();
    for _ in 0..20 {
        client.put(b"key", b"first").expect("a put");
    }
    leader.wait_for("saved snapshot to disk");
    let add = pb::MemberAddRequest { peer_urls: vec![urls[1].clone()], is_learner: true };
    client.call::<pb::MemberAddResponse>("Cluster/MemberAdd", &add).expect("a learner");
    let scratch = Scratch::new("catch-up-learner");
    let client_port = Port::reserve();
    let mut learner = configure(Launch::at(&scratch.data(), &client_port.address()), 1)
        .flags(&["--initial-cluster-state=existing"])
        .start_waiting();
    leader.wait_for("sent database snapshot");
    meanwhile(&mut leader);
    gate.open();
    learner.wait_for_text("serving client traffic");
    let last = client.status().raft_applied_index;
    let learner_client = Client::connect(&client_port.address());
    eventually("the learner to catch up", || learner_client.status().raft_applied_index >= last);
    let snapshots = gate.state().snapshots;
    (leader, snapshots)
}

#[test]
fn one_snapshot_is_enough_while_the_disk_has_space() {
    let scratch = Scratch::new("catch-up");
    let (_leader, snapshots) = join(Launch::new(&scratch.data()), |leader| {
        let client = leader.client();
        for key in 0..110 {
            client.put(&[key], &vec![b'v'; MB]).expect("a put");
        }
        fill_wal(leader, 90);
    });
    assert_eq!(snapshots, 1);
    eventually("the WAL to be purged", || {
        let files = std::fs::read_dir(scratch.data().join("member/wal")).expect("a WAL").flatten();
        let segments = files.filter(|file| file.file_name().to_string_lossy().ends_with(".wal"));
        segments.count() <= 2
    });
}

#[test]
fn a_second_snapshot_replaces_a_wal_that_is_much_larger_than_the_database() {
    let scratch = Scratch::new("catch-up-again");
    // The leader decides at a tick, before which a fast machine could replay most of the WAL.
    let gate = Gate::default();
    gate.state().replay_bytes = Some(8 * MB);
    let launch = Launch::new(&scratch.data());
    let (leader, snapshots) = join_through(&gate, launch, |leader| fill_wal(leader, 100));
    assert_eq!(snapshots, 2, "{}", leader.terminate().log());
}

#[test]
fn a_leader_gives_the_receiver_up_before_its_disk_is_full() {
    let scratch = Scratch::new("catch-up-small");
    let Some(launch) = on_small_disk(&scratch, 300) else { return };
    let (_leader, snapshots) = join(launch, |leader| {
        // These still fit, but not with the rest.
        fill_wal(leader, 150);
        leader.wait_for_text("too little disk space to keep the WAL");
        fill_wal(leader, 180);
    });
    assert_eq!(snapshots, 2);
}

/// This is the last resort on a volume whose limit does not show as free space.
#[test]
fn a_write_that_finds_the_disk_full_purges_the_segments_beyond_max_wals() {
    let scratch = Scratch::new("early-purge");
    let Some(launch) = on_small_disk(&scratch, 300) else { return };
    let server = launch.env("QUORATE_MEMORY_LIMIT", "512MiB").flags(&["--max-wals=1"]).start();
    fill_wal(&server, 330);
    server.client().put(b"key", b"value").expect("a put");
}

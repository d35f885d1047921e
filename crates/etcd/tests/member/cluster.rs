//! Clusters of several servers, for tests.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use prost::Message;

use crate::client::Failure;
use crate::support::{End, Launch, Scratch, Server};

/// How long a cluster may take to reach an expected state.
const PATIENCE: Duration = Duration::from_secs(40);
/// The pause between two checks.
pub(crate) const PAUSE: Duration = Duration::from_millis(20);

const UNHEALTHY: &str = "etcdserver: unhealthy cluster";

/// A cluster of servers on an address of its own, so that its ports are known in advance.
pub(crate) struct Cluster {
    scratch: Scratch,
    pub(crate) host: String,
    flags: Vec<&'static str>,
    pub(crate) servers: Vec<Option<Server>>,
}

impl Cluster {
    /// Starts a cluster with this many members.
    pub(crate) fn start(name: &str, members: usize, flags: &[&'static str]) -> Self {
        Self::start_with(name, members, flags, |launch| launch)
    }

    /// Like [`Cluster::start`]; `adjust` changes the first start of each member.
    pub(crate) fn start_with(
        name: &str,
        members: usize,
        flags: &[&'static str],
        adjust: impl Fn(Launch) -> Launch,
    ) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        // All of 127.0.0.0/8 is this machine. Tests that run at the same time use different addresses.
        let (process, number) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let host = format!("127.{}.{}.{}", 64 + number, process >> 8 & 255, process & 255);
        let mut cluster =
            Self { scratch: Scratch::new(name), host, flags: flags.to_vec(), servers: Vec::new() };
        let launches: Vec<Launch> =
            (0..members).map(|number| adjust(cluster.launch(number, members, "new"))).collect();
        let starting: Vec<_> =
            launches.into_iter().map(|launch| thread::spawn(move || launch.start())).collect();
        cluster.servers =
            starting.into_iter().map(|thread| Some(thread.join().expect("serves"))).collect();
        cluster
    }

    pub(crate) fn data(&self, number: usize) -> PathBuf {
        self.scratch.join(&format!("n{number}"))
    }

    pub(crate) fn peer_url(&self, number: usize) -> String {
        format!("http://{}:{}", self.host, 2380 + number)
    }

    /// The command line of a member whose `--initial-cluster` has the first `members`.
    pub(crate) fn launch(&self, number: usize, members: usize, state: &str) -> Launch {
        let list: Vec<String> =
            (0..members).map(|number| format!("n{number}={}", self.peer_url(number))).collect();
        let url = self.peer_url(number);
        Launch::new(&self.data(number))
            .flags(&["--name", &format!("n{number}")])
            .flags(&["--listen-peer-urls", &url, "--initial-advertise-peer-urls", &url])
            .flags(&["--initial-cluster", &list.join(","), "--initial-cluster-state", state])
            .flags(&self.flags)
    }

    pub(crate) fn server(&self, number: usize) -> &Server {
        self.servers[number].as_ref().expect("it runs")
    }

    pub(crate) fn take(&mut self, number: usize) -> Server {
        self.servers[number].take().expect("it runs")
    }

    /// Restarts a member, or starts a new one that joins.
    pub(crate) fn run(&mut self, number: usize, members: usize) {
        let server = self.launch(number, members, "existing").start();
        if number == self.servers.len() {
            self.servers.push(None);
        }
        self.servers[number] = Some(server);
    }

    /// The numbers of the servers that run.
    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.servers.len()).filter(|number| self.servers[*number].is_some()).collect()
    }

    pub(crate) fn id(&self, number: usize) -> u64 {
        self.server(number).client().status().header.expect("a header").member_id
    }

    /// The number of the server that leads, once all running servers agree on it.
    pub(crate) fn leader(&self) -> usize {
        eventually("a leader", || {
            let running = self.running();
            let leaders: Vec<u64> = running
                .iter()
                .map(|number| self.server(*number).client().status().leader)
                .collect();
            let leader = *leaders.first()?;
            let is_agreed = leaders.iter().all(|other| *other == leader);
            running.into_iter().find(|number| is_agreed && self.id(*number) == leader)
        })
    }

    pub(crate) fn follower(&self) -> usize {
        let leader = self.leader();
        *self.running().iter().find(|number| **number != leader).expect("another")
    }

    /// Checks that all running servers have the same keys and the same hash of all revisions.
    /// Returns the number of keys.
    pub(crate) fn agree(&self) -> usize {
        let states: Vec<_> = self
            .running()
            .iter()
            .map(|number| {
                let client = self.server(*number).client();
                let (revision, keys) = client.all().expect("a linearizable read");
                let request = pb::HashKvRequest { revision };
                let hash: pb::HashKvResponse =
                    client.call("Maintenance/HashKV", &request).expect("a hash");
                (revision, hash.hash, keys)
            })
            .collect();
        for state in &states {
            assert_eq!((state.0, state.1), (states[0].0, states[0].1));
            assert_eq!(state.2, states[0].2);
        }
        states[0].2.len()
    }

    pub(crate) fn list(&self, number: usize) -> Vec<pb::Member> {
        let request = pb::MemberListRequest { linearizable: true };
        let response: pb::MemberListResponse =
            self.server(number).client().call("Cluster/MemberList", &request).expect("a list");
        response.members
    }

    /// Changes the members through a server, as soon as that server considers the cluster healthy.
    pub(crate) fn change<A: Message + Default>(
        &self,
        through: usize,
        method: &str,
        request: &impl Message,
    ) -> A {
        eventually(method, || match self.server(through).client().call(method, request) {
            Ok(answer) => Some(answer),
            Err(Failure::Status(14, text)) if text == UNHEALTHY => None,
            Err(Failure::Status(9, text)) if text.ends_with("in sync with leader") => None,
            Err(failure) => panic!("{method}: {failure:?}"),
        })
    }

    /// Writes through a server, and tries again until the write is acknowledged.
    pub(crate) fn put(&self, through: usize, key: &str) {
        eventually("a write", || self.server(through).client().put(key.as_bytes(), b"v").ok());
    }
}

/// Calls `look` until it returns something.
pub(crate) fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "no {what}");
        thread::sleep(PAUSE);
    }
}

pub(crate) fn refused(end: &End) -> String {
    assert_eq!(end.code(), 1);
    end.errors().pop().expect("an error")
}

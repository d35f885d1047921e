//! RPCs to the members of a cluster, whether they are processes or embedded. They block, so async
//! tests can't make them.

use api::etcdserverpb as pb;
use prost::Message;

use super::{Client, Failure};
use crate::{Cluster, Member, eventually};

const UNHEALTHY: &str = "etcdserver: unhealthy cluster";

/// A member that serves etcd's API.
pub trait Serves: Member {
    /// The address at which it listens for clients.
    fn address(&self) -> &str;
}

impl<M: Serves> Cluster<M> {
    fn connect(&self, number: usize) -> Client {
        Client::connect(self.server(number).address())
    }

    pub fn id(&self, number: usize) -> u64 {
        self.connect(number).status().header.expect("a header").member_id
    }

    /// The number of the server that leads, once all running servers agree on it.
    pub fn leader(&self) -> usize {
        eventually("a leader", || {
            let running = self.running();
            let leaders: Vec<u64> =
                running.iter().map(|number| self.connect(*number).status().leader).collect();
            let leader = *leaders.first()?;
            let is_agreed = leaders.iter().all(|other| *other == leader);
            running.into_iter().find(|number| is_agreed && self.id(*number) == leader)
        })
    }

    pub fn follower(&self) -> usize {
        let leader = self.leader();
        *self.running().iter().find(|number| **number != leader).expect("another")
    }

    /// Checks that all running servers have the same keys and the same hash of all revisions.
    /// Returns the number of keys.
    pub fn agree(&self) -> usize {
        let states: Vec<_> = self
            .running()
            .iter()
            .map(|number| {
                let client = self.connect(*number);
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

    pub fn list(&self, number: usize) -> Vec<pb::Member> {
        let request = pb::MemberListRequest { linearizable: true };
        let response: pb::MemberListResponse =
            self.connect(number).call("Cluster/MemberList", &request).expect("a list");
        response.members
    }

    /// Changes the membership through a server, as soon as that server considers the cluster
    /// healthy.
    pub fn change<A: Message + Default>(
        &self,
        through: usize,
        method: &str,
        request: &impl Message,
    ) -> A {
        eventually(method, || match self.connect(through).call(method, request) {
            Ok(answer) => Some(answer),
            Err(Failure::Status(14, text)) if text == UNHEALTHY => None,
            Err(Failure::Status(9, text)) if text.ends_with("in sync with leader") => None,
            Err(failure) => panic!("{method}: {failure:?}"),
        })
    }

    /// Writes through a server, and tries again until the write is acknowledged.
    pub fn put(&self, through: usize, key: &str) {
        eventually("a write", || self.connect(through).put(key.as_bytes(), b"v").ok());
    }
}

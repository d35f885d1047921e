//! RPCs to the members of a cluster. They block, so async tests can't make them.

use api::etcdserverpb as pb;
use prost::Message;

use super::{Client, Cluster, Failure};
use crate::eventually;

const UNHEALTHY: &str = "etcdserver: unhealthy cluster";

// gRPC status codes.
const FAILED_PRECONDITION: i32 = 9;
const UNAVAILABLE: i32 = 14;

impl Cluster {
    fn connect(&self, index: usize) -> Client {
        self.server(index).client()
    }

    pub fn id(&self, index: usize) -> u64 {
        self.connect(index).status().header.expect("a header").member_id
    }

    /// The index of the leader, once all running servers agree on it.
    pub fn leader(&self) -> usize {
        eventually("a leader", || {
            let running = self.running();
            let statuses: Vec<_> =
                running.iter().map(|index| self.connect(*index).status()).collect();
            let leaders: Vec<u64> = statuses.iter().map(|status| status.leader).collect();
            let leads = |status: &pb::StatusResponse| {
                let id = status.header.as_ref().expect("a header").member_id;
                leaders.iter().all(|leader| *leader == id)
            };
            let position = statuses.iter().position(leads);
            position.map(|at| running[at]).ok_or_else(|| format!("{running:?} follow {leaders:x?}"))
        })
    }

    /// Transfers leadership to a member, and returns when all running servers know of it.
    pub fn make_leader(&self, index: usize) {
        let request = pb::MoveLeaderRequest { target_id: self.id(index) };
        eventually("a transfer of leadership", || {
            let leader = self.leader();
            if leader == index {
                return Ok(());
            }
            let moved: Result<pb::MoveLeaderResponse, Failure> =
                self.connect(leader).call("Maintenance/MoveLeader", &request);
            Err(format!("member {leader} has led, and has answered {moved:?}"))
        });
    }

    pub fn follower(&self) -> usize {
        let leader = self.leader();
        *self.running().iter().find(|index| **index != leader).expect("another")
    }

    /// Checks that all running servers have the same keys and the same hash of all revisions.
    /// Returns the number of keys.
    pub fn agree(&self) -> usize {
        struct State {
            revision: i64,
            hash: u32,
            keys: Vec<api::mvccpb::KeyValue>,
        }

        let states: Vec<_> = self
            .running()
            .iter()
            .map(|index| {
                let client = self.connect(*index);
                let (revision, keys) = client.all().expect("a linearizable read");
                let request = pb::HashKvRequest { revision };
                let hash: pb::HashKvResponse =
                    client.call("Maintenance/HashKV", &request).expect("a hash");
                State { revision, hash: hash.hash, keys }
            })
            .collect();
        for state in &states {
            assert_eq!((state.revision, state.hash), (states[0].revision, states[0].hash));
            assert_eq!(state.keys, states[0].keys);
        }
        states[0].keys.len()
    }

    pub fn list(&self, index: usize) -> Vec<pb::Member> {
        let request = pb::MemberListRequest { linearizable: true };
        let response: pb::MemberListResponse =
            self.connect(index).call("Cluster/MemberList", &request).expect("a list");
        response.members
    }

    /// Changes the membership through a server, as soon as that server considers the cluster
    /// healthy.
    pub fn change<A: Message + Default>(
        &self,
        via: usize,
        method: &str,
        request: &impl Message,
    ) -> A {
        eventually(method, || match self.connect(via).call(method, request) {
            Ok(response) => Ok(response),
            Err(Failure::Status(UNAVAILABLE, text)) if text == UNHEALTHY => Err(text),
            Err(Failure::Status(FAILED_PRECONDITION, text))
                if text.ends_with("in sync with leader") =>
            {
                Err(text)
            }
            Err(failure) => panic!("{method}: {failure:?}"),
        })
    }

    /// Writes through a server, and tries again until the write is acknowledged.
    pub fn put(&self, via: usize, key: &str) {
        eventually(&format!("a write of {key} through member {via}"), || {
            self.connect(via).put(key.as_bytes(), b"v").map_err(|failure| failure.to_string())
        });
    }
}

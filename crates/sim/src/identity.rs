//! Restarts members on emptied disks without self-healing, and performs the I/O of their
//! [identity check](replica::identity).

use backend::Bucket;
use cluster::{Cluster, Member, hex};
use replica::Event;

use crate::plan::{MS, SECOND};
use crate::process::Exit;
use crate::world::{Action, Node, World};

/// The summary's name for the exit of a member that has recognized the loss of its data.
pub(crate) const REFUSAL_EVENT: &str = "emptied member refused";

impl Node {
    /// The member `id` as the database file of the running process has it.
    pub(crate) fn stored_member(&self, id: u64) -> Option<Member> {
        let file = self.process.as_ref()?.reader.backend().snapshot();
        Member::from_json(file.get(Bucket::Members.name(), hex(id).as_bytes()).ok()??).ok()
    }
}

impl World {
    /// Whether all other members have stored that the member of a node has run. Each of them is a
    /// witness then.
    pub(crate) fn is_known_to_all(&self, node: usize) -> bool {
        let id = self.nodes[node].id();
        let mut others = self.members().into_iter().filter(|other| *other != node).peekable();
        let is_witness = |other: usize| {
            let host = &self.nodes[other];
            !host.is_corrupted && host.stored_member(id).is_some_and(|member| member.is_published())
        };
        !self.nodes[node].simulates_etcd && others.peek().is_some() && others.all(is_witness)
    }

    /// Empties the disk of a node, and starts it again with `--initial-cluster-state` `new` or
    /// `existing`. Often no peer is within reach at first.
    pub(crate) fn restart_emptied(&mut self, node: usize) {
        self.wipe_disk(node);
        let host = &mut self.nodes[node];
        host.is_emptied = true;
        // One that bootstraps a cluster alone while it is cut off cannot know better.
        if self.rng.chance(500_000) || self.plan.members == 1 {
            host.identity.initial_members.clear();
        }
        if self.rng.chance(500_000) {
            self.after(0, Action::Isolate(node));
        }
        let delay = self.rng.between(10 * MS, 2 * SECOND);
        self.after(delay, Action::Boot(node));
    }

    /// Ends a process that has met a witness. Without self-healing, the operator follows its
    /// advice, and replaces the member.
    pub(crate) fn handle_lost_identity(&mut self, node: usize) {
        let id = self.nodes[node].id();
        // A run with operator errors is judged by its outcome, since volumes come and go.
        if !self.observer.members_without_wal.contains(&id) && !self.has_operator_errors() {
            self.observer.violation(format!("m{node} is stopped, although it has lost nothing"));
        }
        self.count_event(REFUSAL_EVENT);
        if self.nodes[node].is_emptied {
            self.kill(node);
            self.abandon_member(node);
        } else {
            self.supervise(node, &Exit::IdentityLost);
        }
    }

    /// Lets a process that has started, and those that list it as a member, connect to each other.
    pub(crate) fn connect_peers(&mut self, node: usize) {
        let id = self.nodes[node].id();
        for other in self.reachable(node) {
            let Some(process) = &self.nodes[other].process else { continue };
            let is_peer = other != node && self.cluster_of(other) == self.cluster_of(node);
            if !is_peer || process.applier.cluster().member(id).is_none() {
                continue;
            }
            let other_id = process.id;
            for (receiver, sender, peer) in [(node, other, other_id), (other, node, id)] {
                if !self.knows_removed(receiver, sender)
                    && let Some(process) = &mut self.nodes[receiver].process
                {
                    process.send(Event::Called { peer, urls: Vec::new() });
                }
            }
        }
    }

    /// Requests the member list of `peer`. A port that is closed fails at once.
    pub(crate) fn query_member_list(&mut self, node: usize, peer: u64) {
        let timeout = self.plan.settings.timeouts().request().as_nanos() as u64;
        let (member_list, time) = match self.node_of(node, peer) {
            Some(other) if self.reachable(node).contains(&other) => {
                let process = self.nodes[other].process.as_ref();
                let list = process.map(|process| Box::new(process.applier.cluster().clone()));
                match self.net.call(node, other).zip(self.net.call(other, node)) {
                    Some((request, response)) => (list, request + response),
                    None => (None, MS),
                }
            }
            Some(_) => (None, self.rng.between(MS, timeout)),
            None => (None, MS),
        };
        let incarnation = self.nodes[node].incarnation;
        self.after(time, Action::MembersQueried { node, incarnation, peer, member_list });
    }

    pub(crate) fn finish_members_query(
        &mut self,
        node: usize,
        incarnation: u64,
        peer: u64,
        member_list: Option<Box<Cluster>>,
    ) {
        if self.nodes[node].incarnation == incarnation {
            self.send_event(node, Event::MembersQueried { peer, member_list });
        }
    }
}

//! Membership changes during a run.

use api::etcdserverpb::AlarmRequest;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::internal::{InternalRequestRef, OpRef};
use api::wire::Encode;
use bytes::Bytes;
use cluster::{Connected, Member, member_id, promote_context};
use prost::Message;
use raft::{ConfChange, ConfChangeType};
use replica::{ConfProposal, Event, Proposal};

use crate::features::Feature;
use crate::nemesis::Fault;
use crate::plan::{MS, SECOND};
use crate::process::Identity;
use crate::request_id::{self, OPERATOR_REACTOR};
use crate::world::{Action, Node, World};

/// The maximum number of nodes, including those of removed members.
const NODES_MAX: usize = 16;
/// The maximum number of nodes without those of removed members.
const NODES_ALIVE_MAX: usize = 7;

/// How often an operator tries to promote a learner.
const PROMOTION_TRIES: u64 = 30;

/// A membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner.
    AddLearner,
    /// Adds a voting member.
    AddVoter,
    /// A learner becomes a voter.
    Promote,
    /// A member is removed.
    Remove,
    /// A member gets a new URL.
    Update,
}

/// The proposal to raise or to clear an alarm, which is given as member and type.
pub(crate) fn alarm_event(id: u64, action: AlarmAction, (member_id, alarm): (u64, i32)) -> Event {
    let request = AlarmRequest { action: action.into(), member_id, alarm }.encode_to_vec();
    let op = Some(OpRef::Alarm(&request));
    let data = InternalRequestRef { id, op, ..Default::default() }.encode_to_vec().into();
    Event::Propose(vec![Proposal::new(id, data)])
}

impl World {
    /// Requests a membership change at a node, if it makes sense at the moment. Returns whether it
    /// was proposed.
    pub fn change_members(&mut self, change: Change, node: usize) -> bool {
        let Some(process) = &self.nodes[node].process else { return false };
        let cluster = process.applier.cluster();
        let ids: Vec<u64> = cluster.members().map(|member| member.id).collect();
        let learners: Vec<u64> =
            cluster.members().filter(|member| member.is_learner).map(|member| member.id).collect();
        let voters = cluster.voters().count();
        if ids.is_empty() || (change == Change::Remove && voters == 2) {
            // The voter that stays may never learn that it is alone, and then waits for the vote of
            // the removed one for ever, as in etcd.
            return false;
        }
        let (change_type, node_id, context) = match change {
            Change::AddLearner if self.plan.features.has(Feature::Join) => {
                return self.start_joiner();
            }
            Change::AddLearner | Change::AddVoter => {
                let alive = self.nodes.iter().filter(|node| !node.is_restart_disabled).count();
                if self.nodes.len() >= NODES_MAX || alive >= NODES_ALIVE_MAX {
                    return false;
                }
                return self.add_member(change, node);
            }
            Change::Promote if learners.is_empty() => return false,
            Change::Promote => {
                let id = *self.rng.pick(&learners);
                (ConfChangeType::AddNode, id, promote_context(id))
            }
            Change::Remove => {
                // The same can happen if an earlier removal takes effect that this member has not
                // applied yet.
                let id = *self.rng.pick(&ids);
                let stays = |member: &&Member| {
                    member.id != id && !self.removals_requested.contains(&member.id)
                };
                if voters > 2 && cluster.voters().filter(stays).count() < 2 {
                    return false;
                }
                self.removals_requested.insert(id);
                (ConfChangeType::RemoveNode, id, Bytes::new())
            }
            Change::Update => {
                let id = *self.rng.pick(&ids);
                let url = format!("http://u{}:2380", self.rng.below(1000));
                let member = Member { id, peer_urls: vec![url], ..Member::default() };
                (ConfChangeType::UpdateNode, id, Bytes::from(member.to_json()))
            }
        };
        self.propose_change(node, change_type, node_id, context)
    }

    /// Asks the leader for a membership change that this run allows, while other faults last.
    pub fn request_membership_change(&mut self) {
        let mut changes =
            vec![Change::AddLearner, Change::AddVoter, Change::Promote, Change::Remove];
        changes.retain(|change| self.plan.has(Fault::Members(*change)));
        if let Some(leader) = self.leader()
            && !changes.is_empty()
        {
            let change = *self.rng.pick(&changes);
            self.change_members(change, leader);
        }
    }

    /// Asks the member at a node to add a new member, and starts that soon. Returns whether the
    /// change was proposed.
    pub fn add_member(&mut self, change: Change, node: usize) -> bool {
        let number = self.nodes.len();
        let name = format!("m{number}");
        let peer_urls = vec![format!("http://{name}:2380")];
        let id = member_id(&peer_urls, &self.now.to_string());
        let is_learner = change == Change::AddLearner;
        let member = Member { id, peer_urls, is_learner, ..Member::default() };
        let change_type = match is_learner {
            true => ConfChangeType::AddLearnerNode,
            false => ConfChangeType::AddNode,
        };
        let context = Bytes::from(member.to_json());
        if !self.propose_change(node, change_type, id, context) {
            return false;
        }
        let cluster_id = self.nodes[0].identity.metadata.cluster_id;
        self.nodes.push(Node::new(Identity {
            name,
            metadata: wal::Metadata { node_id: id, cluster_id },
            initial_members: Vec::new(),
        }));
        self.randomize_clock_rate(number);
        // An operator starts the new member without knowing whether it was added.
        let delay = self.rng.between(50 * MS, 3 * SECOND);
        self.after(delay, Action::Boot(number));
        if is_learner && !self.plan.heals() && self.rng.chance(600_000) {
            self.after(
                delay,
                Action::PromoteLearner { learner_id: id, tries_left: PROMOTION_TRIES },
            );
        }
        true
    }

    /// Promotes a learner as soon as it is ready, and then mostly removes another member, like an
    /// operator who replaces one. Tries again up to `tries` times.
    pub fn promote_learner(&mut self, learner: u64, tries: u64) {
        if !self.faults_enabled || tries == 0 {
            return;
        }
        if let Some(leader) = self.leader()
            && let Some(process) = &self.nodes[leader].process
            && let Some(member) = process.applier.cluster().member(learner)
        {
            if !member.is_learner {
                if self.plan.has(Fault::Members(Change::Remove)) && self.rng.chance(700_000) {
                    self.change_members(Change::Remove, leader);
                }
                return;
            }
            let context = promote_context(learner);
            self.propose_change(leader, ConfChangeType::AddNode, learner, context);
        }
        let delay = self.rng.between(20 * MS, SECOND / 2);
        self.after(delay, Action::PromoteLearner { learner_id: learner, tries_left: tries - 1 });
    }

    /// Proposes a change if it passes the server's checks. Returns whether it did.
    pub fn propose_change(
        &mut self,
        node: usize,
        change_type: ConfChangeType,
        node_id: u64,
        context: Bytes,
    ) -> bool {
        let id = self.change_id(node);
        let is_promotion = context.windows(9).any(|part| part == b"isPromote");
        let change = ConfChange { change_type, node_id, context, id };
        let active: Vec<u64> = (0..self.nodes.len())
            .filter(|other| {
                self.nodes[*other].process.is_some()
                    && self.nodes[*other].paused_until <= self.now
                    && self.net.is_open(node, *other)
                    && self.net.is_open(*other, node)
            })
            .map(|other| self.nodes[other].id())
            .collect();
        let Some(process) = &mut self.nodes[node].process else { return false };
        let connected =
            |id: u64| if active.contains(&id) { Connected::Long } else { Connected::No };
        if process.applier.cluster().check_reconfiguration(&change, connected).is_err() {
            return false;
        }
        self.trace.log(self.now, || format!("m{node} is asked for {change:?}"));
        let needs_ready_learner = is_promotion;
        process.send(Event::ProposeConfChange(ConfProposal { change, needs_ready_learner }));
        self.schedule(node);
        true
    }

    /// Asks the leader to clear all alarms. Returns whether there were any.
    pub fn disarm(&mut self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let id = self.change_id(leader);
        let Some(process) = &mut self.nodes[leader].process else { return false };
        let alarms = process.applier.alarms().get(0);
        for alarm in &alarms {
            process.send(alarm_event(id, AlarmAction::Deactivate, *alarm));
        }
        self.schedule(leader);
        !alarms.is_empty()
    }

    /// Clears all alarms, and does so repeatedly as long as clients work.
    pub fn disarm_while_clients_run(&mut self) {
        self.disarm();
        if self.clients.is_working {
            self.after(500 * MS, Action::Disarm);
        }
    }

    pub(crate) fn change_id(&mut self, node: usize) -> u64 {
        let member_id = self.nodes[node].id();
        // The reactor number differs from those in the IDs of client requests.
        request_id::new(member_id, OPERATOR_REACTOR, self.rng.below(1 << 40))
    }

    /// The nodes of the members of the selected cluster, as known to the one that has applied the
    /// most entries.
    #[must_use]
    pub fn members(&self) -> Vec<usize> {
        let applier = self
            .cluster_nodes()
            .filter_map(|node| self.nodes[node].process.as_ref())
            .map(|process| &process.applier)
            .max_by_key(|applier| applier.applied_index());
        let Some(applier) = applier else { return Vec::new() };
        self.cluster_nodes()
            .filter(|node| {
                let id = self.nodes[*node].id();
                applier.cluster().member(id).is_some()
            })
            .collect()
    }

    /// Whether the member at a node is a voter, as far as it knows.
    #[must_use]
    pub fn is_voter(&self, node: usize) -> bool {
        let process = self.nodes[node].process.as_ref();
        process.is_some_and(|process| {
            let member = process.applier.cluster().member(process.id);
            member.is_some_and(|member| !member.is_learner)
        })
    }

    /// Whether the receiver of a message knows that its sender was removed from the cluster.
    #[must_use]
    pub fn knows_removed(&self, receiver: usize, sender: usize) -> bool {
        let id = self.nodes[sender].id();
        let process = self.nodes[receiver].process.as_ref();
        process.is_some_and(|process| process.applier.cluster().is_removed(id))
            && self.cluster_of(receiver) == self.cluster_of(sender)
    }
}

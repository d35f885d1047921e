//! Corrupts and wipes disks, and replaces the members that can't start from them.

use std::path::Path;

use bytes::Bytes;
use platform::Losses;
use raft::ConfChangeType;

use crate::membership::Change;
use crate::nemesis::Fault;
use crate::plan::SECOND;
use crate::world::{Action, World};

/// The size of the database's meta pages, the only ones with checksums.
const META_BYTES: u64 = 2 * 4096;

/// How many random offsets are tried to find a byte that is not zero.
const OFFSET_ATTEMPTS: usize = 100;

/// The summary's names for the kinds of data loss in power failures.
pub const DATA_LOSS_EVENTS: [&str; 4] =
    ["lost unsynced write", "torn write", "reordered write", "lost directory entry"];
/// The summary's name for the replacement of a member that can't start.
pub const MEMBER_REPLACED_EVENT: &str = "corrupted member replaced";

impl World {
    /// Counts the data lost in a power failure.
    pub fn count_losses(&mut self, losses: Losses) {
        let Losses { changes, torn, reordered, names } = losses;
        let counts = [changes, torn, reordered, names];
        self.event_counts.extend(DATA_LOSS_EVENTS.into_iter().zip(counts));
    }

    /// Kills a member and flips a bit on its disk. Does so only if a majority of the voters keeps
    /// what it has fsynced, and returns whether it did.
    pub fn corrupt_disk(&mut self, node: usize) -> bool {
        self.can_tolerate_loss(node) && self.flip_bit(node)
    }

    /// Like [`World::corrupt_disk`], regardless of the state of the other members.
    pub(crate) fn flip_bit(&mut self, node: usize) -> bool {
        let disk = &self.nodes[node].disk;
        let mut candidates: Vec<_> = disk.files(Path::new("/data/member")).into_iter().collect();
        candidates.retain_mut(|(path, len)| {
            let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if name == "db" {
                *len = META_BYTES.min(*len);
            }
            // Corruption of the database's other pages can't be detected, since they have no
            // checksums.
            *len > 0 && (name == "db" || name.ends_with(".wal") || name.ends_with(".snap"))
        });
        if candidates.is_empty() {
            return false;
        }
        self.kill_and_restart(node, false);
        for _ in 0..OFFSET_ATTEMPTS {
            let (path, len) = self.rng.pick(&candidates);
            let offset = self.rng.below(*len);
            let bit = self.rng.below(8);
            let host = &mut self.nodes[node];
            if host.disk.flip(path, offset, 1 << bit) {
                host.is_corrupted = true;
                host.has_flipped_bit = true;
                if path.extension().is_some_and(|extension| extension == "wal") {
                    host.healing.flipped_segments.push(path.clone());
                }
                let path = path.display();
                self.trace.log(self.now, || format!("bit {bit} at {offset} of {path} flips"));
                return true;
            }
        }
        false
    }

    /// Wipes the disk of a member, on the same condition as [`World::corrupt_disk`]. It restarts
    /// with its usual flags if the others can recognize it, and is replaced at once otherwise.
    pub fn wipe(&mut self, node: usize) -> bool {
        if !self.can_tolerate_loss(node) {
            return false;
        }
        self.kill(node);
        let restarts = self.is_known_to_all(node);
        self.nodes[node].is_corrupted = true;
        match restarts {
            true => self.restart_emptied(node),
            false => self.abandon_member(node),
        }
        true
    }

    fn can_tolerate_loss(&self, node: usize) -> bool {
        let members = self.members();
        let voters: Vec<usize> = members.into_iter().filter(|node| self.is_voter(*node)).collect();
        let corrupted = self.nodes.iter().filter(|host| host.is_corrupted).count();
        // Removing one voter and corrupting another could lose the quorum.
        let has_removals = self.plan.has(Fault::Members(Change::Remove));
        voters.contains(&node) && !has_removals && corrupted < voters.len().saturating_sub(1) / 2
    }

    /// Abandons a member that can't start from its disk, and schedules its replacement.
    pub fn abandon_member(&mut self, node: usize) {
        self.nodes[node].is_restart_disabled = true;
        self.after(SECOND, Action::Replace(node));
    }

    /// Removes the member whose disk is corrupted, and when that is done adds another.
    pub fn replace(&mut self, node: usize) {
        if self.step_replacement(node).is_none() {
            self.after(SECOND, Action::Replace(node));
        }
    }

    /// Takes the next step of a replacement; `None` if there is more to do.
    fn step_replacement(&mut self, node: usize) -> Option<()> {
        let id = self.nodes[node].id();
        let leader = self.leader()?;
        let process = self.nodes[leader].process.as_deref()?;
        let cluster = process.applier.cluster();
        if cluster.member(id).is_some() {
            self.propose_change(leader, ConfChangeType::RemoveNode, id, Bytes::new());
            return None;
        }
        // A new leader may not have applied the member's addition yet.
        if !cluster.is_removed(id) || !self.add_member(Change::AddVoter, leader) {
            return None;
        }
        self.nodes[node].is_corrupted = false;
        self.count_event(MEMBER_REPLACED_EVENT);
        Some(())
    }
}

//! The logical clock: election and heartbeat timers, measured in ticks.

use super::Raft;
use crate::config::NONE;
use crate::rng::Rng;
use crate::status::StateType;
use crate::storage::Storage;

/// Timeouts and elapsed times, in ticks.
#[derive(Debug)]
pub(super) struct Timers {
    pub(super) election_timeout: u32,
    pub(super) heartbeat_timeout: u32,
    /// Chosen at random from `election_timeout..2 * election_timeout` whenever the member becomes
    /// follower, candidate or leader.
    pub(super) randomized_election_timeout: u32,
    /// Ticks since the last election timeout (leader, candidate), or since the last message from
    /// the leader or granted vote (follower).
    pub(super) election_elapsed: u32,
    /// Ticks since the last heartbeat; leader only.
    pub(super) heartbeat_elapsed: u32,
    pub(super) rng: Rng,
}

impl Timers {
    pub(super) fn reset(&mut self) {
        self.election_elapsed = 0;
        self.heartbeat_elapsed = 0;
        self.randomized_election_timeout =
            self.election_timeout + self.rng.below(self.election_timeout);
    }
}

impl<S: Storage> Raft<S> {
    pub(crate) fn tick(&mut self) {
        if self.state == StateType::Leader {
            self.tick_heartbeat();
        } else {
            self.tick_election();
        }
    }

    pub(crate) const fn tick_quiesced(&mut self) {
        self.timers.election_elapsed = self.timers.election_elapsed.saturating_add(1);
    }

    fn tick_election(&mut self) {
        self.tick_quiesced();
        let timeout = self.timers.randomized_election_timeout;
        if self.timers.election_elapsed >= timeout && self.is_promotable() {
            self.timers.election_elapsed = 0;
            self.hup(self.campaign_on_timeout());
        }
    }

    fn tick_heartbeat(&mut self) {
        self.timers.heartbeat_elapsed += 1;
        self.leader_state.reminded.clear();
        self.tick_quiesced();
        if self.timers.election_elapsed >= self.timers.election_timeout {
            self.timers.election_elapsed = 0;
            if self.config.check_quorum {
                self.handle_check_quorum();
            }
            // A transfer that takes this long has failed; serve proposals again.
            if self.state == StateType::Leader {
                self.leader_state.transferee = NONE;
            }
        }
        if self.state == StateType::Leader
            && self.timers.heartbeat_elapsed >= self.timers.heartbeat_timeout
        {
            self.timers.heartbeat_elapsed = 0;
            self.broadcast_heartbeat();
        }
    }

    pub(crate) const fn set_randomized_election_timeout(&mut self, ticks: u32) {
        self.timers.randomized_election_timeout = ticks;
    }
}

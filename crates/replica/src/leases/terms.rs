//! What a member has seen of the recent terms, which it needs when it becomes the primary lessor.
//!
//! A term is *trusted* if etcd cannot have led it. quorate marks its heartbeats and vote requests.
//! So a term is trusted if its leader has sent a marked message, or if a majority has voted for
//! candidates that have. The latter covers split votes.

use std::collections::BTreeSet;

use lease::{FIRST_CHECKPOINT_AFTER, Succession};

use crate::Options;

/// A leader checkpoints this often within the duration of the term before its own.
const CHECKPOINTS_PER_TERM: u32 = 4;

/// The terms since startup.
#[derive(Debug, Default)]
pub(crate) struct Terms {
    /// The latest term.
    term: u64,
    is_trusted: bool,
    /// The terms from this one on are trusted, except perhaps the latest.
    trusted_since: u64,
    /// The voters that have voted for a quorate member in the latest term.
    voters: BTreeSet<u64>,
    /// The last term with a known leader, and for how many ticks that was known.
    led: Option<(u64, u32)>,
    /// The same ticks for the leader before it.
    previous_ticks: Option<u32>,
    /// Whether the member has started again, and so may have seen terms that it has forgotten.
    is_resumed: bool,
}

impl Terms {
    /// The terms of a member that starts again in `term`. If etcd has led that term, no checkpoint
    /// names it, so it may count as trusted.
    pub(crate) fn resuming(term: u64) -> Self {
        Self { term, is_trusted: true, trusted_since: term, is_resumed: true, ..Self::default() }
    }

    /// Records a term, and returns whether it is the latest.
    pub(crate) fn enter(&mut self, term: u64) -> bool {
        if term > self.term {
            if !self.is_trusted || term > self.term + 1 {
                self.trusted_since = term;
            }
            self.term = term;
            self.is_trusted = false;
            self.voters.clear();
        }
        term == self.term
    }

    /// Records that a quorate member leads a term.
    pub(crate) fn trust(&mut self, term: u64) {
        if self.enter(term) {
            self.is_trusted = true;
        }
    }

    /// Records that one of `voter_count` voters has voted for a quorate member, which may be
    /// itself.
    pub(crate) fn record_vote(&mut self, term: u64, voter: u64, voter_count: usize) {
        if self.enter(term) {
            self.voters.insert(voter);
            self.is_trusted |= cluster::is_majority(self.voters.len(), voter_count);
        }
    }

    /// Records the leader of a term, which has voted for itself.
    pub(crate) fn record_leader(&mut self, term: u64, leader: u64) {
        if self.enter(term) {
            self.is_trusted |= self.voters.contains(&leader);
        }
        if self.led.is_none_or(|(led_term, _)| led_term != term) {
            self.previous_ticks = self.led.replace((term, 0)).map(|(_, ticks)| ticks);
        }
    }

    /// Counts a tick in which a leader is known.
    pub(crate) fn tick(&mut self) {
        if let Some((_, ticks)) = &mut self.led {
            *ticks = ticks.saturating_add(1);
        }
    }

    /// Whether the leader of the latest term, if it has one yet, writes checkpoints.
    pub(crate) fn expects_checkpoints(&self) -> bool {
        self.is_trusted || self.led.is_none_or(|(led_term, _)| led_term != self.term)
    }

    /// What this member knows as the leader of `term`. It expects its term to last about as long as
    /// the one before, so an election in a stable cluster causes no checkpoints. After a restart it
    /// does not know how long that was.
    pub(crate) fn succession(&self, term: u64, options: &Options) -> Succession {
        // The former leader may have been silent for the last election timeout.
        let interval = |ticks: u32| {
            let duration = options.tick * ticks.saturating_sub(options.election_ticks);
            options.tick.max(duration / CHECKPOINTS_PER_TERM)
        };
        Succession {
            term,
            trusted_since: if term == self.term { self.trusted_since } else { term },
            checkpoint_interval: self
                .previous_ticks
                .map(interval)
                .or(self.is_resumed.then_some(FIRST_CHECKPOINT_AFTER)),
        }
    }
}

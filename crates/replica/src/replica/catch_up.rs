//! Serves slow followers whose next entries have been evicted from memory.
// DIFF(etcd): etcd keeps these entries in memory, by their number and whatever their size.

use raft::tracker::ProgressState;
use wal::Excerpt;

use super::Replica;
use crate::message::Effect;

/// A follower whose next entry is no longer in memory.
struct SlowFollower {
    id: u64,
    next_index: u64,
    /// Whether flow control allows no further append to it.
    is_inflight_full: bool,
}

impl Replica {
    /// Requests the next entries of each such follower that could be sent more.
    pub(super) fn read_for_followers(&mut self, out: &mut Vec<Effect>) {
        let mut slow_followers = Vec::new();
        if self.leadership.leader == Some(self.options.id) {
            self.node.with_progress(|id, progress| {
                // Until a follower has responded to a probe, it may be gone, or need other entries.
                if progress.state == ProgressState::Replicate
                    && self.node.storage().is_evicted(progress.next_index)
                {
                    slow_followers.push(SlowFollower {
                        id,
                        next_index: progress.next_index,
                        is_inflight_full: progress.inflights.is_full(),
                    });
                }
            });
        }
        let log = self.node.storage_mut();
        log.unload(|follower| slow_followers.iter().any(|slow| slow.id == follower));
        for SlowFollower { id: follower, next_index, is_inflight_full } in slow_followers {
            if is_inflight_full {
                continue;
            }
            out.extend(
                log.look_up(follower, next_index)
                    .map(|lookup| Effect::ReadLog { follower, lookup }),
            );
        }
    }

    /// Sends what has been read from `index` on. If the WAL lacks that entry, the follower gets a
    /// snapshot.
    pub(super) fn handle_log_read(&mut self, follower: u64, index: u64, excerpt: Excerpt) {
        let log = self.node.storage_mut();
        if excerpt.entries.is_empty() {
            log.compact(index);
        }
        log.load(follower, excerpt);
        self.node.resume_appends(follower);
    }
}

//! Requests to defragment, that is to rewrite the backend file, and the progress of each.
//!
//! The new file must not contain any record whose deletion was acknowledged before the request,
//! because an operator who compacts and then defragments expects free space. So a request first
//! waits for all earlier compactions, and then until the open batch, which has their deletions, is
//! being written. The commit thread writes that batch before it rewrites the database file. Later
//! compactions are not waited for, so no load can delay a request forever.

/// The pending requests.
#[derive(Debug, Default)]
pub(crate) struct DefragQueue {
    /// The token of each request.
    requests: Vec<(u64, Stage)>,
    /// The token of the latest automatic request.
    automatic_token: Option<u64>,
    /// Whether the commit thread has a rewrite to finish, even if its requests were abandoned.
    is_rewriting: bool,
}

/// The progress of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Compactions up to this revision still have records to remove.
    Compacting(i64),
    /// The open batch has deletions that must reach the database file first.
    Open,
    /// The database file can be rewritten.
    Ready,
    /// The database file is being rewritten.
    Running,
}

impl DefragQueue {
    /// Adds a request. `compact_revision` is the latest requested compact revision, if a compaction
    /// may be running.
    pub(crate) fn request(&mut self, token: u64, compact_revision: Option<i64>) {
        self.requests.push((token, compact_revision.map_or(Stage::Open, Stage::Compacting)));
    }

    /// Like [`DefragQueue::request`], for an automatic defragmentation. Only one may be pending.
    pub(crate) fn request_automatic(&mut self, token: u64, compact_revision: Option<i64>) {
        self.automatic_token = Some(token);
        self.request(token, compact_revision);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether a request waits for a compaction, which then should not pause.
    pub(crate) fn is_waiting_for_compaction(&self) -> bool {
        self.requests.iter().any(|(_, stage)| matches!(stage, Stage::Compacting(_)))
    }

    /// Whether a request waits for the open batch.
    pub(crate) fn is_waiting_for_batch(&self) -> bool {
        self.has_request_in(Stage::Open)
    }

    /// Whether the database file is being rewritten for a client.
    pub(crate) fn is_running_for_client(&self) -> bool {
        let mut running = self.requests.iter().filter(|(_, stage)| *stage == Stage::Running);
        running.any(|(token, _)| Some(*token) != self.automatic_token)
    }

    /// Records that the compactions up to `revision` have removed their last record; `None` means
    /// all compactions.
    pub(crate) fn handle_compaction(&mut self, revision: Option<i64>) {
        for (_, stage) in &mut self.requests {
            if let Stage::Compacting(requested) = *stage
                && revision.is_none_or(|revision| requested <= revision)
            {
                *stage = Stage::Open;
            }
        }
    }

    /// Records that the content of the open batch is in the database file or being written.
    pub(crate) fn handle_frozen(&mut self) {
        self.advance_stage(Stage::Open, Stage::Ready);
    }

    /// Whether to rewrite the database file now. All ready requests share one rewrite. A request
    /// that becomes ready during a rewrite needs another one, because the current one may have read
    /// the database file before the last deletions.
    pub(crate) fn start(&mut self) -> bool {
        let should_start = self.has_request_in(Stage::Ready) && !self.is_rewriting;
        if should_start {
            self.is_rewriting = true;
            self.advance_stage(Stage::Ready, Stage::Running);
        }
        should_start
    }

    /// Handles the end of the rewrite. Returns the requests to respond to.
    pub(crate) fn take_finished(&mut self) -> impl Iterator<Item = u64> {
        self.is_rewriting = false;
        self.requests.extract_if(.., |(_, stage)| *stage == Stage::Running).map(|(token, _)| token)
    }

    /// Abandons all requests, and returns them. A running rewrite continues.
    pub(crate) fn abandon(&mut self) -> impl Iterator<Item = u64> {
        self.requests.drain(..).map(|(token, _)| token)
    }

    fn has_request_in(&self, stage: Stage) -> bool {
        self.requests.iter().any(|(_, current)| *current == stage)
    }

    fn advance_stage(&mut self, from: Stage, to: Stage) {
        for (_, stage) in &mut self.requests {
            if *stage == from {
                *stage = to;
            }
        }
    }
}

#[cfg(test)]
mod tests;

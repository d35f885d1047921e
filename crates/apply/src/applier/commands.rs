//! Handles [`Command`]s, which are local to this member and do not go through Raft.

use std::time::Duration;

use bytes::Bytes;

use super::Applier;
use crate::message::{Answer, Command, Output};

impl Applier {
    pub(super) fn handle_command(
        &mut self,
        token: u64,
        command: Command,
        now: Duration,
        out: &mut Output,
    ) {
        let response = match command {
            Command::KeysOfLease(id) => {
                let table = self.lessor.table();
                let keys = || table.keys(id).map(Bytes::copy_from_slice).collect();
                Answer::KeysOfLease(table.get(id).map(|_| keys()))
            }
            Command::LeaseLeases(identity) => {
                let ids = || self.lessor.table().ids().collect();
                Answer::Leases(self.check_leases(&identity).map(|()| ids()))
            }
            Command::Prepare(draft) => Answer::Prepared(self.prepare(*draft).map(Box::new)),
            Command::HashTables => {
                Answer::Tables { index: self.applied.index, hash: self.hash_tables() }
            }
            Command::View | Command::Contents => {
                self.commit_waiters.wait_for_view(token, matches!(command, Command::View));
                return;
            }
            Command::Defragment => {
                self.commit_waiters.wait_for_defragment(token, self.store.compact_revision());
                return;
            }
            Command::DefragmentIfDue => {
                if self.is_defrag_due(now) && !self.commit_waiters.has_pending_defrag() {
                    self.commit_waiters
                        .defragment_automatically(token, self.store.compact_revision());
                    return;
                }
                Answer::Defragmented(Ok(()))
            }
        };
        out.answers.push((token, response));
    }

    /// Records whether a write is blocked on a full disk. If it is a backend commit, the operations
    /// that depend on it stop waiting.
    pub(super) fn handle_disk_check(&mut self, is_write_blocked: bool, out: &mut Output) {
        if self.commit_waiters.check_blocked(is_write_blocked) {
            self.commit_waiters.fail_requests(out);
            self.commit_waiters
                .send_without_commit(&self.backend.reader().snapshot(), &self.conf_state);
        }
    }
}

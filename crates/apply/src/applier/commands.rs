//! Answers [`Command`]s, which concern this member's state and are not in the log.

use std::time::Duration;

use api::internal::OpRef;
use bytes::Bytes;
use known_bugs::known_bug;

use super::Applier;
use super::own_proposals::encode;
use crate::message::{Answer, Command, LeaseTtl, Output};

impl Applier {
    /// The next keys with a lease: so few that entries hardly wait for them.
    fn leased_keys(&self, after: Option<(i64, Bytes)>) -> Vec<(i64, Bytes)> {
        const KEYS_MAX: usize = 1000;
        const BYTES_MAX: usize = 256 << 10;
        let mut bytes = 0;
        let keys = self.lessor.attachments(after.as_ref().map(|(id, key)| (*id, &key[..])));
        let keys = keys.take(KEYS_MAX).take_while(|(_, key)| {
            let has_room = bytes < BYTES_MAX;
            bytes += key.len();
            has_room
        });
        keys.map(|(id, key)| (id, Bytes::copy_from_slice(key))).collect()
    }

    pub(super) fn handle_command(
        &mut self,
        token: u64,
        command: Command,
        now: Duration,
        out: &mut Output,
    ) {
        let revision = self.store.revision();
        let answer = match command {
            Command::LeaseRenew(_) | Command::LeaseTimeToLive(..) if self.leads.is_none() => {
                Answer::NotPrimary
            }
            Command::LeasedKeys(after) => Answer::LeasedKeys(self.leased_keys(after)),
            Command::LeaseRenew(id) => {
                self.renew(token, id, now, out);
                return;
            }
            Command::LeaseTimeToLive(id, with_keys) => {
                let lease = self.lessor.time_to_live(id, now).map(|lease| LeaseTtl {
                    ttl: lease.remaining.unwrap_or(-1),
                    granted_ttl: lease.granted,
                    keys: if with_keys {
                        self.lessor.keys(id).map(Bytes::copy_from_slice).collect()
                    } else {
                        Vec::new()
                    },
                });
                Answer::LeaseTtl { revision, lease }
            }
            Command::LeaseLeases(identity) => match self.check_leases(&identity) {
                Ok(()) => Answer::Leases { revision, ids: self.lessor.leases() },
                Err(err) => Answer::Checked(Err(err)),
            },
            Command::CheckLease { id, identity, access } => {
                Answer::Checked(self.check_lease(id, &identity, access))
            }
            Command::Prepare(draft) => Answer::Prepared(self.prepare(*draft).map(Box::new)),
            Command::HashTables => {
                Answer::Tables { index: self.applied.index, hash: self.hash_tables() }
            }
            Command::View => {
                self.commits.wait_for_view(token);
                return;
            }
            Command::Defragment => {
                self.commits.wait_for_defragment(token, self.store.compact_revision());
                return;
            }
            Command::DefragmentIfDue => {
                if self.is_defrag_due(now) && !self.commits.has_defragment() {
                    self.commits.defragment_automatically(token, self.store.compact_revision());
                    return;
                }
                Answer::Defragmented(Ok(()))
            }
        };
        out.answers.push((token, answer));
    }

    fn renew(&mut self, token: u64, id: i64, now: Duration, out: &mut Output) {
        if self.lessor.renew(id, now) == Err(lease::RenewError::Checkpointed) {
            // An old checkpoint would shorten the renewed lease on a new leader, so the checkpoint
            // is cleared before the renewal counts.
            let checkpoint = api::etcdserverpb::LeaseCheckpoint { id, remaining_ttl: 0 };
            let request =
                api::etcdserverpb::LeaseCheckpointRequest { checkpoints: vec![checkpoint] };
            self.propose_as_leader(OpRef::LeaseCheckpoint(&encode(&request)), out);
        }
        self.try_renew(token, id, now, out);
    }

    fn try_renew(&mut self, token: u64, id: i64, now: Duration, out: &mut Output) {
        let ttl = match self.lessor.renew(id, now) {
            // The renewal waits until the log has cleared the checkpoint or revoked the expired
            // lease, or until the leader changes, because a new leader renews all leases.
            Err(lease::RenewError::Checkpointed | lease::RenewError::Expired) => {
                self.renewals.push((token, id));
                return;
            }
            Err(lease::RenewError::NotPrimary) => {
                out.answers.push((token, Answer::NotPrimary));
                return;
            }
            Err(lease::RenewError::NotFound) if known_bug!("20615") => Some(1),
            Err(lease::RenewError::NotFound) => None,
            Ok(ttl) => Some(ttl),
        };
        self.stats.leases_renewed += u64::from(ttl.is_some());
        out.answers.push((token, Answer::Renewed { revision: self.store.revision(), ttl }));
    }

    /// Tries the renewals again that waited for an entry or for a change of the leader.
    pub(crate) fn finish_renewals(&mut self, now: Duration, out: &mut Output) {
        for (token, id) in std::mem::take(&mut self.renewals) {
            self.try_renew(token, id, now, out);
        }
    }
}

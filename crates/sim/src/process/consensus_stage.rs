//! The consensus stage, which runs `replica::Replica` and executes its effects.

use std::collections::VecDeque;
use std::time::Duration;

use apply::Input;
use replica::{Effect, Event, lazy};

use super::{DiskInput, Exit, Leadership, Output, Process};
use crate::observer::Observer;

impl Process {
    /// Executes the effects of the start.
    ///
    /// # Errors
    /// If the process exits.
    pub fn begin(&mut self, out: &mut Vec<Output>, observer: &mut Observer) -> Result<(), Exit> {
        let findings = std::mem::take(&mut self.findings);
        self.report(findings, observer);
        if self.has_used_index_cache {
            observer.counts.add("start from the index cache");
        }
        let mut effects = Vec::new();
        self.replica.flush(&mut effects);
        effects.into_iter().try_for_each(|effect| self.perform(effect, out, observer))
    }

    pub(super) fn run_consensus(
        &mut self,
        batch: usize,
        now: Duration,
        out: &mut Vec<Output>,
        observer: &mut Observer,
    ) -> Result<(), Exit> {
        let mut effects = Vec::new();
        let mut events: VecDeque<_> = self.events.drain(..batch.min(self.events.len())).collect();
        if self.events.is_empty() && self.published_index > self.replica.applied() {
            lazy::add_applied(&mut events, self.published_index);
        }
        for event in events {
            self.keep_alives.record(&event, now);
            if matches!(event, Event::Tick) {
                let size = self.applier.backend().size();
                self.replica.handle(Event::DatabaseSize(size), &mut effects);
            }
            self.replica.handle(event, &mut effects);
        }
        self.replica.check_pace(now, &mut effects);
        self.replica.flush(&mut effects);
        let flushed = effects.len();
        self.replica.keep_leases(now, &mut effects);
        self.check_expiries(&effects[flushed..], now, observer);
        self.awaits_applied = self.replica.awaits_applied();
        if let Some(history) = &mut self.history {
            history.set_term_start(self.replica.term_start());
        }
        effects.into_iter().try_for_each(|effect| self.perform(effect, out, observer))
    }

    fn perform(
        &mut self,
        effect: Effect,
        out: &mut Vec<Output>,
        observer: &mut Observer,
    ) -> Result<(), Exit> {
        match effect {
            Effect::Persist(persist) => {
                observer.on_persist(self.id, &persist);
                self.unpersisted_entries
                    .add(persist, |batch| self.disk_queue.push_back(DiskInput::Persist(batch)));
            }
            Effect::SaveSnapshot(snapshot) => {
                self.unpersisted_entries
                    .flush(|batch| self.disk_queue.push_back(DiskInput::Persist(batch)));
                self.unsaved_snapshots.push_back(snapshot);
            }
            Effect::Retain(retention) => self.disk_queue.push_back(DiskInput::Retain(retention)),
            Effect::ReadLog { follower, lookup } => {
                observer.counts.add("entries read from the WAL");
                self.log_reads.push((follower, lookup));
            }
            Effect::Apply(entries) => {
                observer.on_commit(self.id, &entries);
                self.inputs.push_back(Input::Entries(entries));
            }
            Effect::Synced(index) => self.inputs.push_back(Input::Synced(index)),
            Effect::WalStalled => self.inputs.push_back(Input::WalStalled),
            Effect::Send(message) => {
                observer.on_send(self.id, &message);
                observer
                    .check_campaign(&message, self.replica.applied().max(self.snapshot_index()));
                out.push(Output::Send(message));
            }
            Effect::Probe(to) => out.push(Output::Probe(to)),
            Effect::ResumeAppends(from) | Effect::DiscardAppends(from) => {
                let discards = matches!(effect, Effect::DiscardAppends(_));
                if self.resume_appends(from, discards) {
                    observer.counts.add("leader held back");
                }
            }
            Effect::SendSnapshot(message) => {
                out.push(Output::Audit(audit::Event::SnapshotWanted(message)));
            }
            Effect::Install(snapshot) => {
                observer.snapshot_installs += 1;
                self.inputs.push_back(Input::Install(snapshot));
            }
            Effect::ReadReady(ids) => out.extend(ids.into_iter().map(Output::ReadReady)),
            Effect::LeaseAnswers(responses) => {
                out.extend(
                    responses.into_iter().map(|(id, response)| Output::LeaseResponse(id, response)),
                );
            }
            Effect::LeasesDue(due) => self.inputs.push_back(Input::LeasesDue(due)),
            Effect::Refused(ids, error) => {
                out.extend(ids.into_iter().map(|id| Output::Rejected(id, error)));
            }
            Effect::Lost(ids) => {
                observer.on_lost(&ids);
                out.extend(ids.into_iter().map(Output::Lost));
            }
            Effect::LeaderChanged { term, leader, .. } => {
                self.leadership = Leadership { term, leader };
                self.keep_alives.clear();
                observer.on_leader_change(self.id, term, leader);
                self.inputs.push_back(Input::LeaderChanged { term, leader });
            }
            Effect::Fatal(err) => return Err(Exit::Fatal(err.to_string())),
            Effect::QueryMembers { peer, .. } => out.push(Output::QueryMembers(peer)),
            Effect::IdentityLost { .. } => return Err(Exit::IdentityLost),
            Effect::InDoubt(ids) => out.extend(ids.into_iter().map(Output::InDoubt)),
            Effect::ReadDelayed(_) => {}
            Effect::Log(lines) => lines.iter().for_each(|line| observer.on_transfer(&line.text)),
        }
        Ok(())
    }
}

//! The apply stage, which runs `apply::Applier` and hands its output to the other stages.

use std::time::Duration;

use apply::Input;

use super::{CommitInput, Exit, Output, Process, WatchInput, disk_error};
use crate::observer::Observer;

/// With this many events, the queue of the consensus stage is full for the apply stage.
const EVENTS_MAX: usize = 32;

impl Process {
    /// Lets the apply stage do what is due, and returns when it wants to be called again.
    ///
    /// # Errors
    /// If the process exits.
    pub fn apply_tick(
        &mut self,
        now: Duration,
        out: &mut Vec<Output>,
        observer: &mut Observer,
    ) -> Result<Duration, Exit> {
        self.retry_writes(now)?;
        let mut output = apply::Output::default();
        let is_due = self.applier.next_tick().is_some_and(|at| at <= now);
        if is_due
            && self.applier.is_space_check_due(now)
            && let Some(disk) = self.measure_disk(now)
        {
            self.applier.handle(Input::Disk(disk), now, &mut output);
        }
        self.applier.tick(now, &mut output);
        self.disk_guard
            .set_dispensable(self.applier.is_dispensable() || !self.applier.watches_disks());
        // The server ticks only at the times that the applier names.
        if !is_due && has_tick_output(&output) {
            let id = self.id;
            observer.violations.push(format!("{id:x} has not asked for a tick that had work"));
        }
        self.check_batch(now, observer);
        self.apply_admitted(now, &mut output, observer);
        self.dispatch(output, out, observer)?;
        if !self.intake.is_empty() && self.applier.is_busy() {
            // A compaction that blocks entries does not pause between batches.
            return Ok(Duration::from_millis(1));
        }
        let busy = self.applier.is_busy()
            || self.applier.is_deleting()
            || !self.unreported_results.is_empty();
        Ok(Duration::from_millis(if busy { 10 } else { 100 }))
    }

    /// Checks that the open batch does not wait for too long.
    fn check_batch(&self, now: Duration, observer: &mut Observer) {
        let wait = self.applier.backend().next_commit().unwrap_or(now).saturating_sub(now);
        if wait > self.settings.batch_interval {
            let id = self.id;
            observer.violations.push(format!("{id:x} lets a batch wait for {wait:?} more"));
        }
    }

    pub(super) fn run_apply(
        &mut self,
        batch: usize,
        now: Duration,
        out: &mut Vec<Output>,
        observer: &mut Observer,
    ) -> Result<(), Exit> {
        let mut output = apply::Output::default();
        for _ in 0..batch {
            let Some(input) = self.inputs.pop_front() else { break };
            if let Some(input) = self.intake.push(input) {
                self.handle_input(input, now, &mut output, observer);
            }
            self.apply_admitted(now, &mut output, observer);
        }
        self.dispatch(output, out, observer)
    }

    fn apply_admitted(
        &mut self,
        now: Duration,
        output: &mut apply::Output,
        observer: &mut Observer,
    ) {
        while let Some(input) = self.intake.pop(&mut self.applier, now) {
            self.handle_input(input, now, output, observer);
        }
    }

    fn handle_input(
        &mut self,
        input: Input,
        now: Duration,
        output: &mut apply::Output,
        observer: &mut Observer,
    ) {
        if let Some(history) = &mut self.history {
            history.follow(&input);
        }
        match input {
            Input::Entries(entries) => {
                // Entries are applied in batches that end where states are compared.
                let mut batch = entries;
                while !batch.is_empty() {
                    let remaining = batch.split_off(observer.entries_until_check(&batch));
                    let expected = observer.expected(&self.applier, &batch);
                    observer.on_entries(&batch, expected.is_none_or(|result| result.is_ok()));
                    let mut actual = None;
                    let input = Input::Entries(batch.clone());
                    self.applier.handle_observed(input, now, output, &mut |_, result| {
                        actual = result.map(|result| result.as_ref().map(drop).map_err(|err| *err));
                    });
                    observer.check_authorisation(self.id, batch.last(), expected, actual);
                    observer.on_applied(&self.applier, &batch);
                    self.submit_to_commit(output);
                    batch = remaining;
                }
            }
            other => self.applier.handle(other, now, output),
        }
        self.submit_to_commit(output);
    }

    pub(super) fn submit_to_commit(&mut self, output: &mut apply::Output) {
        self.commit_inputs.extend(output.commit.take().map(CommitInput::Commit));
        self.commit_inputs.extend(output.install.take().map(CommitInput::Install));
        if std::mem::take(&mut output.defragment) {
            self.commit_inputs.push_back(CommitInput::Defragment);
        }
    }

    fn dispatch(
        &mut self,
        mut output: apply::Output,
        out: &mut Vec<Output>,
        observer: &mut Observer,
    ) -> Result<(), Exit> {
        self.submit_to_commit(&mut output);
        if let Some(auth) = output.auth.take() {
            self.auth = auth;
        }
        if let Some(reader) = output.restored.take() {
            observer.on_installed(&self.applier);
            out.push(Output::Audit(audit::Event::SnapshotInstalled));
            self.reader = reader.clone();
            self.watch.push_back(WatchInput::Restored(reader));
        }
        if !output.events.is_empty() {
            observer.on_events(self.id, &output.events);
            self.watch.push_back(WatchInput::Events(std::mem::take(&mut output.events)));
        }
        output.space_events.iter().for_each(|event| observer.on_space_event(&self.applier, event));
        observer.on_deleting(self.id, &self.applier);
        self.deferred_scans.extend(output.unfinished.drain(..));
        out.extend(output.replies.drain(..).map(Output::Reply));
        out.extend(
            output
                .answers
                .drain(..)
                .map(|(token, response)| Output::CommandResponse(token, response)),
        );
        for (mut message, view) in output.snapshots.drain(..) {
            if self.stale_labels.relabel(&mut message) {
                observer.counts.add("database ahead of its snapshot");
            }
            let mut database = vec![0; view.tx.size() as usize];
            view.tx.image().read_at(0, &mut database).map_err(disk_error)?;
            out.push(Output::SendSnapshot(message, database.into()));
        }
        self.unreported_results.add(&mut output, self.applier.applied_index());
        let publish = |index| {
            self.published_index = index;
            self.awaits_applied
        };
        self.unreported_results.tell(publish, |event| {
            if self.events.len() >= EVENTS_MAX {
                return Some(event);
            }
            self.events.push_back(event);
            None
        });
        if output.is_removed {
            out.push(Output::Removed);
        }
        Ok(())
    }
}

/// Whether `output` has anything that a tick can produce.
fn has_tick_output(output: &apply::Output) -> bool {
    output.commit.is_some()
        || output.snapshot.is_some()
        || output.defragment
        || !output.snapshots.is_empty()
        || !output.events.is_empty()
        || !output.replies.is_empty()
        || !output.answers.is_empty()
        || !output.proposals.is_empty()
        || !output.leader_proposals.is_empty()
        || !output.compacted.is_empty()
}

//! Writes to the store, retrying on failure, and detects when another backup process has taken
//! ownership.
//!
//! The last backup process to claim the store owns it, so a killed one leaves no stale lock behind.
//! The previous owner may complete one more write, however long it was frozen. At worst, that makes
//! two segments overlap, or puts back an older head until the next is written.

use std::cell::Cell;
use std::time::Duration;

use prost::Message;
use tokio::time::Instant;
use tracing::{info, warn};

use super::Backoff;
use super::status::Status;
use crate::format::{MaintenanceState, Owner};
use crate::name::OWNER;
use crate::prune::STALENESS_MAX;
use crate::time::{SteadyClock, between};
use crate::{Error, Nanos, Result, Retention, Store, TimelineId, now};

const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// How long the operator has to notice a backup process that was started by mistake, before it
/// removes anything.
const PRUNE_GRACE_PERIOD: Duration = Duration::from_secs(3600);

pub(super) struct Writer<'a> {
    pub(super) store: &'a Store,
    status: &'a Status,
    /// The clock by which this process prunes.
    pub(super) clock: SteadyClock,
    identity: &'a str,
    has_claimed_store: Cell<bool>,
    pruning_suspended_until: Cell<Instant>,
    /// The timeline to which `maintenance` belongs.
    timeline: Cell<Option<TimelineId>>,
    maintenance: Cell<MaintenanceState>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        store: &'a Store,
        status: &'a Status,
        identity: &'a str,
        retention: Option<Retention>,
    ) -> Self {
        Self {
            store,
            status,
            clock: SteadyClock::start(),
            identity,
            has_claimed_store: Cell::new(false),
            pruning_suspended_until: Cell::new(Instant::now()),
            timeline: Cell::new(None),
            maintenance: Cell::new(MaintenanceState {
                retention_window_secs: retention.map(|policy| policy.window.as_secs()),
                daily_retention_secs: retention.map(|policy| policy.daily.as_secs()),
                ..MaintenanceState::default()
            }),
        }
    }

    pub(super) fn has_claimed_store(&self) -> bool {
        self.has_claimed_store.get()
    }

    /// Until when this backup process must not prune, because its retention or its clock may be
    /// wrong.
    pub(super) fn pruning_suspended_until(&self) -> Option<Instant> {
        let deadline = self.pruning_suspended_until.get();
        if deadline > Instant::now() { Some(deadline) } else { None }
    }

    pub(super) fn suspend_pruning(&self) {
        self.suspend_pruning_for(PRUNE_GRACE_PERIOD);
    }

    fn suspend_pruning_for(&self, duration: Duration) {
        self.pruning_suspended_until.update(|deadline| deadline.max(Instant::now() + duration));
        let end = after(now(), duration);
        self.maintenance.update(|state| MaintenanceState {
            pruning_suspended_until: end.max(state.pruning_suspended_until),
            ..state
        });
    }

    /// The timeline of the last session.
    pub(super) fn timeline(&self) -> Option<TimelineId> {
        self.timeline.get()
    }

    /// Records the timeline of a session, and where its head says that pruning and merging
    /// continue.
    pub(super) fn set_timeline(
        &self,
        id: TimelineId,
        MaintenanceState { daily_only_before, merged_before, .. }: MaintenanceState,
    ) {
        if self.timeline.replace(Some(id)) != Some(id) {
            self.maintenance.update(|state| MaintenanceState {
                daily_only_before,
                merged_before,
                ..state
            });
        }
    }

    /// What the next head of a timeline records. The retention and the pause apply to every
    /// timeline, and the progress only to that of the last session.
    pub(super) fn maintenance(&self, id: TimelineId) -> MaintenanceState {
        let state = pause_after_jump(self.maintenance.get(), self.clock.now(), now());
        if self.timeline() == Some(id) {
            state
        } else {
            MaintenanceState { daily_only_before: 0, merged_before: 0, ..state }
        }
    }

    pub(super) fn update_maintenance(
        &self,
        id: TimelineId,
        update: impl FnOnce(&mut MaintenanceState),
    ) {
        if self.timeline() == Some(id) {
            let mut state = self.maintenance.get();
            update(&mut state);
            self.maintenance.set(state);
        }
    }

    /// Whether this process has the retention that a head records.
    pub(super) fn has_retention_of(&self, other: MaintenanceState) -> bool {
        let local = self.maintenance.get();
        local.retention_window_secs == other.retention_window_secs
            && local.daily_retention_secs == other.daily_retention_secs
    }

    /// Takes over the store. The previous owner becomes a spare when it notices that.
    /// `previous_owner` is from the newest head, whether its process runs, has stopped or was
    /// killed.
    pub(super) async fn claim(&self, previous_owner: Option<MaintenanceState>) -> Result {
        let old = self.store.get_unless_lost::<Owner>(OWNER).await?;
        let first_claimed_at =
            old.map(|old| old.first_claimed_at).filter(|time| *time != 0).unwrap_or_else(now);
        let owner = Owner { identity: self.identity.to_owned(), first_claimed_at };
        self.store.put(OWNER, &owner).await?;
        self.has_claimed_store.set(true);
        let Some(previous_owner) = previous_owner else { return Ok(()) };
        let local = self.maintenance.get();
        if self.has_retention_of(previous_owner) {
            // If each restart began a new grace period, frequent restarts would stop all pruning.
            self.suspend_pruning_for(
                between(now(), previous_owner.pruning_suspended_until).min(PRUNE_GRACE_PERIOD),
            );
        } else if local.retention_window_secs.is_some() {
            self.suspend_pruning();
            let describe = |window: Option<u64>| {
                window.map_or_else(
                    || "none".to_owned(),
                    |seconds| gotext::std_duration(Duration::from_secs(seconds)),
                )
            };
            warn!(
                keep = describe(local.retention_window_secs),
                "previous-keep" = describe(previous_owner.retention_window_secs),
                "the retention differs from the one that the store records. Retention removes nothing for an hour; check --keep"
            );
        }
        Ok(())
    }

    /// Writes an object, retrying indefinitely while the store fails.
    pub(super) async fn put(&self, name: &str, message: &impl Message) -> Result {
        let mut backoff = Backoff::up_to(BACKOFF_MAX);
        let mut failures = 0_u64;
        loop {
            match self.try_put(name, message).await {
                Err(error @ Error::Store { .. }) => {
                    self.status.record_failed_write(&error);
                    warn!(%error, "the backup is falling behind; trying again");
                }
                Ok(()) if failures > 0 => break,
                result => return result,
            }
            failures += 1;
            backoff.wait().await;
        }
        info!(failures, "the store works again");
        Ok(())
    }

    async fn try_put(&self, name: &str, message: &impl Message) -> Result {
        self.check_owner().await?;
        self.store.put(name, message).await?;
        self.status.record_write(message.encoded_len());
        Ok(())
    }

    /// Fails unless this backup process still owns the store.
    pub(super) async fn check_owner(&self) -> Result {
        match self.store.get::<Owner>(OWNER).await {
            Ok(Owner { identity, .. }) if identity == self.identity => Ok(()),
            Ok(Owner { identity, .. }) => Err(Error::NotOwner(format!(
                "another follower has taken over the store: {identity:?}"
            ))),
            Err(error) if error.is_loss() => Err(Error::Rejected(format!(
                "{error}. The store may have been emptied or unmounted. Check it, and start the follower again"
            ))),
            Err(error) => Err(error),
        }
    }
}

/// Records a pause if the wall clock has jumped ahead of the steady one. This process ignores the
/// jump, but the next one could not see it, because the newest head has the new time, too.
fn pause_after_jump(state: MaintenanceState, steady: Nanos, wall: Nanos) -> MaintenanceState {
    if between(steady, wall) <= STALENESS_MAX {
        return state;
    }
    MaintenanceState { pruning_suspended_until: after(wall, PRUNE_GRACE_PERIOD), ..state }
}

fn after(time: Nanos, duration: Duration) -> Nanos {
    time.saturating_add(duration.as_nanos().try_into().unwrap_or(Nanos::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_process_pauses_after_a_forward_jump_of_the_clock() {
        let pause_after = |jump| {
            let wall = after(0, jump);
            let state = pause_after_jump(MaintenanceState::default(), 0, wall);
            between(wall, state.pruning_suspended_until)
        };
        assert_eq!(pause_after(STALENESS_MAX), Duration::ZERO);
        assert_eq!(pause_after(2 * STALENESS_MAX), PRUNE_GRACE_PERIOD);
    }
}

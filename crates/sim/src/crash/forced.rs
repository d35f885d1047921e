//! Checks a member that becomes the survivor of `--force-new-cluster` after a power failure.

use std::time::Duration;

use apply::Applier;
use datadir::boot::Start;
use mvcc::KvHash;
use platform::MemDisk;

use super::check::ExpectedState;
use super::harness::{Acked, Harness, TARGET};
use crate::observer::Observer;
use crate::process::{Exit, Settings};

/// The member must be elected and reach an index within this many steps.
const STEPS_MAX: usize = 400;

/// Forces the member, writes beyond the last index of the former cluster, and lets the power fail
/// again. The next start must lead to the same state.
pub(super) fn check_image(
    expected_state: &ExpectedState,
    disk: &MemDisk,
    acked: &Acked,
    seed: u64,
    records_disk_ops: bool,
) -> Result<Harness, String> {
    // No snapshot of its own hides a leftover of the former cluster. In half of the cases, the
    // database stays behind, too, and the WAL begins no new segment.
    let mut settings = Settings { snapshot_count: 10_000, ..expected_state.settings.clone() };
    if seed.is_multiple_of(2) {
        settings.batch_interval = Duration::from_secs(60);
        settings.batch_limit = 10_000;
        settings.segment_bytes = 64 << 10;
    }
    if records_disk_ops {
        disk.record();
    }
    let resume = |disk, recoveries| {
        let identity = expected_state.identity.clone();
        Harness::resumed(identity, disk, settings.clone(), Observer::default(), recoveries, seed)
    };
    let mut forced = resume(disk.clone(), 2 * expected_state.recoveries);
    if acked.last_acked_index == 0 {
        // It has not received anything yet.
        return Ok(forced);
    }
    let former_entries = (1..).take_while(|index| expected_state.observer.entry(*index).is_some());
    let former_end = former_entries.count() as u64;
    let exits = |exit: Exit| format!("the forced member exits: {exit:?}");
    forced.boot_in(&Start::Forced, TARGET).map_err(exits)?;
    let put = |harness: &mut Harness| harness.put(10).and_then(|()| harness.wait());
    let before = run_until(&mut forced, former_end + 1, put).map_err(exits)?;

    let mut restarted = resume(disk.crashed(), 2 * expected_state.recoveries + 1);
    let exits = |exit: Exit| format!("after the forced start, the member exits: {exit:?}");
    restarted.boot(TARGET).map_err(exits)?;
    let applied = applier(&forced).applied_index();
    let after = run_until(&mut restarted, applied, Harness::run_round).map_err(exits)?;
    if let Some(violation) =
        forced.observer.violations.iter().chain(&restarted.observer.violations).next()
    {
        return Err(violation.clone());
    }
    if before != after {
        return Err(format!("a write after the forced start is lost: {before:?} became {after:?}"));
    }
    Ok(forced)
}

fn applier(harness: &Harness) -> &Applier {
    &harness.members[TARGET].process.as_deref().expect("the member runs").applier
}

/// Repeats `step` until the member has applied `index`, and returns the hash of its keys.
fn run_until(
    harness: &mut Harness,
    index: u64,
    step: impl Fn(&mut Harness) -> Result<(), Exit>,
) -> Result<KvHash, Exit> {
    for _ in 0..STEPS_MAX {
        if applier(harness).applied_index() >= index {
            return Ok(applier(harness).reader().hash_kv(0).expect("the keys can be read").0);
        }
        step(harness)?;
    }
    panic!("the member does not reach entry {index}");
}

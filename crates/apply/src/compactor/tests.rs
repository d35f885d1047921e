//! Tests when compactions are due, and to which revision.

use super::*;

/// The second and revision of each proposal, while one revision is written per second. The first
/// `lost` ones are not applied.
fn proposals(mode: AutoCompaction, seconds: u64, lost: usize) -> Vec<(u64, i64)> {
    let mut compactor = Compactor::new(Some(mode), Duration::ZERO, 1);
    let mut proposals = Vec::new();
    let mut compact_revision = -1;
    for second in 0..=seconds {
        let now = Duration::from_secs(second);
        let revision = second as i64 + 1;
        compactor.sample(now, revision);
        if let Some(target) = compactor.due(now, revision, compact_revision) {
            proposals.push((second, target));
            if proposals.len() > lost {
                compact_revision = target;
            }
        }
    }
    proposals
}

#[test]
fn periodic_keeps_the_period() {
    let period = AutoCompaction::Periodic(Duration::from_secs(100));
    assert_eq!(proposals(period, 350, 0), [(100, 1), (200, 101), (300, 201)]);
}

#[test]
fn a_long_period_is_compacted_every_hour() {
    let period = AutoCompaction::Periodic(Duration::from_secs(2 * 3600));
    assert_eq!(proposals(period, 4 * 3600, 0), [(7200, 1), (10800, 3601), (14400, 7201)]);
}

#[test]
fn revision_keeps_a_number() {
    assert_eq!(proposals(AutoCompaction::Revision(100), 700, 0), [(300, 201), (600, 501)]);
}

#[test]
fn a_lost_compaction_is_proposed_again_after_a_step() {
    let period = AutoCompaction::Periodic(Duration::from_secs(100));
    assert_eq!(proposals(period, 250, 2), [(100, 1), (110, 11), (120, 21), (220, 121)]);
    assert_eq!(
        proposals(AutoCompaction::Revision(100), 700, 1),
        [(300, 201), (330, 231), (630, 531)]
    );
}

#[test]
fn an_idle_store_is_left_alone() {
    let mut compactor = Compactor::new(Some(AutoCompaction::Revision(10)), Duration::ZERO, 50);
    assert_eq!(compactor.due(REVISION_CHECK_INTERVAL, 50, -1), Some(40));
    assert_eq!((301..10_000).find_map(|s| compactor.due(Duration::from_secs(s), 50, 40)), None);
}

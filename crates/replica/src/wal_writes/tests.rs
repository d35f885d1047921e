//! Tests the age of the oldest write.

use super::*;

#[test]
fn the_age_is_that_of_the_oldest_pending_write() {
    let mut writes = PendingWalWrites::default();
    let ages = [
        // Responses begun and ended before a tick, and the expected age afterwards.
        (0, 0, 0),
        (2, 0, 1),
        (1, 0, 2),
        (0, 1, 3),
        (0, 1, 3),
        (3, 0, 4),
        (0, 1, 2),
        (0, 2, 3),
        (0, 1, 0),
        (0, 0, 0),
    ];
    for (number, (started, ended, expected)) in ages.into_iter().enumerate() {
        writes.submit(started);
        writes.end(ended);
        writes.tick();
        assert_eq!(writes.oldest_age_ticks(), expected, "{number}: {writes:?}");
    }
}

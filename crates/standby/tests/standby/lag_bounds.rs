//! How a standby ages its data and its leader.

use std::time::Duration;

use raft::{Message, MessageType};
use standby::Lag;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn an_unresponsive_leader_is_forgotten_whatever_the_bound() {
    for bound in [SECOND / 10, HOUR] {
        let mut lag = Lag::new(bound, 2 * SECOND, None);
        lag.on_message(&Message { msg_type: MessageType::Heartbeat, ..Message::default() }, HOUR);
        assert_eq!(lag.forget_leader(1, HOUR + 2 * SECOND), None);
        assert!(lag.forget_leader(1, HOUR + 3 * SECOND).is_some());
    }
}

#[test]
fn the_age_of_an_earlier_run_follows_the_wall_clock_only_forwards() {
    let mut lag = Lag::new(SECOND, SECOND, Some(SECOND));
    lag.on_wall_clock(HOUR, SECOND);
    lag.on_wall_clock(SECOND, 2 * SECOND);
    assert_eq!(lag.age(2 * SECOND), Some(HOUR + SECOND));
    let mut unknown = Lag::new(SECOND, SECOND, None);
    unknown.on_wall_clock(HOUR, SECOND);
    assert_eq!(unknown.age(SECOND), None);
}

//! The keep-alive policy of a connection, which is that of grpc-go's server.

use std::ops::Add;
use std::time::Duration;

/// How many PINGs that come too early are tolerated.
const STRIKES_MAX: u32 = 2;
/// The minimum interval between PINGs from a client without open calls.
const IDLE_PING_MIN: Duration = Duration::from_secs(2 * 60 * 60);

/// How often a client may send PINGs, and when the server sends one itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepalivePolicy {
    /// A client that sends PINGs more often than this is disconnected.
    pub min_time: Duration,
    /// A client that is idle for this long gets a PING; zero means never.
    pub interval: Duration,
    /// A client that does not acknowledge that PING in this time is disconnected.
    pub timeout: Duration,
}

/// Tracks when the client was last active, and how often its PINGs came too early. `Time` is a
/// reading of the caller's monotonic clock.
#[derive(Debug)]
pub struct Keepalive<Time> {
    last_read: Time,
    /// When the server's own PING was sent, if no byte of the client has arrived since.
    pinged_at: Option<Time>,
    /// Whether the caller has polled since that PING.
    has_polled_since_ping: bool,
    last_client_ping: Option<Time>,
    strikes: u32,
    /// Whether something was sent since the client's last PING, which makes the next one
    /// legitimate.
    has_sent_since_ping: bool,
}

/// What the policy demands of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeepaliveAction {
    /// Nothing.
    None,
    /// Ping the client.
    Ping,
    /// Close the connection, because the client has not acknowledged the PING.
    Close,
}

impl<Time: Copy + Ord + Add<Duration, Output = Time>> Keepalive<Time> {
    /// The state of a connection that was opened at `now`.
    #[must_use]
    pub fn new(now: Time) -> Self {
        Self {
            last_read: now,
            pinged_at: None,
            has_polled_since_ping: false,
            last_client_ping: None,
            strikes: 0,
            has_sent_since_ping: false,
        }
    }

    /// Records that bytes have arrived.
    pub fn on_read(&mut self, now: Time) {
        self.last_read = now;
        self.pinged_at = None;
    }

    /// Records that headers or data were sent.
    pub fn on_send(&mut self) {
        self.has_sent_since_ping = true;
    }

    /// Records a PING from the client. Returns whether too many came too early, so that the client
    /// must be disconnected.
    pub fn on_ping(&mut self, now: Time, has_calls: bool, policy: &KeepalivePolicy) -> bool {
        let previous_ping = self.last_client_ping.replace(now);
        if std::mem::take(&mut self.has_sent_since_ping) {
            self.strikes = 0;
            return false;
        }
        let min_interval = if has_calls { policy.min_time } else { IDLE_PING_MIN };
        if previous_ping.is_some_and(|previous_ping| now < previous_ping + min_interval) {
            self.strikes += 1;
        }
        self.strikes > STRIKES_MAX
    }

    /// Returns the next action. The caller polls this periodically.
    pub fn next_action(&mut self, now: Time, policy: &KeepalivePolicy) -> KeepaliveAction {
        if policy.interval.is_zero() {
            return KeepaliveAction::None;
        }
        match self.pinged_at {
            Some(pinged_at) if self.has_polled_since_ping && now >= pinged_at + policy.timeout => {
                KeepaliveAction::Close
            }
            // The first check never closes: the server itself may have stalled, and not have read
            // the ack yet.
            Some(_) => {
                self.has_polled_since_ping = true;
                KeepaliveAction::None
            }
            None if now >= self.last_read + policy.interval => {
                self.pinged_at = Some(now);
                self.has_polled_since_ping = false;
                KeepaliveAction::Ping
            }
            None => KeepaliveAction::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd's defaults.
    const POLICY: KeepalivePolicy = KeepalivePolicy {
        min_time: Duration::from_secs(5),
        interval: Duration::from_secs(2 * 60 * 60),
        timeout: Duration::from_secs(20),
    };

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn the_fourth_early_ping_is_too_many() {
        let mut keepalive = Keepalive::new(at(0));
        let pings: Vec<bool> =
            (0..4).map(|second| keepalive.on_ping(at(second), true, &POLICY)).collect();
        assert_eq!(pings, [false, false, false, true]);
    }

    #[test]
    fn pings_at_the_allowed_pace_are_fine() {
        let mut keepalive = Keepalive::new(at(0));
        assert!((0..100).all(|n| !keepalive.on_ping(at(n * 5), true, &POLICY)));
    }

    #[test]
    fn a_response_between_pings_resets_the_strikes() {
        let mut keepalive = Keepalive::new(at(0));
        for second in 0..100 {
            keepalive.on_send();
            assert!(!keepalive.on_ping(at(second), true, &POLICY));
        }
    }

    #[test]
    fn without_a_call_even_slow_pings_are_too_many() {
        let mut keepalive = Keepalive::new(at(0));
        let pings: Vec<bool> =
            (0..4).map(|n| keepalive.on_ping(at(n * 60), false, &POLICY)).collect();
        assert_eq!(pings, [false, false, false, true]);
    }

    #[test]
    fn a_server_stall_is_not_mistaken_for_an_unresponsive_client() {
        let mut keepalive = Keepalive::new(at(0));
        assert_eq!(keepalive.next_action(at(7200), &POLICY), KeepaliveAction::Ping);
        assert_eq!(keepalive.next_action(at(9000), &POLICY), KeepaliveAction::None);
        assert_eq!(keepalive.next_action(at(9001), &POLICY), KeepaliveAction::Close);
    }

    #[test]
    fn an_unresponsive_client_is_pinged_and_then_closed() {
        let mut keepalive = Keepalive::new(at(0));
        assert_eq!(keepalive.next_action(at(7199), &POLICY), KeepaliveAction::None);
        assert_eq!(keepalive.next_action(at(7200), &POLICY), KeepaliveAction::Ping);
        assert_eq!(keepalive.next_action(at(7219), &POLICY), KeepaliveAction::None);
        let mut responsive = Keepalive::new(at(0));
        assert_eq!(responsive.next_action(at(7200), &POLICY), KeepaliveAction::Ping);
        responsive.on_read(at(7210));
        assert_eq!(responsive.next_action(at(7220), &POLICY), KeepaliveAction::None);
        assert_eq!(keepalive.next_action(at(7220), &POLICY), KeepaliveAction::Close);
    }
}

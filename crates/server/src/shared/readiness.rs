//! What a member waits for before it is ready to serve clients.

use parking_lot::{Condvar, Mutex};

/// A condition for readiness. Conditions are met in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    /// The cluster knows the member's name and URLs, and has a version.
    Publication,
    /// Self-healing lets the member serve its data.
    SelfHeal,
    /// A standby has applied its WAL, and has looked for a failover.
    Standby,
}

/// The conditions that are still awaited. The member is ready when none is left.
#[derive(Debug)]
pub(crate) struct Readiness {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug)]
struct State {
    awaited: Vec<Condition>,
    is_cancelled: bool,
}

impl Readiness {
    pub(crate) fn new(has_self_heal: bool, is_standby: bool) -> Self {
        let mut awaited = vec![Condition::Publication];
        awaited.extend(has_self_heal.then_some(Condition::SelfHeal));
        awaited.extend(is_standby.then_some(Condition::Standby));
        Self { state: Mutex::new(State { awaited, is_cancelled: false }), changed: Condvar::new() }
    }

    /// Whether this condition is awaited, and all before it are met.
    pub(crate) fn is_next(&self, condition: Condition) -> bool {
        self.state.lock().awaited.first() == Some(&condition)
    }

    /// Records that the next condition is met.
    pub(crate) fn meet(&self, condition: Condition) {
        let mut state = self.state.lock();
        assert_eq!(state.awaited.first(), Some(&condition), "conditions are met in order");
        if !state.is_cancelled {
            state.awaited.remove(0);
            self.changed.notify_all();
        }
    }

    /// Keeps a member that stops from becoming ready.
    pub(crate) fn cancel(&self) {
        self.state.lock().is_cancelled = true;
        self.changed.notify_all();
    }

    /// Waits until the member is ready. Returns false if it stops before that.
    pub(crate) fn wait(&self) -> bool {
        let mut state = self.state.lock();
        self.changed
            .wait_while(&mut state, |state| !state.awaited.is_empty() && !state.is_cancelled);
        state.awaited.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::Condition::{Publication, SelfHeal, Standby};
    use super::*;

    #[test]
    fn a_member_is_ready_only_if_its_conditions_are_met_in_order_before_it_stops() {
        for (has_self_heal, is_standby, conditions) in [
            (false, false, &[Publication][..]),
            (true, false, &[Publication, SelfHeal]),
            (false, true, &[Publication, Standby]),
            (true, true, &[Publication, SelfHeal, Standby]),
        ] {
            for met in 0..=conditions.len() {
                let readiness = Readiness::new(has_self_heal, is_standby);
                conditions[..met].iter().for_each(|condition| readiness.meet(*condition));
                let next = conditions.get(met).copied();
                for condition in [Publication, SelfHeal, Standby] {
                    assert_eq!(readiness.is_next(condition), next == Some(condition));
                }
                readiness.cancel();
                if let Some(too_late) = next {
                    readiness.meet(too_late);
                }
                assert_eq!(readiness.wait(), next.is_none());
            }
        }
    }
}

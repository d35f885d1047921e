//! The NOSPACE and CORRUPT alarms.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use api::etcdserverpb::AlarmMember;
use backend::{Backend, Bucket};
use bytes::Bytes;

use crate::persist::{RestoreError, decode_alarm, encode_alarm};

/// The value of an alarm's record while it is [lapsed](Alarms::is_lapsed). etcd writes no value,
/// and reads none.
const LAPSED: &[u8] = b"lapsed";

/// An alarm of one member. Alarms are ordered by type first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RaisedAlarm {
    alarm_type: i32,
    member_id: u64,
}

/// The raised alarms, each for one member and one type (`AlarmType` on the wire: 1
/// NOSPACE, 2 CORRUPT).
#[derive(Clone, Debug, Default)]
pub struct Alarms {
    raised: BTreeSet<RaisedAlarm>,
    /// The types whose alarms have lapsed.
    lapsed: BTreeSet<i32>,
}

impl Alarms {
    /// Reads the alarms from the backend.
    ///
    /// # Errors
    /// If the database is corrupted.
    pub fn restore(backend: &Backend) -> Result<Self, RestoreError> {
        let mut alarms = Self::default();
        let mut corrupted_key = None;
        backend.reader().scan(Bucket::Alarm, &[], &[], 0, |key, value| {
            match decode_alarm(key) {
                Some(AlarmMember { member_id, alarm }) => {
                    alarms.raised.insert(RaisedAlarm { alarm_type: alarm, member_id });
                    if value == LAPSED {
                        alarms.lapsed.insert(alarm);
                    }
                    ControlFlow::Continue(())
                }
                None => {
                    corrupted_key = Some(format!("{key:x?}"));
                    ControlFlow::Break(())
                }
            }
        })?;
        match corrupted_key {
            Some(key) => Err(RestoreError::Corrupted {
                bucket: "alarm",
                key,
                reason: "not an alarm".to_owned(),
            }),
            None => Ok(alarms),
        }
    }

    /// Raises an alarm. Returns whether it was not raised before.
    pub fn activate(&mut self, member_id: u64, alarm: i32, backend: &mut Backend) -> bool {
        let is_new = self.raised.insert(RaisedAlarm { alarm_type: alarm, member_id });
        if is_new {
            let value = if self.is_lapsed(alarm) { LAPSED } else { b"" };
            backend.put(Bucket::Alarm, &encode_alarm(member_id, alarm), Bytes::from_static(value));
        }
        is_new
    }

    /// Disarms an alarm of exactly this member and type. Returns whether it was raised.
    pub fn deactivate(&mut self, member_id: u64, alarm: i32, backend: &mut Backend) -> bool {
        let was_raised = self.raised.remove(&RaisedAlarm { alarm_type: alarm, member_id });
        if was_raised {
            backend.delete(Bucket::Alarm, &encode_alarm(member_id, alarm));
        }
        if !self.is_raised(alarm) {
            self.lapsed.remove(&alarm);
        }
        was_raised
    }

    /// Lets the alarms of all other types lapse, because this type has got its first alarm or lost
    /// its last.
    pub fn lapse_others(&mut self, changed: i32, backend: &mut Backend) {
        let others = self.raised.iter().filter(|raised| raised.alarm_type != changed);
        for &RaisedAlarm { alarm_type: alarm, member_id } in others {
            self.lapsed.insert(alarm);
            backend.put(Bucket::Alarm, &encode_alarm(member_id, alarm), Bytes::from_static(LAPSED));
        }
    }

    /// Whether etcd 3.5 members apply entries in spite of the alarms of this type, because the
    /// other type has changed since.
    // DIFF(etcd): 3.5 forgets this when it restarts, and then differs from the members that have
    // not.
    pub fn is_lapsed(&self, alarm: i32) -> bool {
        self.lapsed.contains(&alarm)
    }

    /// Returns the member and the type of each alarm of a type, ordered by type and member; type 0
    /// means all types.
    pub fn get(&self, alarm: i32) -> Vec<(u64, i32)> {
        let raised = self.raised.iter();
        let matching = raised.filter(|raised| alarm == 0 || raised.alarm_type == alarm);
        matching.map(|raised| (raised.member_id, raised.alarm_type)).collect()
    }

    /// Whether any member has an alarm of this type.
    pub fn is_raised(&self, alarm: i32) -> bool {
        let first = RaisedAlarm { alarm_type: alarm, member_id: 0 };
        self.raised.range(first..).next().is_some_and(|raised| raised.alarm_type == alarm)
    }

    /// Whether there is no alarm.
    pub fn is_empty(&self) -> bool {
        self.raised.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::*;

    #[test]
    fn bytes_of_etcd() {
        assert_eq!(encode_alarm(300, 1), [0x08, 0xac, 0x02, 0x10, 0x01]);
        assert_eq!(encode_alarm(0, 2), [0x10, 0x02]);
        assert!(encode_alarm(0, 0).is_empty());
        assert_eq!(
            encode_alarm(1, -1),
            [0x08, 1, 0x10, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1]
        );
        assert_eq!(decode_alarm(&[0x08]), None);
        assert_eq!(decode_alarm(&[0x1a, 0x00]), None);
        assert_eq!(
            decode_alarm(&[0x08, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1]),
            None
        );
    }

    proptest! {
        #[test]
        fn round_trip(member_id: u64, alarm: i32) {
            let expected = AlarmMember { member_id, alarm };
            prop_assert_eq!(decode_alarm(&encode_alarm(member_id, alarm)), Some(expected));
        }

        #[test]
        fn decoding_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            let _ = decode_alarm(&bytes);
        }
    }
}

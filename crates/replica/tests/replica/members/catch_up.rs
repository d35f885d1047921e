//! A leader whose follower needs entries that are only in the WAL segments.

use std::path::Path;

use platform::MemDisk;
use wal::Wal;

use super::*;

const LAST: u64 = 200;
const CACHE_BYTES: usize = 10_000;

/// Member 1 with a real WAL. It has committed and applied [`LAST`] entries with member 2, while
/// member 3 was down.
struct Leader {
    replica: Replica,
    disk: MemDisk,
    log: Wal<MemDisk>,
    lookups: usize,
}

impl Leader {
    fn new() -> Self {
        let options = Options {
            cache_bytes: CACHE_BYTES,
            log_bytes: None,
            inflight_messages_max: 4,
            ..options(1, 7)
        };
        let disk = MemDisk::new();
        let segments = wal::Options { segment_bytes: 20_000, ..wal::Options::default() };
        let log = Wal::create(disk.clone(), Path::new("/wal"), &wal::Metadata::default(), segments);
        let mut leader = Self {
            replica: elect(member_with(options)),
            disk,
            log: log.expect("a log"),
            lookups: 0,
        };
        let first = [(1, 1), (2, 2)].map(|(term, index)| Entry { term, index, ..Entry::default() });
        leader.log.save(&HardState::default(), &first, true).expect("saved");
        for index in 3..=LAST {
            leader.run(Event::ProposeAsLeader { term: 2, data: vec![data(index)] });
            leader.run(stored(2, index));
            leader.run(Event::Applied { index, conf_changes: Vec::new(), snapshot: None });
        }
        leader
    }

    /// Handles an event with all its writes and reads. Returns the messages for member 3.
    fn run(&mut self, event: Event) -> Vec<Message> {
        let mut messages = Vec::new();
        for effect in step(&mut self.replica, event) {
            match effect {
                Effect::Persist(persist) => {
                    self.log.save(&HardState::default(), &persist.entries, true).expect("saved");
                    messages.extend(self.run(Event::Persisted(persist.responses)));
                }
                Effect::ReadLog { follower, lookup } => {
                    self.lookups += 1;
                    let excerpt =
                        lookup.read(&self.disk, Path::new("/wal")).unwrap_or_default().into();
                    messages.extend(self.run(Event::LogRead {
                        follower,
                        index: lookup.first.index,
                        excerpt,
                    }));
                }
                Effect::Send(message) | Effect::SendSnapshot(message) if message.to == 3 => {
                    messages.push(message)
                }
                _ => {}
            }
        }
        messages
    }

    /// Lets member 3 come back without any entries. Returns what it is sent when the leader knows
    /// that.
    fn reconnect_follower(&mut self) -> Vec<Message> {
        let probes = self.run(Event::Peer(from(3, MessageType::HeartbeatResp, 2)));
        assert!(matches!(&probes[..], [probe] if probe.entries.is_empty()), "{probes:?}");
        let rejection =
            Message { index: probes[0].index, reject: true, ..from(3, MessageType::AppResp, 2) };
        assert_eq!(self.run(Event::Peer(rejection)).len(), 1);
        assert_eq!(self.lookups, 0, "nothing is read for a follower that may be gone");
        self.run(stored(3, 0))
    }
}

fn data(index: u64) -> Bytes {
    vec![index as u8; 1000].into()
}

fn stored(follower: u64, index: u64) -> Event {
    Event::Peer(Message { index, ..from(follower, MessageType::AppResp, 2) })
}

#[test]
fn a_follower_gets_all_entries_at_its_own_pace() {
    let mut leader = Leader::new();
    let mut appends = std::collections::VecDeque::from(leader.reconnect_follower());
    let mut log: Vec<Entry> = Vec::new();
    while let Some(append) = appends.pop_front() {
        assert_eq!((append.msg_type, append.index), (MessageType::App, log.len() as u64));
        assert_eq!(append.log_term, log.last().map_or(0, |entry| entry.term));
        let in_flight = appends.iter().chain([&append]).flat_map(|append| &append.entries);
        assert!(in_flight.map(|entry| entry.data.len()).sum::<usize>() <= 4 * CACHE_BYTES);
        log.extend(append.entries);
        appends.extend(leader.run(stored(3, log.len() as u64)));
    }
    assert!(log[2..].iter().map(|entry| entry.data.clone()).eq((3..=LAST).map(data)));
    assert!((19..=22).contains(&leader.lookups), "{} lookups", leader.lookups);
}

#[test]
fn a_follower_gets_a_snapshot_if_the_files_are_gone() {
    let mut leader = Leader::new();
    leader.log.release(LAST);
    wal::purge(&leader.disk, Path::new("/wal"), 1).expect("purged");
    let messages = leader.reconnect_follower();
    assert_eq!(messages.last().map(|message| message.msg_type), Some(MessageType::Snap));
    assert_eq!(leader.lookups, 1);
}

#[test]
fn applied_entries_leave_the_memory() {
    let mut leader = Leader::new();
    let mut payloads = Vec::new();
    for index in LAST + 1..LAST + 100 {
        payloads.push(data(index));
        leader.run(Event::ProposeAsLeader {
            term: 2,
            data: payloads.last().cloned().into_iter().collect(),
        });
        leader.run(stored(2, index));
        leader.run(Event::Applied { index, conf_changes: Vec::new(), snapshot: None });
        let shared = payloads.iter().filter(|data| !data.is_unique()).count();
        assert!((1..=CACHE_BYTES / 1000).contains(&shared), "{shared} entries are in memory");
    }
}

#[test]
fn a_follower_that_catches_up_fetches_little_ahead_of_a_slow_wal_or_a_slow_apply() {
    for is_wal_slow in [true, false] {
        let mut follower = member(1, 7);
        let mut last = 1;
        for _ in 0..15 {
            let mut message = append(last, 1, 1000);
            message.entries[0].data = vec![0; 10].into();
            let effects = step(&mut follower, Event::Peer(message));
            let stores = |effect: &Effect| matches!(effect, Effect::Persist(effect) if !effect.entries.is_empty());
            last += u64::from(effects.iter().any(stores));
            if !is_wal_slow {
                settle(&mut follower, effects);
            }
        }
        assert_eq!(last, 4, "the third entry exceeds a quarter of `log_bytes`");
    }
}

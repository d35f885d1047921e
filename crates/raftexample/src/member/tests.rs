//! A member survives a power failure at each disk operation.

use std::ops::RangeInclusive;

use parking_lot::Mutex;
use platform::MemDisk;
use raft::SnapshotMetadata;
use testkit::power_failures::fail_everywhere;

use super::*;
use crate::gob::KeyValue;

const WAL_OPTIONS: wal::Options = wal::Options { segment_bytes: 4 << 10, unsafe_no_fsync: false };

type Outbox = Mutex<Vec<Message>>;
type TestMember = Member<MemDisk, Outbox>;

impl Peers for Outbox {
    fn send(&self, messages: Vec<Message>) {
        self.lock().extend(messages);
    }

    fn add(&self, _id: u64, _url: String) {}

    fn remove(&self, _id: u64) {}
}

/// Starts member 1, and lets it replay its log.
fn start(disk: &MemDisk, initial_members: Option<u64>) -> Result<TestMember, StopReason> {
    let recovered = crate::files::open(disk.clone(), "/".as_ref(), 1, WAL_OPTIONS)?;
    let mut member = Member::new(1, 0, initial_members, recovered, Arc::default(), Arc::default())?;
    member.snapshot_count = 4;
    member.handle_ready()?;
    Ok(member)
}

/// The proposal that stores a large value under this number.
fn put(number: u64) -> Bytes {
    KeyValue { key: number.to_string().into(), value: vec![b'v'; 300] }.encode().into()
}

fn has(member: &TestMember, number: u64) -> bool {
    member.store.get(number.to_string().as_bytes()).is_some()
}

/// The changes of so many members span several sectors, so their write can be torn.
#[test]
fn a_bootstrap_is_neither_skipped_nor_partial() {
    fail_everywhere(
        20,
        |disk, _: &mut Vec<()>| start(disk, Some(40)).map(drop),
        |disk, _| {
            let member = start(&disk, Some(40)).expect("it restarts");
            assert_eq!(member.conf_state.voters, Vec::from_iter(1..=40));
        },
    );
}

#[test]
fn a_leader_keeps_all_that_it_has_applied_and_goes_on() {
    let write = |disk: &MemDisk, numbers: RangeInclusive<u64>, applied: &mut Vec<u64>| {
        let mut member = start(disk, Some(1))?;
        member.node.campaign()?;
        member.handle_ready()?;
        for number in numbers {
            member.node.propose(put(number))?;
            let result = member.handle_ready();
            applied.extend(has(&member, number).then_some(number));
            result?;
        }
        Ok::<_, StopReason>(member)
    };
    fail_everywhere(
        5,
        |disk, applied| write(disk, 1..=16, applied).map(drop),
        |disk, applied| {
            let member = write(&disk, 17..=22, &mut Vec::new()).expect("it restarts");
            assert!(applied.iter().copied().chain(17..=22).all(|number| has(&member, number)));
        },
    );
}

/// The follower gets entries, a snapshot alone, a snapshot with entries, and entries again.
#[test]
fn a_follower_keeps_all_that_it_has_acknowledged() {
    let message = |msg_type| Message { msg_type, from: 2, to: 1, term: 2, ..Message::default() };
    let append = |index: u64, log_term| {
        let entry = |index| Entry { term: 2, index, data: put(index), ..Entry::default() };
        let entries = (index + 1..=index + 8).map(entry).collect();
        Message { index, log_term, commit: index + 6, entries, ..message(MessageType::App) }
    };
    let snapshot = |index| {
        let store = Store::default();
        (3..=index).for_each(|number| store.apply(&put(number)).expect("well-formed"));
        let conf_state = ConfState::from_voters(vec![1, 2]);
        let metadata = SnapshotMetadata { conf_state, index, term: 2 };
        let snapshot = Some(Box::new(Snapshot { data: store.snapshot(), metadata }));
        Message { snapshot, ..message(MessageType::Snap) }
    };
    let batches = [
        vec![append(2, 1)],
        vec![snapshot(15)],
        vec![snapshot(20), append(20, 2)],
        vec![append(28, 2)],
    ];
    fail_everywhere(
        10,
        |disk, responses| {
            let mut member = start(disk, Some(2))?;
            for batch in batches.clone() {
                batch.into_iter().try_for_each(|message| member.node.step(message))?;
                let result = member.handle_ready();
                responses.append(&mut member.peers.lock());
                result?;
            }
            assert_eq!(responses.last().map(|response| response.index), Some(36));
            Ok::<_, StopReason>(())
        },
        |disk, responses| {
            let mut member = start(&disk, Some(2)).expect("it restarts");
            let Some(&Message { index, term, .. }) = responses.last() else { return };
            assert_eq!(member.node.basic_status().hard_state.term, term);
            let heartbeat = Message { commit: index, ..message(MessageType::Heartbeat) };
            member.node.step(heartbeat).expect("it has the acknowledged entries");
            member.handle_ready().expect("the disk works");
            assert!((3..=index).all(|number| has(&member, number)));
        },
    );
}

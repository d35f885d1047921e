//! The counter example, which people copy, survives a power failure at every disk operation.

#[path = "../../examples/counter.rs"]
#[expect(dead_code, reason = "its main uses the real disk")]
mod counter;

use counter::{Member, encode};
use platform::MemDisk;
use raft::{ConfState, Entry, Message, MessageType, Snapshot, SnapshotMetadata, Storage};
use testkit::power_failures::fail_everywhere;

/// Runs the example, and returns the results of its reads.
fn run(disk: &MemDisk) -> Vec<u64> {
    let mut reads = Vec::new();
    counter::run(disk, |_, counter| reads.push(counter)).expect("the disk works");
    reads
}

#[test]
fn each_run_continues_the_count_and_old_files_are_purged() {
    let disk = MemDisk::new();
    for start in (0..50).step_by(5) {
        assert_eq!(run(&disk), [start, start + 5, start + 5, start + 5]);
    }
    let files = disk.files("./counter-1.etcd".as_ref());
    assert!((2..=6).contains(&files.len()), "{files:?}");
}

#[test]
fn a_cluster_keeps_what_was_read_and_goes_on_after_any_power_failure() {
    fail_everywhere(
        1,
        |disk, reads| counter::run(disk, |_, counter| reads.push(counter)),
        |disk, earlier_reads| {
            let reads = run(&disk);
            let start = reads[0];
            assert!((earlier_reads.last().copied().unwrap_or(0)..=5).contains(&start), "{start}");
            assert_eq!(reads[1..], [start + 5; 3]);
        },
    );
}

/// The changes of so many members span several sectors, so their write can be torn.
#[test]
fn a_bootstrap_is_never_partial() {
    let members: Vec<u64> = (1..=40).collect();
    let start = |disk: &MemDisk, network: &mut Vec<Message>| {
        let mut member = Member::start(disk.clone(), 1, &members)?;
        member.handle_ready(network).map(|()| member)
    };
    fail_everywhere(
        20,
        |disk, network| start(disk, network).map(drop),
        |disk, _| {
            let member = start(&disk, &mut Vec::new()).expect("it restarts");
            let snapshot = member.node.storage().snapshot().expect("in memory");
            assert_eq!(snapshot.metadata.conf_state.voters, members);
        },
    );
}

/// The follower gets a snapshot alone, a snapshot with entries in one `Ready`, and entries alone.
#[test]
fn a_follower_keeps_all_that_it_has_acknowledged() {
    let message = |msg_type| Message { msg_type, from: 1, to: 2, term: 2, ..Message::default() };
    let snapshot = |index| {
        let conf_state = ConfState::from_voters(vec![1, 2]);
        let metadata = SnapshotMetadata { conf_state, index, term: 2 };
        let snapshot = Some(Box::new(Snapshot { data: encode(index), metadata }));
        Message { snapshot, ..message(MessageType::Snap) }
    };
    let append = |index: u64| {
        let entry = |index| Entry { term: 2, index, data: encode(1), ..Entry::default() };
        let entries = (index + 1..=index + 40).map(entry).collect();
        Message { index, log_term: 2, commit: index + 2, entries, ..message(MessageType::App) }
    };
    fail_everywhere(
        20,
        |disk, network| {
            let mut member = Member::start(disk.clone(), 2, &[])?;
            for batch in [vec![snapshot(10)], vec![snapshot(20), append(20)], vec![append(60)]] {
                batch.into_iter().try_for_each(|message| member.step(message))?;
                member.handle_ready(network)?;
            }
            assert_eq!(network.last().map(|response| response.index), Some(100));
            counter::Result::Ok(())
        },
        |disk, responses| {
            let member = Member::start(disk, 2, &[]).expect("it restarts");
            for response in responses {
                assert!(member.node.storage().last_index() >= response.index, "{response:?}");
                assert_eq!(member.node.basic_status().hard_state.term, response.term);
            }
        },
    );
}

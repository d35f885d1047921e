//! Three threads propose to one member, and the main thread applies:
//! `cargo run -p raft-node --example proposers`.

#![expect(clippy::print_stdout, reason = "an example")]

use std::thread;
use std::time::Duration;

use raft::{Config, MemoryStorage, Peer};
use raft_node::Node;

const PROPOSERS: usize = 3;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let members = [Peer { id: 1, ..Peer::default() }];
    let node = Node::start(Config::new(1), MemoryStorage::new(), &members)?;

    // Raft has no clock. After enough ticks without a leader, the member elects itself.
    let ticker = node.clone();
    thread::spawn(move || {
        loop {
            thread::sleep(Duration::from_millis(10));
            ticker.tick();
        }
    });
    for number in 1..=PROPOSERS {
        let proposer = node.clone();
        // A proposal waits until there is a leader.
        thread::spawn(move || proposer.propose(format!("from thread {number}").into()).wait());
    }

    let mut applied = 0;
    while applied < PROPOSERS {
        let ready = node.ready().wait()?;
        node.with_storage(|storage| {
            if let Some(hard_state) = ready.hard_state {
                storage.set_hard_state(hard_state);
            }
            storage.append(&ready.entries);
        });
        // A member of a larger cluster would send `ready.messages` here.
        for entry in ready.committed_entries.iter() {
            if let Some(change) = entry.decode_conf_change()? {
                node.apply_conf_change(&change)?;
            } else if !entry.data.is_empty() {
                println!("committed: {}", String::from_utf8_lossy(&entry.data));
                applied += 1;
            }
        }
        node.advance(ready);
    }
    node.stop();
    Ok(())
}

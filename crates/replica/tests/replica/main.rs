//! Tests of the replica: its checks, and members that exchange messages.

#[expect(dead_code, reason = "the tests of `datadir` use the rest")]
#[path = "../../../datadir/tests/datadir/history.rs"]
mod history;
mod identity;
mod members;
mod odd_peers;
mod scripts;
#[expect(dead_code, reason = "the tests of `datadir` use the rest")]
#[path = "../../../datadir/tests/datadir/startup.rs"]
mod startup;

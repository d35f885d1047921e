//! Tests a member whose disk stalls.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use testkit::etcd::Cluster;
use testkit::{KillOnDrop, eventually};

/// Makes each sync of a process take an hour, until the result is dropped.
fn stall_syncs(pid: u32) -> Result<KillOnDrop, String> {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-p", &pid.to_string(), "-o", "/dev/null", "-e", "trace=fdatasync"]);
    strace.arg("--inject=fdatasync:delay_enter=3600000000");
    let spawned = strace.stderr(Stdio::piped()).spawn();
    let mut strace = KillOnDrop(spawned.map_err(|error| format!("strace: {error}"))?);
    let mut line = String::new();
    BufReader::new(strace.0.stderr.take().expect("piped")).read_line(&mut line).expect("read");
    if line.contains("attached") { Ok(strace) } else { Err(line.trim_end().to_owned()) }
}

#[test]
fn a_leader_whose_disk_stalls_gives_way() {
    // Under Yama, strace may trace the programs that it starts, but not their siblings.
    let sibling = KillOnDrop(Command::new("sleep").arg("600").spawn().expect("sleep runs"));
    if let Err(why) = stall_syncs(sibling.0.id()) {
        return testkit::skip(&format!("a stalled disk, since strace cannot attach: {why}"));
    }
    let mut cluster = Cluster::start("stall", 3, &[]);
    cluster.put(0, "before");
    let leader = cluster.leader();
    let id = cluster.id(leader);
    let others: Vec<usize> = (0..3).filter(|number| *number != leader).collect();
    let stall = stall_syncs(cluster.server(leader).pid()).expect("strace attaches");
    for other in &others {
        cluster.put(*other, &format!("stalled {other}"));
    }
    eventually("another leader", || {
        let found = others.iter().map(|other| cluster.server(*other).client().status().leader);
        found.into_iter().all(|found| found != 0 && found != id).then_some(())
    });
    for other in &others {
        cluster.put(*other, &format!("led by another {other}"));
    }
    drop(stall);
    assert_eq!(cluster.agree(), 5);
    let end = cluster.take(leader).quit();
    assert!(end.log().contains("its disk has stalled"), "{}", end.log());
}

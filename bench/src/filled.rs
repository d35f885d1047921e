//! A member that is filled with many keys, for measuring its memory and its restart.

use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use harness::server::{Member, Server};
use harness::tools::Tools;
use harness::usage::anonymous_memory;

use crate::{Side, benchmark, median, read_report};

const KEY_BYTES: u64 = 32;
const VALUE_BYTES: u64 = 256;

/// Starts a member, puts this many keys, and then kills and restarts it three times. Returns its
/// anonymous memory with the keys in MB, and the median of the seconds until it was healthy.
pub(crate) fn measure(
    tools: &Tools,
    side: &Side,
    work: &Path,
    keys: u64,
) -> Result<[f64; 2], String> {
    eprintln!("bench: {keys} keys in {}", side.name);
    let member = Member::new(work.join(format!("keys-{}", side.name)));
    let mut server = Server::start(&side.binary, &member, &[])?;
    let fill = format!(
        "--conns 100 --clients 1000 put --key-size {KEY_BYTES} --val-size {VALUE_BYTES} --sequential-keys --key-space-size {keys} --total {keys}"
    );
    read_report(&benchmark(tools, &server.endpoint(), &fill)?)?;
    thread::sleep(Duration::from_secs(1));
    let megabytes = anonymous_memory(server.pid())? / 1e6;
    let mut seconds = Vec::new();
    for _ in 0..3 {
        server.kill();
        server = Server::start_within(&side.binary, &member, &[], Duration::from_secs(120))?;
        seconds.push(server.started_in.as_secs_f64());
    }
    server.kill();
    let _ = fs::remove_dir_all(&member.dir);
    Ok([megabytes, median(&mut seconds)])
}

//! A member that is filled with many keys, for measuring its memory and its restart.

use std::fs;
use std::path::Path;
use std::time::Duration;

use harness::server::{Member, Server};
use harness::tools::Tools;
use harness::usage::anonymous_memory;

use crate::{Side, benchmark, median, read_report};

const KEY_BYTES: u64 = 32;
const VALUE_BYTES: u64 = 256;

/// A running member with many keys.
pub(crate) struct Filled<'a> {
    side: &'a Side,
    member: Member,
    server: Server,
}

impl<'a> Filled<'a> {
    /// Starts a member, and puts this many keys.
    pub(crate) fn start(
        tools: &Tools,
        side: &'a Side,
        work: &Path,
        keys: u64,
    ) -> Result<Self, String> {
        eprintln!("bench: {keys} keys in {}", side.name);
        let member = Member::new(work.join(format!("keys-{}", side.name)));
        let server = Server::start(&side.binary, &member, &[])?;
        let fill = format!(
            "--conns 100 --clients 1000 put --key-size {KEY_BYTES} --val-size {VALUE_BYTES} --sequential-keys --key-space-size {keys} --total {keys}"
        );
        read_report(&benchmark(tools, &server.endpoint(), &fill)?)?;
        Ok(Self { side, member, server })
    }

    /// The server's anonymous memory.
    pub(crate) fn memory_mb(&self) -> Result<f64, String> {
        Ok(anonymous_memory(self.server.pid())? / 1e6)
    }

    /// Kills and restarts the server three times. Returns it with the median of the seconds until
    /// it was healthy.
    pub(crate) fn restart(mut self) -> Result<(Self, f64), String> {
        let mut seconds = Vec::new();
        for _ in 0..3 {
            self.server.kill();
            let limit = Duration::from_secs(120);
            self.server = Server::start_within(&self.side.binary, &self.member, &[], limit)?;
            seconds.push(self.server.started_in.as_secs_f64());
        }
        Ok((self, median(&mut seconds)))
    }

    /// Kills the server, and removes its data.
    pub(crate) fn remove(self) {
        self.server.kill();
        let _ = fs::remove_dir_all(&self.member.dir);
    }
}

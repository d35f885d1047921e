//! Runs a scenario on recorded disks.

use std::ops::Range;
use std::thread;
use std::time::Instant;

use fastrand::Rng;
use harness::server::Member;
use harness::{Cluster, process, run_parallel};

use crate::client::Client;
use crate::disk::Disk;
use crate::host::Host;
use crate::setup::Setup;
use crate::writer::Writer;
use crate::{Result, TIMEOUT};

/// The number of the member whose power is cut.
pub(crate) const MEMBER_UNDER_TEST: usize = 0;
const WRITERS: i64 = 3;

pub(crate) struct Phase {
    pub(crate) name: &'static str,
    pub(crate) time: Range<Instant>,
}

/// A scenario that has been run.
pub(crate) struct Recording {
    pub(crate) disks: Vec<Disk>,
    pub(crate) phases: Vec<Phase>,
    pub(crate) writers: Vec<Writer>,
    pub(crate) member: Member,
    pub(crate) stale_peer: Option<Member>,
}

pub(crate) struct Recorder<'a> {
    pub(crate) setup: &'a Setup<'a>,
    pub(crate) cluster: Cluster,
    pub(crate) host: Host,
    /// Where the clients connect.
    pub(crate) endpoint: String,
    /// A member that was killed before the first phase. It completes the quorum after a cut, but
    /// has none of the later writes.
    pub(crate) stale_peer: Option<Member>,
    writers: Vec<Writer>,
    phases: Vec<Phase>,
}

impl<'a> Recorder<'a> {
    pub(crate) fn new(setup: &'a Setup<'a>, rng: &mut Rng) -> Result<Self> {
        let host = setup.boot(&setup.empty_images()?)?;
        let cluster = setup.cluster(&host, Member::new(setup.data_dir()))?;
        let endpoint = cluster.endpoint(MEMBER_UNDER_TEST);
        let writers = (1..=WRITERS).map(|id| Writer::new(id, rng.fork())).collect();
        Ok(Self { setup, cluster, host, endpoint, stale_peer: None, writers, phases: Vec::new() })
    }

    pub(crate) fn finish(self) -> Result<Recording> {
        let Self { cluster, host, stale_peer, writers, phases, .. } = self;
        let member = cluster.member(MEMBER_UNDER_TEST).clone();
        drop(cluster);
        Ok(Recording { disks: host.shut_down()?, phases, writers, member, stale_peer })
    }

    pub(crate) fn phase(
        &mut self,
        name: &'static str,
        action: impl FnOnce(&mut Self) -> Result,
    ) -> Result {
        let start = Instant::now();
        action(self)?;
        self.phases.push(Phase { name, time: start..Instant::now() });
        Ok(())
    }

    /// Repeats an action until it returns true. The last two repetitions are the phase, since the
    /// event may have begun in either.
    pub(crate) fn repeat_until(
        &mut self,
        name: &'static str,
        action: impl Fn(&mut Self) -> Result<bool>,
    ) -> Result {
        let mut previous = Instant::now();
        let deadline = previous + TIMEOUT;
        while previous < deadline {
            let start = Instant::now();
            if action(self)? {
                self.phases.push(Phase { name, time: previous..Instant::now() });
                return Ok(());
            }
            previous = start;
        }
        Err(format!("no {name} within {TIMEOUT:?}").into())
    }

    pub(crate) fn start(&mut self, flags: &[&str]) -> Result {
        Ok(self.cluster.start(MEMBER_UNDER_TEST, flags)?)
    }

    /// Adds a member whose files are not on the recorded disks, and returns its number.
    pub(crate) fn add_peer(&mut self, name: &str) -> usize {
        let number = self.cluster.add(Member::named(name, self.setup.dir.join(name)));
        // A slow fsync here would hide an early acknowledgement of the member under test.
        self.cluster.nodes[number].plan.flags.push("--unsafe-no-fsync".to_owned());
        number
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Client::connect(&self.endpoint)
    }

    /// Lets the writers make this many changes each, concurrently.
    pub(crate) fn write(&mut self, count: usize, sizes: &[usize]) -> Result {
        let write = |writer: &mut Writer| {
            let client = Client::connect(&self.endpoint)?;
            (0..count).try_for_each(|_| writer.change(&client, sizes))
        };
        run_parallel(&mut self.writers, WRITERS as usize, write).into_iter().collect()
    }

    /// Writes until a call has returned.
    pub(crate) fn write_during(
        &mut self,
        call: impl FnOnce(Client) -> Result + Send,
        sizes: &[usize],
    ) -> Result {
        let client = self.client()?;
        thread::scope(|scope| {
            let caller = scope.spawn(|| call(client));
            while !caller.is_finished() {
                self.write(2, sizes)?;
            }
            caller.join().map_err(|_| "a client has panicked")?
        })
    }

    /// The highest acknowledged revision.
    pub(crate) fn revision(&self) -> i64 {
        self.writers.iter().map(Writer::revision).max().unwrap_or_default()
    }

    /// The names of the WAL's segments, from the oldest on.
    pub(crate) fn segments(&self) -> Result<Vec<String>> {
        let names = process::succeed(self.host.command("ls").arg(self.setup.wal_dir()), TIMEOUT)?;
        Ok(names.lines().filter(|name| name.ends_with(".wal")).map(str::to_owned).collect())
    }
}

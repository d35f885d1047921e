//! Runs each scenario on small volumes twice: without `--auto-free-retention`, and with it. The
//! setting must make nothing worse.

use std::fs::File;
use std::io::{Seek as _, Write as _};

use api::etcdserverpb as pb;
use testkit::etcd::{Client, Cluster};
use testkit::{Scratch, eventually, kv};

use crate::auto_free::no_space;
use crate::space::{on_small_disk, with_small_disk};

const MIB: usize = 1 << 20;
/// More than any volume has.
const ALL: usize = 1000;

#[derive(Clone, Copy)]
enum Step {
    /// The client puts this many 1 MiB values through the last member.
    Puts(usize),
    /// Another application fills up to this many MiB of the first member's volume.
    Fill(usize),
    /// It frees that space.
    Free,
}

struct Scenario<'a> {
    /// The MiB of each member's volume, of which two WAL segments take 122. A single-member cluster
    /// has less than 305, since it would otherwise stop early for other files.
    volumes: &'a [u64],
    quota_mib: usize,
    keys: usize,
    steps: &'a [Step],
}

struct Run {
    cluster: Cluster,
    client: Client,
    /// The other application's file.
    other: File,
}

impl Run {
    /// `None` if the test must be skipped.
    fn start(scenario: &Scenario<'_>, retention: &str) -> Option<Self> {
        on_small_disk(&Scratch::new("space-twins-mount"), 1)?;
        let size = scenario.volumes.len();
        let quota = format!("--quota-backend-bytes={}", scenario.quota_mib * MIB);
        let retention = format!("--auto-free-retention={retention}");
        let mut cluster = Cluster::start("space-twins", 0, &[]);
        cluster.start_together(0..size, |cluster, number| {
            let launch = cluster.launch(number, size, "new").flags(&[&quota, &retention]);
            with_small_disk(launch, &cluster.data(number), scenario.volumes[number])
                .expect("a mount")
        });
        // The volume is mounted only for the member's process.
        let pid = cluster.server(0).pid();
        let path = format!("/proc/{pid}/root{}/other", cluster.data(0).display());
        let other = File::create(path).expect("a file on the volume");
        Some(Self { client: cluster.server(size - 1).client(), cluster, other })
    }

    /// Runs the scenario for as long as `put` returns true, and returns whether it has always done
    /// so.
    fn follow(&mut self, scenario: &Scenario<'_>, put: impl Fn(&Client, &[u8]) -> bool) -> bool {
        let mut keys = (0..scenario.keys).cycle().map(|number| format!("k{number}"));
        for step in scenario.steps {
            match *step {
                Step::Puts(count) => {
                    if !keys.by_ref().take(count).all(|key| put(&self.client, key.as_bytes())) {
                        return false;
                    }
                }
                Step::Fill(mib) => {
                    let block = vec![b'o'; MIB];
                    let is_complete = (0..mib).all(|_| self.other.write_all(&block).is_ok());
                    assert_eq!(is_complete, mib < ALL, "the other program wants {mib} MiB");
                }
                Step::Free => self.free(),
            }
        }
        true
    }

    fn free(&mut self) {
        self.other.set_len(0).and_then(|()| self.other.rewind()).expect("an empty file");
    }
}

/// Whether a put is accepted, rather than rejected for lack of space. It is retried after a leader
/// change.
fn is_accepted(client: &Client, key: &[u8]) -> bool {
    eventually("an answer to a put", || match client.put(key, &vec![b'v'; MIB]) {
        Ok(_) => Some(true),
        Err(failure) => (failure == no_space()).then_some(false),
    })
}

/// Checks that both runs accept every put. Returns the one with the setting.
fn both_serve(scenario: &Scenario<'_>) -> Option<Run> {
    assert!(Run::start(scenario, "0")?.follow(scenario, is_accepted), "the twin refuses a put");
    let mut run = Run::start(scenario, "1s")?;
    assert!(run.follow(scenario, is_accepted), "a put is refused that the twin takes");
    Some(run)
}

/// Checks that the run without the setting crashes, and that the run with the setting serves reads
/// and deletions, and recovers. Returns that run.
fn only_the_baseline_dies(scenario: &Scenario<'_>) -> Option<Run> {
    let mut baseline = Run::start(scenario, "0")?;
    baseline.follow(scenario, |client, key| client.put(key, &vec![b'v'; MIB]).is_ok());
    assert!(baseline.cluster.take(0).wait().log().contains("No space left on device"));
    drop(baseline);

    let mut run = Run::start(scenario, "1s")?;
    run.follow(scenario, |client, key| {
        is_accepted(client, key);
        true
    });
    assert!(eventually("a read", || run.client.get(b"k0").ok()).is_some());
    let all = kv::delete("k", "l");
    let delete = || run.client.call::<pb::DeleteRangeResponse>("KV/DeleteRange", &all).ok();
    eventually("a deletion", delete);
    run.free();
    eventually("room", || is_accepted(&run.client, b"again"));
    Some(run)
}

#[test]
fn a_small_volume_or_quota_takes_all_that_the_baseline_takes() {
    both_serve(&Scenario { volumes: &[200], quota_mib: 2048, keys: 99, steps: &[Step::Puts(45)] });
    both_serve(&Scenario { volumes: &[200], quota_mib: 64, keys: 2, steps: &[Step::Puts(44)] });
}

#[test]
fn one_disk_without_any_space_stops_no_write() {
    let steps = &[Step::Puts(2), Step::Fill(ALL), Step::Puts(20)];
    let scenario = Scenario { volumes: &[150, 200, 400], quota_mib: 2048, keys: 99, steps };
    let Some(mut run) = both_serve(&scenario) else { return };
    run.cluster.server_mut(0).wait_for_text("other files");
}

#[test]
fn a_disk_that_is_filled_and_freed_repeatedly_accepts_the_same_writes_as_an_empty_one() {
    let steps = [Step::Fill(60), Step::Puts(4), Step::Free, Step::Puts(4)].repeat(3);
    both_serve(&Scenario { volumes: &[240], quota_mib: 2048, keys: 99, steps: &steps });
}

#[test]
fn a_member_outlives_a_process_that_repeatedly_fills_the_disk_and_names_it() {
    let mut steps = [Step::Puts(2), Step::Fill(ALL), Step::Puts(2), Step::Free].repeat(3);
    steps.extend([Step::Fill(ALL), Step::Puts(20)]);
    let scenario = Scenario { volumes: &[240], quota_mib: 2048, keys: 99, steps: &steps };
    let Some(mut run) = only_the_baseline_dies(&scenario) else { return };
    run.cluster.server_mut(0).wait_for_text("other files");
}

#[test]
fn volumes_that_fill_up_together_keep_their_quorum() {
    let steps = &[Step::Puts(90)];
    only_the_baseline_dies(&Scenario {
        volumes: &[150, 160, 160],
        quota_mib: 2048,
        keys: 99,
        steps,
    });
}

//! The scenarios: which faults hit which members, and when they end.

use std::time::Duration;

use harness::Wait;
use harness::injection::Injection;
use harness::network::Link;
use tokio::time::sleep;

use super::access::Security;
use super::cluster::FaultyCluster;
use super::disk::SmallDisk;
use super::handicaps::Handicap;
use super::healing::Loss;
use super::holders::TTL;
use super::lease_scenarios::MANY_OPERATIONS;
use super::scenario::{REVISIONS_TO_SNAPSHOT, Scenario};

/// How long a fault lasts if nothing else ends it. This is longer than an election takes.
pub(super) const FAULT_DURATION: Duration = Duration::from_millis(2500);
/// The number of faults in a storm.
const STORM_FAULTS: u64 = 16;
/// How long each fsync of a stalled disk takes.
const STALL: Duration = Duration::from_secs(8);
/// The size of values if a disk is to be filled, in bytes.
const LARGE_PADDING: usize = 8 << 10;
/// The flag with which no follower needs a snapshot.
const LONG_LOG: &str = "--snapshot-catchup-entries=1000000";
/// How long a line may take to appear in a log.
const LOG_WAIT: Wait = Wait::new(Duration::from_secs(40));

/// A kind of scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Kind {
    pub(super) name: &'static str,
    /// The number of members.
    pub(super) members: usize,
    /// Whether the scenario makes disks fail.
    pub(super) needs_disk: bool,
    /// The number of additional bytes in each value.
    pub(super) padding: usize,
    /// How members and clients connect.
    pub(super) security: Security,
    fault_kind: Fault,
}

impl Kind {
    /// Whether the scenario sends more work than the members can do in time.
    pub(super) fn overloads(self) -> bool {
        self.fault_kind == Fault::LongApply
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill(Role),
    KillAll,
    Pause(Role),
    Isolate(Role),
    /// The leader and a follower are cut off from each other, but a third member reaches both.
    Bridge,
    /// Nothing that the member sends arrives.
    Mute(Role),
    /// Nothing arrives at the member.
    Deaf(Role),
    Halves,
    Slow,
    Lossy,
    /// The leader's disk is full, and then a follower's.
    Full,
    FailedSync(Role),
    /// The leader's disk stalls, and goes on doing so for this long under the next leader.
    StalledSync(Duration),
    /// A transaction takes longer to apply than a lease lives.
    LongApply,
    /// This many followers need a snapshot.
    Behind(usize),
    /// A follower falls behind, and users lose their access meanwhile, if there are any.
    Handicapped(Handicap),
    /// No leader stays for as long as a lease lives. Each is killed, or else hands over.
    ChangingLeaders {
        is_killed: bool,
    },
    /// The database reaches its quota.
    Quota,
    /// Random faults follow each other and overlap.
    Storm,
    /// The leader loses data and heals, and then a follower.
    Heal(Loss, Loss),
    /// The first member loses data and heals, twice. The others are etcd's.
    HealAmongEtcd,
    /// Each member leads and is killed. All but the first are etcd's.
    KillAmongEtcd,
    /// The first member leads, is cut off, and seems dead to the others. It is etcd's if this is
    /// set.
    Refuse {
        is_etcd: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

/// A step of a storm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StormStep {
    Kill,
    Start,
    Pause,
    Resume,
    Mute,
    Deafen,
    Disturb,
    Reset,
    Heal,
    Calm,
}

const STORM_STEPS: [StormStep; 10] = [
    StormStep::Kill,
    StormStep::Start,
    StormStep::Pause,
    StormStep::Resume,
    StormStep::Mute,
    StormStep::Deafen,
    StormStep::Disturb,
    StormStep::Reset,
    StormStep::Heal,
    StormStep::Calm,
];

const fn kind(name: &'static str, fault_kind: Fault) -> Kind {
    Kind { name, members: 3, needs_disk: false, padding: 0, security: Security::Plain, fault_kind }
}

const fn tls(kind: Kind) -> Kind {
    Kind { security: Security::Tls, ..kind }
}

const fn users(kind: Kind) -> Kind {
    Kind { security: Security::Users, ..kind }
}

const fn disk(name: &'static str, fault_kind: Fault) -> Kind {
    Kind { needs_disk: true, ..kind(name, fault_kind) }
}

/// All kinds. The longest are first, so that none runs alone at the end.
pub(super) const KINDS: &[Kind] = &[
    Kind { members: 5, ..kind("two-snapshots", Fault::Behind(2)) },
    Kind { members: 5, ..kind("halves", Fault::Halves) },
    Kind { padding: LARGE_PADDING, ..disk("disk-full", Fault::Full) },
    users(kind("revoke-lagging", Fault::Handicapped(Handicap::Lagging))),
    users(disk("revoke-stalled", Fault::Handicapped(Handicap::Stalled))),
    users(kind("revoke-cut-off", Fault::Handicapped(Handicap::CutOff))),
    users(kind("revoke-deaf", Fault::Handicapped(Handicap::Deaf))),
    users(kind("revoke-paused", Fault::Handicapped(Handicap::Paused))),
    kind("lag-follower", Fault::Handicapped(Handicap::Lagging)),
    kind("move-leaders", Fault::ChangingLeaders { is_killed: false }),
    kind("kill-leaders", Fault::ChangingLeaders { is_killed: true }),
    Kind { padding: LARGE_PADDING, ..kind("quota", Fault::Quota) },
    users(kind("storm", Fault::Storm)),
    tls(kind("kill-among-etcd", Fault::KillAmongEtcd)),
    kind("refuse-etcd-leader", Fault::Refuse { is_etcd: true }),
    kind("refuse-leader", Fault::Refuse { is_etcd: false }),
    kind("long-apply", Fault::LongApply),
    disk("sync-stalls-past-ttl", Fault::StalledSync(TTL.saturating_mul(3))),
    disk("sync-stalls-leader", Fault::StalledSync(FAULT_DURATION)),
    disk("sync-fails-leader", Fault::FailedSync(Role::Leader)),
    disk("sync-fails-follower", Fault::FailedSync(Role::Follower)),
    users(kind("heal-among-etcd", Fault::HealAmongEtcd)),
    kind("heal-page", Fault::Heal(Loss::PageOfRead, Loss::PageOfWatch)),
    users(kind("heal-disk", Fault::Heal(Loss::Disk, Loss::Disk))),
    users(kind("snapshot", Fault::Behind(1))),
    users(kind("kill-leader", Fault::Kill(Role::Leader))),
    tls(kind("kill-follower", Fault::Kill(Role::Follower))),
    users(kind("kill-all", Fault::KillAll)),
    tls(kind("pause-leader", Fault::Pause(Role::Leader))),
    kind("pause-follower", Fault::Pause(Role::Follower)),
    users(kind("isolate-leader", Fault::Isolate(Role::Leader))),
    kind("isolate-follower", Fault::Isolate(Role::Follower)),
    kind("bridge", Fault::Bridge),
    kind("mute-leader", Fault::Mute(Role::Leader)),
    tls(kind("mute-follower", Fault::Mute(Role::Follower))),
    users(kind("deaf-leader", Fault::Deaf(Role::Leader))),
    kind("deaf-follower", Fault::Deaf(Role::Follower)),
    kind("slow-links", Fault::Slow),
    tls(kind("lossy-links", Fault::Lossy)),
];

impl Kind {
    /// Whether some members run etcd's own binary.
    pub(super) fn needs_etcd(&self) -> bool {
        matches!(
            self.fault_kind,
            Fault::HealAmongEtcd | Fault::KillAmongEtcd | Fault::Refuse { is_etcd: true }
        )
    }

    /// Whether followers must fall behind the leader's log, which takes too long with the default
    /// flags.
    pub(super) fn needs_short_log(&self) -> bool {
        matches!(self.fault_kind, Fault::Behind(_) | Fault::Handicapped(Handicap::CutOff))
    }

    /// Whether each member can remove the keys of its failed calls for locks. It must not stop, nor
    /// skip their writes by a snapshot.
    pub(super) fn has_cleanup(&self) -> bool {
        match self.fault_kind {
            Fault::Handicapped(handicap) => handicap != Handicap::CutOff,
            Fault::ChangingLeaders { is_killed } => !is_killed,
            _ => false,
        }
    }

    /// Whether the members reach each other all the time, so that no lease may end whose client
    /// keeps renewing it.
    pub(super) fn is_steady(&self) -> bool {
        matches!(self.fault_kind, Fault::StalledSync(_) | Fault::LongApply)
    }

    /// Whether the members talk through proxies. Healing and members of etcd open many connections,
    /// each of which costs a proxy much time.
    pub(super) fn has_proxies(&self) -> bool {
        !matches!(self.fault_kind, Fault::Heal(..) | Fault::HealAmongEtcd | Fault::KillAmongEtcd)
    }

    /// Chooses the binaries and the flags of the members before they start.
    pub(super) fn prepare(&self, cluster: &mut FaultyCluster) -> Result<(), String> {
        let etcd = || harness::tools::folders().map(|tools| tools.bin("etcd"));
        for member in cluster.members() {
            match self.fault_kind {
                Fault::HealAmongEtcd | Fault::KillAmongEtcd if member > 0 => {
                    cluster.wrap(member, etcd()?)
                }
                Fault::Refuse { is_etcd: true } if member == 0 => cluster.wrap(member, etcd()?),
                Fault::LongApply => cluster.add_flag(member, MANY_OPERATIONS),
                Fault::HealAmongEtcd | Fault::Heal(..) => cluster.add_flag(member, "--self-heal"),
                _ if self.has_cleanup() => cluster.add_flag(member, LONG_LOG),
                _ => {}
            }
        }
        Ok(())
    }

    /// Injects the faults of this kind, and ends them.
    pub(super) async fn inject_faults(&self, scenario: &mut Scenario) -> Result<(), String> {
        match self.fault_kind {
            Fault::Kill(role) => scenario.kill(role).await,
            Fault::KillAll => scenario.kill_all().await,
            Fault::Pause(role) => scenario.pause(role).await,
            Fault::Isolate(role) => scenario.isolate(role).await,
            Fault::Bridge => scenario.bridge().await,
            Fault::Mute(role) => scenario.partition_one_way(role, true).await,
            Fault::Deaf(role) => scenario.partition_one_way(role, false).await,
            Fault::Halves => scenario.split_minority().await,
            Fault::Slow => scenario.slow_links().await,
            Fault::Lossy => scenario.lossy_links().await,
            Fault::Full => scenario.fill_disks().await,
            Fault::FailedSync(role) => scenario.failed_sync(role).await,
            Fault::StalledSync(time) => scenario.stalled_sync(time).await,
            Fault::LongApply => scenario.long_apply().await,
            Fault::KillAmongEtcd => scenario.kill_each_leader().await,
            Fault::Refuse { .. } => scenario.refuse_leader(0).await,
            Fault::Behind(count) => scenario.force_snapshots(count).await,
            Fault::Handicapped(handicap) => scenario.handicap_follower(handicap).await,
            Fault::ChangingLeaders { is_killed } => scenario.change_leaders(is_killed).await,
            Fault::Quota => scenario.reach_quota().await,
            Fault::Storm => scenario.storm().await,
            Fault::Heal(of_leader, of_follower) => {
                scenario.lose_data(scenario.find(Role::Leader).await?, of_leader, true).await?;
                scenario.lose_data(scenario.find(Role::Follower).await?, of_follower, true).await
            }
            Fault::HealAmongEtcd => {
                scenario.lose_data(0, Loss::PageOfRead, false).await?;
                scenario.lose_data(0, Loss::Disk, false).await
            }
        }
    }
}

impl Scenario {
    async fn find(&self, role: Role) -> Result<usize, String> {
        let (leader, follower) = self.leader_and_follower().await?;
        Ok(if role == Role::Leader { leader } else { follower })
    }

    async fn kill(&mut self, role: Role) -> Result<(), String> {
        for _ in 0..2 {
            let member = self.find(role).await?;
            let others = self.cluster.others(&[member]);
            self.log_step(&format!("m{member} is killed"));
            self.cluster.kill(member);
            self.wait_serving(&others).await?;
            self.log_step(&format!("m{member} starts"));
            self.restart(member).await?;
        }
        Ok(())
    }

    /// Starts a member that is down, and waits until it serves.
    pub(super) async fn restart(&mut self, member: usize) -> Result<(), String> {
        self.cluster.start(member).await?;
        self.wait_serving(&[member]).await
    }

    /// Partitions two groups of members from each other.
    pub(super) fn partition(&self, some: &[usize], others: &[usize]) -> Result<(), String> {
        self.network()?.cut(some, others);
        self.network()?.cut(others, some);
        Ok(())
    }

    async fn kill_all(&mut self) -> Result<(), String> {
        for _ in 0..3 {
            self.log_step("all are killed");
            for member in self.cluster.members() {
                self.cluster.kill(member);
            }
            self.cluster.start_all().await?;
            self.wait_serving(&self.cluster.members()).await?;
        }
        Ok(())
    }

    async fn pause(&mut self, role: Role) -> Result<(), String> {
        for _ in 0..2 {
            let member = self.find(role).await?;
            let others = self.cluster.others(&[member]);
            self.log_step(&format!("m{member} is paused"));
            self.cluster.pause(member);
            self.wait_serving(&others).await?;
            sleep(FAULT_DURATION).await;
            self.log_step(&format!("m{member} goes on"));
            self.cluster.resume(member);
            self.wait_serving(&[member]).await?;
        }
        Ok(())
    }

    /// Isolates a member twice. The first time the data that was held back arrives late, the second
    /// time never.
    async fn isolate(&mut self, role: Role) -> Result<(), String> {
        for is_reset in [false, true] {
            let member = self.find(role).await?;
            let others = self.cluster.others(&[member]);
            self.log_step(&format!("m{member} is alone"));
            self.partition(&[member], &others)?;
            self.wait_serving(&others).await?;
            sleep(FAULT_DURATION).await;
            self.wait_serving(&others).await?;
            self.heal(is_reset)?;
            self.wait_serving(&[member]).await?;
        }
        Ok(())
    }

    pub(super) fn heal(&self, is_reset: bool) -> Result<(), String> {
        self.log_step("the network heals");
        if is_reset {
            self.network()?.reset();
        }
        self.network()?.heal();
        Ok(())
    }

    async fn bridge(&mut self) -> Result<(), String> {
        for is_reset in [false, true] {
            let (leader, follower) = self.leader_and_follower().await?;
            self.log_step(&format!("m{leader} leads, and does not hear m{follower}"));
            self.partition(&[leader], &[follower])?;
            let third = self.cluster.others(&[leader, follower]);
            sleep(FAULT_DURATION).await;
            self.wait_serving(&third).await?;
            self.heal(is_reset)?;
            self.wait_serving(&[leader, follower]).await?;
        }
        Ok(())
    }

    async fn partition_one_way(&mut self, role: Role, is_mute: bool) -> Result<(), String> {
        for is_reset in [false, true] {
            let member = self.find(role).await?;
            let others = self.cluster.others(&[member]);
            self.log_step(&format!("m{member} is {}", if is_mute { "mute" } else { "deaf" }));
            if is_mute {
                self.network()?.cut(&[member], &others);
            } else {
                self.network()?.cut(&others, &[member]);
            }
            sleep(FAULT_DURATION).await;
            self.wait_serving(&others).await?;
            self.heal(is_reset)?;
            self.wait_serving(&[member]).await?;
        }
        Ok(())
    }

    /// Separates two members, one of them the leader, from the other three.
    async fn split_minority(&mut self) -> Result<(), String> {
        let (leader, follower) = self.leader_and_follower().await?;
        let small = [leader, follower];
        let large = self.cluster.others(&small);
        self.log_step(&format!("{small:?} and {large:?} are apart"));
        self.partition(&small, &large)?;
        self.wait_serving(&large).await?;
        sleep(FAULT_DURATION).await;
        self.heal(false)?;
        self.wait_serving(&small).await
    }

    async fn slow_links(&mut self) -> Result<(), String> {
        let members = self.cluster.members();
        let link = Link { delay_ms: (25, 125), ..Link::default() };
        self.network()?.set(&members, &members, link);
        self.wait_serving(&members).await?;
        let (leader, _) = self.leader_and_follower().await?;
        // This is so slow that the leader's own messages can't keep up with the load.
        let link = Link { bytes_per_10_ms: 256, ..Link::default() };
        self.network()?.set(&[leader], &members, link);
        sleep(FAULT_DURATION).await;
        self.heal(false)?;
        self.wait_serving(&members).await
    }

    async fn lossy_links(&mut self) -> Result<(), String> {
        let members = self.cluster.members();
        for (lost, reset) in [(30, 0), (5, 10)] {
            let link = Link { lost, reset, delay_ms: (0, 20), ..Link::default() };
            self.network()?.set(&members, &members, link);
            sleep(2 * FAULT_DURATION).await;
            self.heal(false)?;
            self.wait_serving(&members).await?;
        }
        Ok(())
    }

    /// Waits until a member's process has exited by itself, checks that its log names the reason,
    /// and that the others serve.
    async fn expect_exit(&mut self, member: usize, expected_log: &str) -> Result<(), String> {
        let code = self.cluster.wait_exit(member).await?;
        if code == 0 {
            return Err(format!("m{member} ended as if all were well"));
        }
        let log = self.cluster.log(member);
        if !log.to_lowercase().contains(expected_log) {
            let tail = harness::process::last_lines(&log, 3);
            return Err(format!("m{member} does not tell of {expected_log:?}: {tail}"));
        }
        self.wait_serving(&self.cluster.others(&[member])).await
    }

    async fn failed_sync(&mut self, role: Role) -> Result<(), String> {
        let member = self.find(role).await?;
        self.log_step(&format!("m{member} cannot sync"));
        self.fail_calls(member, "fsync,fdatasync", "EIO", "input/output error").await
    }

    /// Makes system calls of a member fail. Then the member must exit, log the reason, and recover.
    async fn fail_calls(
        &mut self,
        member: usize,
        calls: &str,
        error: &str,
        expected_log: &str,
    ) -> Result<(), String> {
        let pid = self.cluster.pid(member).ok_or("it is down")?;
        let injection = Injection::start(pid, calls, &format!("error={error}"))?;
        self.expect_exit(member, expected_log).await?;
        drop(injection);
        self.restart(member).await
    }

    /// Delays each fsync of a member, until the result is dropped.
    pub(super) fn delay_syncs(&self, member: usize, delay: Duration) -> Result<Injection, String> {
        let pid = self.cluster.pid(member).ok_or("it is down")?;
        Injection::start(pid, "fsync,fdatasync", &format!("delay_enter={}", delay.as_micros()))
    }

    /// Stalls the leader's disk. Another member must become the leader, and clients of the others
    /// must not be disturbed.
    async fn stalled_sync(&mut self, time: Duration) -> Result<(), String> {
        let leader = self.leader().await?;
        let others = self.cluster.others(&[leader]);
        self.log_step(&format!("m{leader} waits for each sync"));
        let injection = self.delay_syncs(leader, STALL)?;
        self.wait_serving(&others).await?;
        let next = self.cluster.leader(&others).await?;
        self.log_step(&format!("m{next} leads"));
        sleep(time).await;
        self.wait_serving(&others).await?;
        self.log_step("syncs work again");
        drop(injection);
        self.wait_serving(&[leader]).await
    }

    async fn fill_disks(&mut self) -> Result<(), String> {
        let leader = self.leader().await?;
        self.inject_enospc(leader).await?;
        // The follower gets its own small file system, which really becomes full.
        let member = self.find(Role::Follower).await?;
        self.cluster.kill(member);
        let disk = SmallDisk::take(self.cluster.dir(member), self.cluster.binary())?;
        let Some(disk) = disk else {
            self.log_step("no small file system can be mounted here: ENOSPC is injected instead");
            self.cluster.start(member).await?;
            return self.inject_enospc(member).await;
        };
        self.cluster.wrap(member, disk.wrapper.clone());
        self.restart(member).await?;
        self.log_step(&format!("the disk of m{member} is full"));
        disk.fill()?;
        self.expect_exit(member, "no space left on device").await?;
        disk.free()?;
        self.restart(member).await?;
        self.disk = Some(disk);
        Ok(())
    }

    /// Makes a member's writes to its files fail for lack of space. Then the member must exit and
    /// recover.
    async fn inject_enospc(&mut self, member: usize) -> Result<(), String> {
        self.log_step(&format!("m{member} finds no room"));
        self.fail_calls(member, "pwrite64,pwritev", "ENOSPC", "no space left on device").await
    }

    async fn force_snapshots(&mut self, count: usize) -> Result<(), String> {
        let leader = self.leader().await?;
        let lagging: Vec<usize> = self.cluster.others(&[leader]).into_iter().take(count).collect();
        let others = self.cluster.others(&lagging);
        let snapshots_applied = |scenario: &Self, member: usize| {
            scenario.cluster.log(member).matches("applied snapshot").count()
        };
        // The followers are cut off once while they run, with watchers, and once while they are
        // stopped.
        for is_down in [false, true] {
            let before: Vec<usize> =
                lagging.iter().map(|member| snapshots_applied(self, *member)).collect();
            self.partition(&others, &lagging)?;
            if is_down {
                lagging.iter().for_each(|member| self.cluster.kill(*member));
            }
            self.log_step(&format!("{lagging:?} are cut off, down: {is_down}"));
            self.wait_for_revisions(REVISIONS_TO_SNAPSHOT).await?;
            self.heal(true)?;
            if is_down {
                for member in &lagging {
                    self.cluster.spawn(*member).await?;
                }
                for member in &lagging {
                    self.cluster.wait_healthy(*member).await?;
                }
            }
            self.wait_serving(&lagging).await?;
            for (member, before) in lagging.iter().zip(before) {
                let what = format!("a snapshot in the log of m{member}");
                LOG_WAIT
                    .until_async(&what, async || snapshots_applied(self, *member) > before)
                    .await?;
            }
        }
        Ok(())
    }

    /// Injects random faults. Meanwhile all responses must be right. Afterwards everything is
    /// undone, and all members must serve.
    async fn storm(&mut self) -> Result<(), String> {
        let members = self.cluster.members();
        let mut rng = self.rng.fork();
        for _ in 0..STORM_FAULTS {
            let member = *rng.pick(&members);
            let others = self.cluster.others(&[member]);
            let step = *rng.pick(&STORM_STEPS);
            self.log_step(&format!("{step:?} m{member}"));
            match step {
                StormStep::Kill => self.cluster.kill(member),
                StormStep::Start if self.cluster.pid(member).is_none() => {
                    self.cluster.spawn(member).await?;
                }
                StormStep::Start | StormStep::Resume => self.cluster.resume(member),
                StormStep::Pause => self.cluster.pause(member),
                StormStep::Mute => self.network()?.cut(&[member], &others),
                StormStep::Deafen => self.network()?.cut(&others, &[member]),
                StormStep::Disturb => {
                    let lost = rng.below(50);
                    let reset = rng.below(20);
                    let link = Link { lost, reset, delay_ms: (0, 50), ..Link::default() };
                    self.network()?.set(&members, &[member], link);
                }
                StormStep::Reset => self.network()?.reset(),
                StormStep::Heal => self.heal(rng.below(2) == 0)?,
                StormStep::Calm => self.clear_faults().await?,
            }
            sleep(Duration::from_millis(rng.between(100, 1500))).await;
        }
        self.clear_faults().await?;
        self.wait_serving(&members).await
    }

    /// Ends all faults of a storm, and starts the members that are down.
    async fn clear_faults(&mut self) -> Result<(), String> {
        self.heal(false)?;
        for member in self.cluster.members() {
            match self.cluster.pid(member) {
                None => self.cluster.spawn(member).await?,
                Some(_) => self.cluster.resume(member),
            }
        }
        Ok(())
    }
}

//! The scenarios: which faults strike which members, and when they end.

use std::time::Duration;

use harness::Wait;
use harness::injection::Injection;
use harness::network::Link;
use tokio::time::sleep;

use super::access::Manner;
use super::cluster::FaultyCluster;
use super::disk::SmallDisk;
use super::healing::Loss;
use super::holders::TTL;
use super::lease_stories::MANY_OPERATIONS;
use super::story::{FAR, Story};

/// How long a fault lasts if nothing else ends it. This is longer than an election takes.
const WHILE: Duration = Duration::from_millis(2500);
/// The number of faults in a storm.
const STRIKES_COUNT: u64 = 16;
/// How long each fsync of a stalled disk takes, in microseconds.
const STALL_US: u64 = 8_000_000;
/// The size of values if a disk is to be filled, in bytes.
const HEAVY: usize = 8 << 10;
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
    pub(super) manner: Manner,
    plot: Plot,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plot {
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
enum Strike {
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

const STRIKES: [Strike; 10] = [
    Strike::Kill,
    Strike::Start,
    Strike::Pause,
    Strike::Resume,
    Strike::Mute,
    Strike::Deafen,
    Strike::Disturb,
    Strike::Reset,
    Strike::Heal,
    Strike::Calm,
];

const fn kind(name: &'static str, plot: Plot) -> Kind {
    Kind { name, members: 3, needs_disk: false, padding: 0, manner: Manner::Plain, plot }
}

const fn tls(kind: Kind) -> Kind {
    Kind { manner: Manner::Tls, ..kind }
}

const fn users(kind: Kind) -> Kind {
    Kind { manner: Manner::Users, ..kind }
}

const fn disk(name: &'static str, plot: Plot) -> Kind {
    Kind { needs_disk: true, ..kind(name, plot) }
}

/// All kinds. The longest are first, so that none runs alone at the end.
pub(super) const KINDS: &[Kind] = &[
    Kind { members: 5, ..kind("two-snapshots", Plot::Behind(2)) },
    Kind { members: 5, ..kind("halves", Plot::Halves) },
    Kind { padding: HEAVY, ..disk("disk-full", Plot::Full) },
    users(kind("storm", Plot::Storm)),
    tls(kind("kill-among-etcd", Plot::KillAmongEtcd)),
    kind("refuse-etcd-leader", Plot::Refuse { is_etcd: true }),
    kind("refuse-leader", Plot::Refuse { is_etcd: false }),
    kind("long-apply", Plot::LongApply),
    disk("sync-stalls-past-ttl", Plot::StalledSync(TTL.saturating_mul(3))),
    disk("sync-stalls-leader", Plot::StalledSync(WHILE)),
    disk("sync-fails-leader", Plot::FailedSync(Role::Leader)),
    disk("sync-fails-follower", Plot::FailedSync(Role::Follower)),
    users(kind("heal-among-etcd", Plot::HealAmongEtcd)),
    kind("heal-page", Plot::Heal(Loss::PageOfRead, Loss::PageOfWatch)),
    users(kind("heal-disk", Plot::Heal(Loss::Disk, Loss::Disk))),
    users(kind("snapshot", Plot::Behind(1))),
    users(kind("kill-leader", Plot::Kill(Role::Leader))),
    tls(kind("kill-follower", Plot::Kill(Role::Follower))),
    users(kind("kill-all", Plot::KillAll)),
    tls(kind("pause-leader", Plot::Pause(Role::Leader))),
    kind("pause-follower", Plot::Pause(Role::Follower)),
    users(kind("isolate-leader", Plot::Isolate(Role::Leader))),
    kind("isolate-follower", Plot::Isolate(Role::Follower)),
    kind("bridge", Plot::Bridge),
    kind("mute-leader", Plot::Mute(Role::Leader)),
    tls(kind("mute-follower", Plot::Mute(Role::Follower))),
    users(kind("deaf-leader", Plot::Deaf(Role::Leader))),
    kind("deaf-follower", Plot::Deaf(Role::Follower)),
    kind("slow-links", Plot::Slow),
    tls(kind("lossy-links", Plot::Lossy)),
];

impl Kind {
    /// Whether some members run etcd's own binary.
    pub(super) fn needs_etcd(&self) -> bool {
        matches!(
            self.plot,
            Plot::HealAmongEtcd | Plot::KillAmongEtcd | Plot::Refuse { is_etcd: true }
        )
    }

    /// Whether followers must fall behind the leader's log, which takes too long with the default
    /// flags.
    pub(super) fn needs_short_log(&self) -> bool {
        matches!(self.plot, Plot::Behind(_))
    }

    /// Whether the members reach each other all the time, so that no lease may end whose client
    /// keeps renewing it.
    pub(super) fn is_steady(&self) -> bool {
        matches!(self.plot, Plot::StalledSync(_) | Plot::LongApply)
    }

    /// Whether the members talk through proxies. Healing and members of etcd open many connections,
    /// each of which costs a proxy much time.
    pub(super) fn has_proxies(&self) -> bool {
        !matches!(self.plot, Plot::Heal(..) | Plot::HealAmongEtcd | Plot::KillAmongEtcd)
    }

    /// Chooses the programs and the flags of the members before they start.
    pub(super) fn prepare(&self, cluster: &mut FaultyCluster) -> Result<(), String> {
        let etcd = || harness::tools::folders().map(|tools| tools.bin("etcd"));
        for member in cluster.members() {
            match self.plot {
                Plot::HealAmongEtcd | Plot::KillAmongEtcd if member > 0 => {
                    cluster.wrap(member, etcd()?)
                }
                Plot::Refuse { is_etcd: true } if member == 0 => cluster.wrap(member, etcd()?),
                Plot::LongApply => cluster.add_flag(member, MANY_OPERATIONS),
                Plot::HealAmongEtcd | Plot::Heal(..) => cluster.add_flag(member, "--self-heal"),
                _ => {}
            }
        }
        Ok(())
    }

    /// Injects the faults of this kind, and ends them.
    pub(super) async fn tell(&self, story: &mut Story) -> Result<(), String> {
        match self.plot {
            Plot::Kill(role) => story.kill(role).await,
            Plot::KillAll => story.kill_all().await,
            Plot::Pause(role) => story.pause(role).await,
            Plot::Isolate(role) => story.isolate(role).await,
            Plot::Bridge => story.bridge().await,
            Plot::Mute(role) => story.one_way(role, true).await,
            Plot::Deaf(role) => story.one_way(role, false).await,
            Plot::Halves => story.halves().await,
            Plot::Slow => story.slow().await,
            Plot::Lossy => story.lossy().await,
            Plot::Full => story.full().await,
            Plot::FailedSync(role) => story.failed_sync(role).await,
            Plot::StalledSync(time) => story.stalled_sync(time).await,
            Plot::LongApply => story.long_apply().await,
            Plot::KillAmongEtcd => story.kill_each_leader().await,
            Plot::Refuse { .. } => story.refuse_leader(0).await,
            Plot::Behind(count) => story.behind(count).await,
            Plot::Storm => story.storm().await,
            Plot::Heal(of_leader, of_follower) => {
                story.lose(story.find(Role::Leader).await?, of_leader, true).await?;
                story.lose(story.find(Role::Follower).await?, of_follower, true).await
            }
            Plot::HealAmongEtcd => {
                story.lose(0, Loss::PageOfRead, false).await?;
                story.lose(0, Loss::Disk, false).await
            }
        }
    }
}

impl Story {
    async fn find(&self, role: Role) -> Result<usize, String> {
        let leader = self.leader().await?;
        Ok(match role {
            Role::Leader => leader,
            Role::Follower => self.cluster.others(&[leader])[0],
        })
    }

    async fn kill(&mut self, role: Role) -> Result<(), String> {
        for _ in 0..2 {
            let member = self.find(role).await?;
            let others = self.cluster.others(&[member]);
            self.say(&format!("m{member} is killed"));
            self.cluster.kill(member);
            self.serve(&others).await?;
            self.say(&format!("m{member} starts"));
            self.start_again(member).await?;
        }
        Ok(())
    }

    /// Starts a member that is down, and waits until it serves.
    async fn start_again(&mut self, member: usize) -> Result<(), String> {
        self.cluster.start(member).await?;
        self.serve(&[member]).await
    }

    /// Partitions two groups of members from each other.
    fn separate(&self, some: &[usize], others: &[usize]) -> Result<(), String> {
        self.network()?.cut(some, others);
        self.network()?.cut(others, some);
        Ok(())
    }

    async fn kill_all(&mut self) -> Result<(), String> {
        for _ in 0..3 {
            self.say("all are killed");
            for member in self.cluster.members() {
                self.cluster.kill(member);
            }
            self.cluster.start_all().await?;
            self.serve(&self.cluster.members()).await?;
        }
        Ok(())
    }

    async fn pause(&mut self, role: Role) -> Result<(), String> {
        for _ in 0..2 {
            let member = self.find(role).await?;
            let others = self.cluster.others(&[member]);
            self.say(&format!("m{member} is paused"));
            self.cluster.pause(member);
            self.serve(&others).await?;
            sleep(WHILE).await;
            self.say(&format!("m{member} goes on"));
            self.cluster.resume(member);
            self.serve(&[member]).await?;
        }
        Ok(())
    }

    /// Isolates a member twice. The first time the data that was held back arrives late, the second
    /// time never.
    async fn isolate(&mut self, role: Role) -> Result<(), String> {
        for is_reset in [false, true] {
            let member = self.find(role).await?;
            let others = self.cluster.others(&[member]);
            self.say(&format!("m{member} is alone"));
            self.separate(&[member], &others)?;
            self.serve(&others).await?;
            sleep(WHILE).await;
            self.serve(&others).await?;
            self.heal(is_reset)?;
            self.serve(&[member]).await?;
        }
        Ok(())
    }

    fn heal(&self, is_reset: bool) -> Result<(), String> {
        self.say("the network heals");
        if is_reset {
            self.network()?.reset();
        }
        self.network()?.heal();
        Ok(())
    }

    async fn bridge(&mut self) -> Result<(), String> {
        for is_reset in [false, true] {
            let (leader, follower) = self.two().await?;
            self.say(&format!("m{leader} leads, and does not hear m{follower}"));
            self.separate(&[leader], &[follower])?;
            let third = self.cluster.others(&[leader, follower]);
            sleep(WHILE).await;
            self.serve(&third).await?;
            self.heal(is_reset)?;
            self.serve(&[leader, follower]).await?;
        }
        Ok(())
    }

    async fn one_way(&mut self, role: Role, is_mute: bool) -> Result<(), String> {
        for is_reset in [false, true] {
            let member = self.find(role).await?;
            let others = self.cluster.others(&[member]);
            self.say(&format!("m{member} is {}", if is_mute { "mute" } else { "deaf" }));
            if is_mute {
                self.network()?.cut(&[member], &others);
            } else {
                self.network()?.cut(&others, &[member]);
            }
            sleep(WHILE).await;
            self.serve(&others).await?;
            self.heal(is_reset)?;
            self.serve(&[member]).await?;
        }
        Ok(())
    }

    /// Separates two members, one of them the leader, from the other three.
    async fn halves(&mut self) -> Result<(), String> {
        let (leader, follower) = self.two().await?;
        let small = [leader, follower];
        let large = self.cluster.others(&small);
        self.say(&format!("{small:?} and {large:?} are apart"));
        self.separate(&small, &large)?;
        self.serve(&large).await?;
        sleep(WHILE).await;
        self.heal(false)?;
        self.serve(&small).await
    }

    async fn slow(&mut self) -> Result<(), String> {
        let members = self.cluster.members();
        let link = Link { delay_ms: (25, 125), ..Link::default() };
        self.network()?.set(&members, &members, link);
        self.serve(&members).await?;
        let (leader, _) = self.two().await?;
        // This is so slow that the leader's own messages can't keep up with the load.
        let link = Link { bytes_per_10_ms: 256, ..Link::default() };
        self.network()?.set(&[leader], &members, link);
        sleep(WHILE).await;
        self.heal(false)?;
        self.serve(&members).await
    }

    async fn lossy(&mut self) -> Result<(), String> {
        let members = self.cluster.members();
        for (lost, reset) in [(30, 0), (5, 10)] {
            let link = Link { lost, reset, delay_ms: (0, 20), ..Link::default() };
            self.network()?.set(&members, &members, link);
            sleep(2 * WHILE).await;
            self.heal(false)?;
            self.serve(&members).await?;
        }
        Ok(())
    }

    /// Waits until a member's process has exited by itself, checks that its log names the reason,
    /// and that the others serve.
    async fn come_back(&mut self, member: usize, why: &str) -> Result<(), String> {
        let code = self.cluster.wait_end(member).await?;
        if code == 0 {
            return Err(format!("m{member} ended as if all were well"));
        }
        let log = self.cluster.log(member);
        if !log.to_lowercase().contains(why) {
            let tail = harness::process::last_lines(&log, 3);
            return Err(format!("m{member} does not tell of {why:?}: {tail}"));
        }
        self.serve(&self.cluster.others(&[member])).await
    }

    async fn failed_sync(&mut self, role: Role) -> Result<(), String> {
        let member = self.find(role).await?;
        self.say(&format!("m{member} cannot sync"));
        self.fail_calls(member, "fsync,fdatasync", "EIO", "input/output error").await
    }

    /// Makes system calls of a member fail. Then the member must exit, log the reason, and recover.
    async fn fail_calls(
        &mut self,
        member: usize,
        calls: &str,
        error: &str,
        why: &str,
    ) -> Result<(), String> {
        let pid = self.cluster.pid(member).ok_or("it is down")?;
        let injection = Injection::start(pid, calls, &format!("error={error}"))?;
        self.come_back(member, why).await?;
        drop(injection);
        self.start_again(member).await
    }

    /// Stalls the leader's disk. Another member must become the leader, and clients of the others
    /// must not be disturbed.
    async fn stalled_sync(&mut self, time: Duration) -> Result<(), String> {
        let leader = self.leader().await?;
        let others = self.cluster.others(&[leader]);
        let pid = self.cluster.pid(leader).ok_or("it is down")?;
        self.say(&format!("m{leader} waits for each sync"));
        let fault = format!("delay_enter={STALL_US}");
        let injection = Injection::start(pid, "fsync,fdatasync", &fault)?;
        self.serve(&others).await?;
        let next = self.cluster.leader(&others).await?;
        self.say(&format!("m{next} leads"));
        sleep(time).await;
        self.serve(&others).await?;
        self.say("syncs work again");
        drop(injection);
        self.serve(&[leader]).await
    }

    async fn full(&mut self) -> Result<(), String> {
        let leader = self.leader().await?;
        self.no_room(leader).await?;
        // The follower gets its own small file system, which really becomes full.
        let member = self.find(Role::Follower).await?;
        self.cluster.kill(member);
        let disk = SmallDisk::take(self.cluster.folder(member), self.cluster.binary())?;
        let Some(disk) = disk else {
            self.say("no small file system can be mounted here: ENOSPC is injected instead");
            self.cluster.start(member).await?;
            return self.no_room(member).await;
        };
        self.cluster.wrap(member, disk.wrapper.clone());
        self.start_again(member).await?;
        self.say(&format!("the disk of m{member} is full"));
        disk.fill()?;
        self.come_back(member, "no space left on device").await?;
        disk.free()?;
        self.start_again(member).await?;
        self.disk = Some(disk);
        Ok(())
    }

    /// Makes a member's writes to its files fail for lack of space. Then the member must exit and
    /// recover.
    async fn no_room(&mut self, member: usize) -> Result<(), String> {
        self.say(&format!("m{member} finds no room"));
        self.fail_calls(member, "pwrite64,pwritev", "ENOSPC", "no space left on device").await
    }

    async fn behind(&mut self, count: usize) -> Result<(), String> {
        let leader = self.leader().await?;
        let behind: Vec<usize> = self.cluster.others(&[leader]).into_iter().take(count).collect();
        let others = self.cluster.others(&behind);
        let told = |story: &Self, member: usize| {
            story.cluster.log(member).matches("applied snapshot").count()
        };
        // The followers are cut off once while they run, with watchers, and once while they are
        // stopped.
        for is_down in [false, true] {
            let before: Vec<usize> = behind.iter().map(|member| told(self, *member)).collect();
            self.separate(&others, &behind)?;
            if is_down {
                behind.iter().for_each(|member| self.cluster.kill(*member));
            }
            self.say(&format!("{behind:?} are cut off, down: {is_down}"));
            self.write_on(FAR).await?;
            self.heal(true)?;
            if is_down {
                for member in &behind {
                    self.cluster.spawn(*member).await?;
                }
                for member in &behind {
                    self.cluster.wait_healthy(*member).await?;
                }
            }
            self.serve(&behind).await?;
            for (member, before) in behind.iter().zip(before) {
                let what = format!("a snapshot in the log of m{member}");
                LOG_WAIT.until_async(&what, async || told(self, *member) > before).await?;
            }
        }
        Ok(())
    }

    /// Injects random faults. Meanwhile all responses must be right. Afterwards everything is
    /// undone, and all members must serve.
    async fn storm(&mut self) -> Result<(), String> {
        let members = self.cluster.members();
        let mut rng = self.rng.fork();
        for _ in 0..STRIKES_COUNT {
            let member = *rng.pick(&members);
            let others = self.cluster.others(&[member]);
            let strike = *rng.pick(&STRIKES);
            self.say(&format!("{strike:?} m{member}"));
            match strike {
                Strike::Kill => self.cluster.kill(member),
                Strike::Start if self.cluster.pid(member).is_none() => {
                    self.cluster.spawn(member).await?;
                }
                Strike::Start | Strike::Resume => self.cluster.resume(member),
                Strike::Pause => self.cluster.pause(member),
                Strike::Mute => self.network()?.cut(&[member], &others),
                Strike::Deafen => self.network()?.cut(&others, &[member]),
                Strike::Disturb => {
                    let lost = rng.below(50);
                    let reset = rng.below(20);
                    let link = Link { lost, reset, delay_ms: (0, 50), ..Link::default() };
                    self.network()?.set(&members, &[member], link);
                }
                Strike::Reset => self.network()?.reset(),
                Strike::Heal => self.heal(rng.below(2) == 0)?,
                Strike::Calm => self.calm().await?,
            }
            sleep(Duration::from_millis(rng.between(100, 1500))).await;
        }
        self.calm().await?;
        self.serve(&members).await
    }

    /// Ends all faults of a storm, and starts the members that are down.
    async fn calm(&mut self) -> Result<(), String> {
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

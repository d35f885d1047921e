//! The three members, and what an operator does with them. Each operation is retried until it has
//! succeeded.

use std::fs;
use std::path::Path;
use std::time::Duration;

use client::{Client, Config, Tls};
use harness::certificates::Certificates;
use harness::process::{KillOnDrop, Signal};
use harness::server::Member;
use harness::{Cluster, guard, runtime, usage};

use crate::metrics::Metrics;
use crate::options::Options;
use crate::samples::Process;
use crate::{Result, SURVIVOR, TIMEOUT, WAIT, daily};

pub(crate) const COUNT: usize = 3;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// With these, a member soon reaches the size that it should keep.
const FLAGS: [&str; 5] = [
    "--snapshot-count=500",
    "--snapshot-catchup-entries=300",
    "--max-wals=1",
    "--max-snapshots=2",
    "--watch-progress-notify-interval=5s",
];
/// Nothing corrupts a disk here, so self-healing would only cover up a bug.
const CORRUPTION_METRICS: [&str; 5] = [
    "etcd_server_scrub_damaged_pages",
    "etcd_server_self_heal_audits_total{verdict=\"damaged\"}",
    "etcd_server_self_heal_audits_total{verdict=\"outvoted\"}",
    "etcd_server_self_heal_repairs_total{kind=\"database\"}",
    "etcd_server_self_heal_replacements_total",
];

pub(crate) struct Members {
    /// These are dropped first, so that none of them holds the ID of a process that is gone.
    guards: [Option<KillOnDrop>; COUNT],
    cluster: Cluster,
    processes: Vec<Process>,
    tls: Tls,
}

impl Members {
    pub(crate) fn start(
        etcd: &Path,
        certificates: &Certificates,
        options: &Options,
    ) -> Result<Self> {
        let mut cluster = Cluster::new(etcd, [], TIMEOUT);
        let mut processes = Vec::new();
        for number in 0..COUNT {
            let name = format!("m{}", number + 1);
            let member = Member::named(&name, options.out.join(&name)).secured();
            let process = Process::new(&name, &options.out, member.health_port);
            processes.push(Process { restarts: number != SURVIVOR, ..process });
            cluster.add(Member { peer_scheme: "https", ..member });
        }
        let flags = flags(options);
        println!("soak: the members have mTLS and {}", flags.join(" "));
        cluster.flags = [flags, certificates.server_flags(), certificates.peer_flags()].concat();
        let tls = Tls::new().authorities(certificates.crt("ca"));
        let tls = tls.certificate(certificates.crt("root"), certificates.key("root"));
        let mut members = Self { guards: Default::default(), cluster, processes, tls };
        (0..COUNT).try_for_each(|number| members.launch(number))?;
        members.cluster.wait_all_healthy()?;
        Ok(members)
    }

    pub(crate) fn processes(&self) -> &[Process] {
        &self.processes
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        (0..COUNT).map(|number| self.cluster.endpoint(number)).collect()
    }

    pub(crate) fn url(&self, number: usize) -> String {
        self.cluster.member(number).client_url()
    }

    /// The settings for a client of each member.
    pub(crate) fn configs(&self) -> Vec<Config> {
        (0..COUNT).map(|number| self.config(number)).collect()
    }

    fn config(&self, number: usize) -> Config {
        Config::new([self.url(number)]).tls(self.tls.clone()).timeout(REQUEST_TIMEOUT)
    }

    /// Retries `attempt` with a new connection to one member until it succeeds, or a member has
    /// crashed.
    fn retry<T>(
        &self,
        what: &str,
        number: usize,
        attempt: impl AsyncFn(&Client) -> Result<T>,
    ) -> Result<T> {
        let runtime = runtime()?;
        WAIT.until(&format!("{what} at {}", self.processes[number].name), || {
            if let Err(crash) = self.check_running() {
                return Ok(Err(crash));
            }
            let call = async { attempt(&Client::connect(self.config(number)).await?).await };
            runtime.block_on(Box::pin(call)).map(Ok).map_err(|err| err.to_string())
        })?
    }

    fn check_running(&self) -> Result {
        for server in self.cluster.servers() {
            // A process that has exited has no memory.
            if usage::anonymous_memory(server.pid()).is_err() {
                return Err(
                    format!("{} has ended: {}", server.member.name, server.log_tail()).into()
                );
            }
        }
        Ok(())
    }

    fn check_no_corruption(&self, number: usize) -> Result {
        let Process { name, metrics_port, .. } = &self.processes[number];
        let metrics = self.retry("metrics", number, async |_| Ok(Metrics::read(*metrics_port)?))?;
        match CORRUPTION_METRICS.iter().find(|metric| metrics.get(metric) > Some(0.0)) {
            Some(metric) => Err(format!("{name} reports {metric}; see its log").into()),
            None => Ok(()),
        }
    }

    pub(crate) fn launch(&mut self, number: usize) -> Result {
        let pid = self.cluster.launch(number, &[])?.pid();
        self.guards[number] = Some(guard(pid)?);
        self.processes[number].set_pid(Some(pid));
        Ok(())
    }

    pub(crate) fn kill(&mut self, number: usize) -> Result {
        self.check_no_corruption(number)?;
        self.processes[number].set_pid(None);
        self.guards[number] = None;
        self.cluster.kill(number);
        Ok(())
    }

    pub(crate) fn signal(&self, number: usize, signal: Signal) -> Result {
        Ok(self.cluster.try_server(number)?.signal(signal)?)
    }

    /// Waits until a member serves a linearizable read, and returns its revision.
    pub(crate) fn revision(&self, number: usize) -> Result<i64> {
        self.retry("a read", number, async |client| {
            Ok(client.get("probe").await?.header.unwrap_or_default().revision)
        })
    }

    pub(crate) fn leader(&self) -> Result<usize> {
        self.retry("a leader", SURVIVOR, async |client| self.find_leader(client).await)
    }

    async fn find_leader(&self, client: &Client) -> Result<usize> {
        let leader = client.status(&self.url(SURVIVOR)).await?.leader;
        let list = client.member_list().await?.members;
        let name = &list.iter().find(|member| member.id == leader).ok_or("there is none")?.name;
        Ok(self.processes.iter().position(|member| member.name == *name).ok_or("it has no name")?)
    }

    /// A member's entry in the cluster's list.
    async fn find_member(
        &self,
        client: &Client,
        number: usize,
    ) -> Result<Option<client::cluster::Member>> {
        let url = self.cluster.member(number).peer_url();
        Ok(client
            .member_list()
            .await?
            .members
            .into_iter()
            .find(|member| member.peer_urls.contains(&url)))
    }

    pub(crate) fn make_leader(&self, number: usize) -> Result {
        self.retry("a leader change", SURVIVOR, async |client| {
            let id = self.find_member(client, number).await?.ok_or("the member is gone")?.id;
            let leader = Client::connect(self.config(self.find_leader(client).await?)).await?;
            Ok(leader.move_leader(id).await.map(drop)?)
        })
    }

    pub(crate) fn defragment(&self, number: usize) -> Result {
        self.retry("a defragmentation", number, async |client| {
            Ok(client.defragment(&self.url(number)).await.map(drop)?)
        })
    }

    /// Replaces a member with an empty one that has a new ID and the same URLs.
    pub(crate) fn replace(&mut self, number: usize) -> Result {
        self.kill(number)?;
        self.retry("the removal of a member", SURVIVOR, async |client| {
            if let Some(old) = self.find_member(client, number).await? {
                client.member_remove(old.id).await?;
            }
            Ok(())
        })?;
        fs::remove_dir_all(&self.processes[number].dir)?;
        self.retry("the addition of a learner", SURVIVOR, async |client| {
            if self.find_member(client, number).await?.is_none() {
                client.member_add_as_learner([self.cluster.member(number).peer_url()]).await?;
            }
            Ok(())
        })?;
        // The learner may ask either member for the list, so both must have applied the change.
        for running in self.cluster.running() {
            self.revision(running)?;
        }
        self.cluster.nodes[number].plan.flags = vec!["--initial-cluster-state=existing".to_owned()];
        self.launch(number)?;
        self.retry("the promotion of a learner", SURVIVOR, async |client| {
            let new = self.find_member(client, number).await?.ok_or("the learner is gone")?;
            if new.is_learner {
                client.member_promote(new.id).await?;
            }
            Ok(())
        })
    }

    /// Checks that all members have the same keys and history, and that none has an alarm.
    pub(crate) fn check_agreement(&self) -> Result {
        let hashes = self.retry("comparable hashes", SURVIVOR, async |client| {
            // A new revision cannot have been compacted.
            let revision = client.put("probe", "").await?.header.unwrap_or_default().revision;
            let mut hashes = Vec::new();
            for number in 0..COUNT {
                hashes.push(client.hash_kv(&self.url(number), revision).await?);
            }
            if hashes.iter().any(|response| response.compact_revision != hashes[0].compact_revision)
            {
                return Err("the members have compacted to different revisions".into());
            }
            Ok(hashes)
        })?;
        if hashes.iter().any(|response| response.hash != hashes[0].hash) {
            return Err(format!("the hashes differ: {hashes:?}").into());
        }
        let alarms = self
            .retry("the alarms", SURVIVOR, async |client| Ok(client.alarm_list().await?.alarms))?;
        if !alarms.is_empty() {
            return Err(format!("there are alarms: {alarms:?}").into());
        }
        (0..COUNT).try_for_each(|number| self.check_no_corruption(number))
    }
}

fn flags(options: &Options) -> Vec<String> {
    let mut flags = options.chart_flags.clone();
    flags.extend(FLAGS.map(str::to_owned));
    flags.extend(["auto-compaction-retention", "scrub-interval"].map(daily));
    if options.has_chart() {
        // The first is also the interval of self-healing's hash checks.
        flags.extend(["corrupt-check-time", "compact-hash-check-time"].map(daily));
        flags.push("--feature-gates=CompactHashCheck=true".to_owned());
    }
    flags
}

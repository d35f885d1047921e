//! A cluster in the process of a test.

mod resources;

use std::io::ErrorKind;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use datadir::survey::Access;
use tempfile::TempDir;
use transport::Link;

use self::resources::{Descriptors, Port};
use crate::start::failure::StartFailure;
use crate::{Config, LaunchError, LaunchOptions, Member, MemberNotice};

/// The most members that etcd recommends.
const MEMBERS_MAX: usize = 7;
/// The limit of each wait. It is long, because machines that run tests are often overloaded.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long an election may take at least before a starting member campaigns again.
const CAMPAIGN_DELAY_MIN: Duration = Duration::from_millis(100);

/// An etcd cluster for a test. It runs in this process, on free ports of `127.0.0.1` and in a
/// temporary directory. Dropping it stops the members and removes the directory, also in a panic.
///
/// ```
/// let mut etcd = server::TestCluster::start(3)?;
/// println!("serving on {:?}", etcd.endpoints());
/// let leader = etcd.leader().expect("a leader");
/// etcd.stop(leader);
/// etcd.restart(leader)?;
/// # Ok::<(), server::LaunchError>(())
/// ```
///
/// The methods block, but need nothing from the caller's runtime, so async tests can call them.
/// Members are indexed from 0, and a method panics if there is no member with the given index.
#[derive(Debug)]
#[must_use = "the cluster stops when it is dropped"]
pub struct TestCluster {
    nodes: Vec<Node>,
    _dir: TempDir,
    _descriptors: Descriptors,
}

impl TestCluster {
    /// Starts a cluster of `size` members, usually 1 or 3. Returns when all of them serve.
    ///
    /// # Errors
    /// If `size` is not between 1 and 7, the process lacks file descriptors or disk space, or the
    /// members do not serve within a minute. Nothing is left behind then.
    pub fn start(size: usize) -> Result<Self, LaunchError> {
        Self::start_with(size, |_| {})
    }

    /// Like [`TestCluster::start`], but `adjust` changes the configuration of each member first.
    ///
    /// It gets the member's name (`member-0` and so on), directory and URLs. The other fields have
    /// etcd's defaults, except that the WAL is not fsynced, one thread serves clients, passwords
    /// have the lowest bcrypt cost, and the first election starts at once. If it leaves
    /// [`Config::initial_cluster`] empty, that is derived from the names and peer URLs.
    ///
    /// # Errors
    /// As [`TestCluster::start`], and if a configuration is not valid, or has [`Config::discovery`]
    /// or [`Config::self_heal`].
    pub fn start_with(
        size: usize,
        mut adjust: impl FnMut(&mut Config),
    ) -> Result<Self, LaunchError> {
        if !(1..=MEMBERS_MAX).contains(&size) {
            let text = format!("a test cluster has 1 to {MEMBERS_MAX} members, not {size}");
            return Err(LaunchError::Unsupported(text));
        }
        let descriptors = Descriptors::reserve(size as u64)?;
        let dir = TempDir::with_prefix("quorate-test-")
            .map_err(|err| LaunchError::data_dir("mkdir", &std::env::temp_dir(), err))?;
        let nodes = (0..size).map(|index| Node::new(index, dir.path(), &mut adjust));
        let mut nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        let initial_cluster = initial_cluster(&nodes);
        for node in nodes.iter_mut().filter(|node| node.config.initial_cluster.is_empty()) {
            node.config.initial_cluster.clone_from(&initial_cluster);
        }
        let mut cluster = Self { nodes, _dir: dir, _descriptors: descriptors };
        cluster.nodes.iter_mut().try_for_each(Node::launch)?;
        cluster.wait_until_ready(size - 1)?;
        Ok(cluster)
    }

    /// The client URL of each member, whether it runs or not, such as `http://127.0.0.1:41873`.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.config.advertise_client_urls[0].to_string()).collect()
    }

    /// The configuration of a member, which has its data directory and its peer URL.
    #[must_use]
    pub fn config(&self, index: usize) -> &Config {
        &self.nodes[index].config
    }

    /// A member; `None` while it is stopped.
    #[must_use]
    pub fn member(&self, index: usize) -> Option<&Member> {
        self.nodes[index].running.as_ref().map(|running| &running.member)
    }

    /// The index of the leader; `None` during an election.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let statuses = (0..self.nodes.len()).filter_map(|i| Some((i, self.member(i)?.status())));
        let leaders = statuses.filter(|(_, status)| status.is_leader());
        leaders.max_by_key(|(_, status)| status.term()).map(|(index, _)| index)
    }

    /// Stops a member, if it runs. It keeps its data and its ports.
    ///
    /// Its connections close at once, without waiting for calls in flight. A leader first transfers
    /// its leadership, which takes up to one election timeout if no other member can take over.
    pub fn stop(&mut self, index: usize) {
        if let Some(Running { member, .. }) = self.nodes[index].running.take() {
            member.skip_drain();
            member.stop();
        }
    }

    /// Ends a member, if it runs, without a leadership transfer or another message to its peers.
    /// It keeps its data and its ports. Unlike in a real crash, it closes its files in order.
    pub fn kill(&mut self, index: usize) {
        self.isolate(index);
        if let Some(member) = self.member(index) {
            member.skip_leader_transfer();
        }
        self.stop(index);
    }

    /// Cuts a running member off from the other members, until [`TestCluster::reconnect`] or a
    /// restart. Its clients stay connected. An isolated leader remains [`TestCluster::leader`]
    /// until it steps down or another is elected.
    pub fn isolate(&self, index: usize) {
        if let Some(running) = &self.nodes[index].running {
            running.link.set_cut(true);
        }
    }

    /// Ends the isolation of a member. This does not wait for it to catch up.
    pub fn reconnect(&self, index: usize) {
        if let Some(running) = &self.nodes[index].running {
            running.link.set_cut(false);
        }
    }

    /// Starts a member again with its data and its ports, after stopping it if it runs.
    ///
    /// If a majority of the members runs then and is not isolated, this returns when all of those
    /// serve. Otherwise none can, and it returns at once.
    ///
    /// # Errors
    /// If the member does not start, has been removed from the cluster, or does not serve within a
    /// minute. It is stopped then.
    pub fn restart(&mut self, index: usize) -> Result<(), LaunchError> {
        self.stop(index);
        self.nodes[index].relaunch()?;
        if self.connected().count() <= self.nodes.len() / 2 {
            return Ok(());
        }
        self.wait_until_ready(index).inspect_err(|_| self.stop(index))
    }

    /// The members that run and are not isolated.
    fn connected(&self) -> impl Iterator<Item = &Running> {
        let running = self.nodes.iter().filter_map(|node| node.running.as_ref());
        running.filter(|running| !running.link.is_cut())
    }

    /// Waits until there is a leader, and no connected member is still starting. `latest` is the
    /// member that was launched last.
    fn wait_until_ready(&self, latest: usize) -> Result<(), LaunchError> {
        let Node { config, running, .. } = &self.nodes[latest];
        let Running { member, first_notice, .. } = running.as_ref().expect("it was launched");
        let started_at = Instant::now();
        let mut campaign_after = Duration::ZERO;
        loop {
            thread::sleep(POLL_INTERVAL);
            let has_started = self.connected().all(|running| running.first_notice.get().is_some());
            if first_notice.get() == Some(&MemberNotice::Removed) {
                let text = format!("{} has been removed from the cluster", config.name);
                return Err(LaunchError::Join(text));
            }
            let has_leader = self.leader().is_some();
            if has_started && has_leader {
                return Ok(());
            }
            let elapsed = started_at.elapsed();
            if elapsed >= TIMEOUT {
                let text = format!("the test cluster does not serve after {TIMEOUT:?}");
                return Err(LaunchError::Join(text));
            }
            if !has_leader && elapsed >= campaign_after {
                member.skip_election_timeout();
                // The delay doubles, so that a slow election can finish.
                campaign_after = 2 * elapsed + CAMPAIGN_DELAY_MIN;
            }
        }
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        for Running { member, .. } in self.nodes.iter_mut().filter_map(|node| node.running.take()) {
            member.skip_drain();
            member.skip_leader_transfer();
            member.stop();
        }
    }
}

/// A member, whether it runs or not.
#[derive(Debug)]
struct Node {
    config: Config,
    running: Option<Running>,
    _ports: [Port; 2],
}

#[derive(Debug)]
struct Running {
    member: Member,
    /// Empty while the member starts.
    first_notice: Arc<OnceLock<MemberNotice>>,
    link: Link,
}

impl Node {
    fn new(
        index: usize,
        dir: &Path,
        adjust: impl FnOnce(&mut Config),
    ) -> Result<Self, LaunchError> {
        let client_port = Port::reserve()?;
        let peer_port = Port::reserve()?;
        let name = format!("member-{index}");
        let mut config = Config {
            data_dir: dir.join(&name),
            name,
            listen_client_urls: vec![client_port.url.clone()],
            advertise_client_urls: vec![client_port.url.clone()],
            listen_peer_urls: vec![peer_port.url.clone()],
            advertise_peer_urls: vec![peer_port.url.clone()],
            initial_cluster: String::new(),
            // The first leader is elected so early that these ticks would make it step down.
            initial_election_tick_advance: false,
            unsafe_no_fsync: true,
            front_door_threads: 1,
            bcrypt_cost: 4,
            ..Config::default()
        };
        adjust(&mut config);
        check(&config).map_err(LaunchError::Unsupported)?;
        Ok(Self { config, running: None, _ports: [client_port, peer_port] })
    }

    fn launch(&mut self) -> Result<(), LaunchError> {
        // The member would wait for this lock without a limit.
        let locked = self.config.files().try_lock(Access::Write).map(drop);
        locked.map_err(|refusal| StartFailure::Refused(refusal).report(&self.config))?;
        let first_notice = Arc::new(OnceLock::new());
        let notify = {
            let first_notice = Arc::clone(&first_notice);
            move |notice| {
                let _ = first_notice.set(notice);
            }
        };
        let link = Link::default();
        let options = LaunchOptions {
            has_small_files: true,
            link: Some(link.clone()),
            ..LaunchOptions::default()
        };
        let member = Member::try_launch(&self.config, notify, &options)?;
        self.running = Some(Running { member, first_notice, link });
        Ok(())
    }

    /// Launches the member once the listeners and locks of its last run are gone. A child process
    /// of another test has copies of them between its fork and its exec.
    fn relaunch(&mut self) -> Result<(), LaunchError> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.launch() {
                Err(
                    LaunchError::Bind { kind: Some(ErrorKind::AddrInUse), .. }
                    | LaunchError::Backend(backend::Error::Bolt(bolt::Error::Locked(_)))
                    | LaunchError::Wal(wal::Error::Locked(_)),
                ) if Instant::now() < deadline => thread::sleep(POLL_INTERVAL),
                result => return result,
            }
        }
    }
}

fn check(config: &Config) -> Result<(), String> {
    // With either, the launch of one member waits for the others.
    if config.discovery.is_some() || config.self_heal {
        return Err("a test cluster supports neither discovery nor self-healing".to_owned());
    }
    if config.advertise_client_urls.is_empty() {
        return Err("each member of a test cluster must advertise a client URL".to_owned());
    }
    config.validate()
}

fn initial_cluster(nodes: &[Node]) -> String {
    let entries = nodes.iter().flat_map(|Node { config, .. }| {
        config.advertise_peer_urls.iter().map(|url| format!("{}={url}", config.name))
    });
    entries.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use client::Client;

    use super::*;

    /// The request to campaign may arrive just after an election.
    #[tokio::test]
    async fn a_late_request_to_campaign_does_not_depose_the_leader() {
        let cluster =
            TestCluster::start_with(3, |config| config.election_ms = 50_000).expect("a cluster");
        let leader = cluster.leader().expect("a leader");
        let member = cluster.member(leader).expect("it runs");
        let term = member.status().term();
        for running in cluster.connected() {
            (0..3).for_each(|_| running.member.skip_election_timeout());
        }
        let config = client::Config::new([&cluster.endpoints()[leader]]).timeout(TIMEOUT);
        let client = Client::connect(config).await.expect("a client");
        // The put follows the requests in the leader's queue.
        client.put("k", "v").await.expect("a put");
        assert_eq!((cluster.leader(), member.status().term()), (Some(leader), term));
    }
}

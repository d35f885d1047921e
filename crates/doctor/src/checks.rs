//! Evaluates the collected cluster state. Each check is a function that records its results in a
//! [`CheckResults`].

mod availability;
mod backup;
mod certificates;
mod data;
mod latency;
mod members;
mod protection;
mod quotas;
mod results;
mod settings;
mod space;
mod standby;
#[cfg(test)]
mod tests;
mod versions;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cluster::Version;
use metrics::Readings;

use crate::state::{ClusterState, Member, Observation};
use crate::{Check, Options, Report};
use results::CheckResults;

/// `now` is a Unix time in seconds.
pub(crate) fn run_checks(state: &ClusterState, options: &Options, now: i64) -> Report {
    let cluster = Cluster::new(state, options, now);
    let mut report = Report::default();
    for check in Check::ALL {
        let mut results = CheckResults::new(check);
        if options.skip.contains(&check) {
            results.skip("left out");
        } else {
            record_missing_members(&cluster, &mut results);
            check_fn(check)(&cluster, &mut results);
        }
        results.add_to(&mut report);
    }
    report.findings.sort_by_key(|finding| Reverse(finding.severity));
    report
}

fn check_fn(check: Check) -> fn(&Cluster<'_>, &mut CheckResults) {
    match check {
        Check::Reachability => availability::reachability,
        Check::Quorum => availability::quorum,
        Check::Members => members::members,
        Check::Versions => versions::versions,
        Check::Alarms => data::alarms,
        Check::Hashes => data::hashes,
        Check::Quota => space::quota,
        Check::Forecast => space::forecast,
        Check::Fragmentation => space::fragmentation,
        Check::Compaction => space::compaction,
        Check::Disk => latency::disk,
        Check::Network => latency::network,
        Check::Elections => latency::elections,
        Check::Lag => latency::lag,
        Check::Descriptors => availability::descriptors,
        Check::Backup => backup::backup,
        Check::Protection => protection::protection,
        Check::Settings => settings::differences,
        Check::Restart => settings::restart,
        Check::Certificates => certificates::check_client_certificates,
        Check::PeerCertificates => certificates::check_peer_certificates,
    }
}

/// A check cannot pass unless it covers every member.
fn record_missing_members(cluster: &Cluster<'_>, results: &mut CheckResults) {
    if let Err(failure) = &cluster.state.members {
        results.fail(&failure.text);
    }
    for member in cluster.members.iter().filter(|member| member.has_started()) {
        match &member.observation {
            Ok(_) => {}
            Err(failure) if failure.is_denied => results.fail_for(member, &failure.text),
            Err(_) => results.fail_for(member, "it does not answer. Those that do were checked"),
        }
    }
}

/// The cluster state, arranged for the checks.
struct Cluster<'a> {
    state: &'a ClusterState,
    options: &'a Options,
    now: i64,
    members: &'a [Member],
    /// The members that have responded.
    reachable: Vec<Node<'a>>,
}

impl<'a> Cluster<'a> {
    fn new(state: &'a ClusterState, options: &'a Options, now: i64) -> Self {
        let members = state.members.as_deref().unwrap_or_default();
        let nodes = members.iter().filter_map(|member| {
            Some(Node { member, observation: member.observation.as_ref().ok()?, options })
        });
        Self { state, options, now, members, reachable: nodes.collect() }
    }

    fn voters(&self) -> impl Iterator<Item = &'a Member> {
        self.members.iter().filter(|member| !member.entry.is_learner)
    }

    fn reachable_voters(&self) -> impl Iterator<Item = Node<'a>> {
        self.reachable.iter().copied().filter(|node| !node.member.entry.is_learner)
    }

    /// A learner that may be meant to vote: it is not a shadow, and not known to be a standby.
    fn promotable_learner(&self) -> Option<&'a Member> {
        self.members.iter().find(|member| {
            member.entry.is_learner
                && member.entry.name != cluster::SHADOW_NAME
                && standby::is_standby(member) != Some(true)
        })
    }

    fn name_of(&self, id: u64) -> String {
        let member = self.members.iter().find(|member| member.entry.id == id);
        member.map_or_else(|| format!("{id:x}"), Member::name)
    }

    /// The voter with the highest applied index.
    fn most_applied(&self) -> Option<Node<'a>> {
        self.reachable_voters().max_by_key(|node| node.last.status.raft_applied_index)
    }

    /// An `etcdctl` command for the cluster as a whole.
    fn command(&self, args: &str) -> String {
        self.most_applied().map_or_else(|| format!("etcdctl {args}"), |node| node.command(args))
    }

    /// Like [`Self::command`], for a time when the members with these IDs have been removed.
    fn command_without(&self, ids: &BTreeSet<u64>, args: &str) -> String {
        let other = self.reachable_voters().find(|node| !ids.contains(&node.member.entry.id));
        other.map_or_else(|| self.command(args), |node| node.command(args))
    }

    /// Whether the voters that answer keep their quorum if one of them stops.
    fn can_spare_a_voter(&self) -> bool {
        let answering = self.reachable_voters().count();
        cluster::is_majority(answering.saturating_sub(1), self.voters().count())
    }

    /// What to do instead of replacing any data, if a member runs a newer release. Its hashes and
    /// alarms may mean something else.
    fn newer_release_remedy(&self) -> Option<String> {
        let releases = self.reachable.iter().map(|node| &node.last.status.version);
        let newest = releases.filter_map(|release| Version::parse(release)).max()?;
        newest.is_newer_release().then(|| {
            format!(
                "# This etcdctl does not know etcd {}. Keep the data of all members, and follow the manual of that release.",
                newest.major_minor()
            )
        })
    }

    /// The steps that replace a member's data with that of the others. None are suggested in a
    /// mixed-version cluster, where the others may all have applied a write wrongly and this member
    /// may have the only good copy.
    fn replacement_steps(&self, member: &Member) -> Vec<String> {
        let target = self.reachable.iter().find(|node| node.member.entry.id == member.entry.id);
        let save_command = target.map(|node| {
            if member.is_outvoted() {
                return "# It gives no snapshot, so copy its data directory once it has exited."
                    .to_owned();
            }
            node.command(&format!("snapshot save {:x}.db", member.entry.id))
        });
        let caution = format!(
            "# {} may be the one that is right, above all if the cluster has had members of both etcd and quorate. Save its data, and compare its keys with the others':",
            member.name()
        );
        let mut steps: Vec<String> = [caution].into_iter().chain(save_command).collect();
        if let Some(remedy) = self.newer_release_remedy() {
            steps.push(remedy);
            return steps;
        }
        if !all_equal(self.reachable.iter().map(|node| &node.last.status.version)) {
            steps.push("# The members run different releases, so the majority proves nothing. Follow the section 'When members differ' in docs/migrate/rolling.md.".to_owned());
            return steps;
        }
        let other_voter =
            self.reachable_voters().find(|node| node.member.entry.id != member.entry.id);
        let Some(other_voter) = other_voter else {
            return vec![
                "# No other voter answers. Restore a snapshot with etcdutl snapshot restore."
                    .to_owned(),
            ];
        };
        let peer_urls = shell::word(&member.entry.peer_urls.join(","));
        let start_step = match standby::is_standby(member) {
            Some(true) => "# Start it with the variables that this prints, and --standby.",
            _ => {
                "# Start it with the variables that this prints. The doctor then prints the command that promotes it."
            }
        };
        let name = member.name();
        let is_spare = member.entry.is_learner || self.can_spare_a_voter();
        if !is_spare && self.voters().any(|voter| voter.observation.is_err()) {
            steps.push(format!(
                "# Keep {name} running, since the quorum needs its vote. First start or replace the voters that do not answer, and run the doctor again."
            ));
            return steps;
        }
        steps.extend([
            match is_spare {
                true => format!("# If the others are right, stop {name}, and move its data directory aside."),
                false => format!("# If the others are right, remove {name} while it runs, and then move its data directory aside."),
            },
            other_voter.command(&format!("member remove {:x}", member.entry.id)),
            other_voter.command(&format!(
                "member add --learner --peer-urls={peer_urls} -- {}",
                shell::word(&member.name())
            )),
            start_step.to_owned(),
        ]);
        steps
    }
}

fn all_equal(mut values: impl Iterator<Item: PartialEq>) -> bool {
    values.next().is_none_or(|first| values.all(|value| value == first))
}

/// An `etcdctl` command for these endpoints. It uses environment variables instead of global flags,
/// because `etcdctl` rejects a flag whose variable the operator has exported.
#[must_use]
pub fn command_at(endpoints: &str, variables: &[String], args: &str) -> String {
    let mut variables = variables.to_vec();
    variables.push(format!("ETCDCTL_ENDPOINTS={}", shell::word(endpoints)));
    format!("{} etcdctl {args}", variables.join(" "))
}

/// A member that has responded.
#[derive(Clone, Copy)]
struct Node<'a> {
    member: &'a Member,
    observation: &'a Observation,
    options: &'a Options,
}

impl std::ops::Deref for Node<'_> {
    type Target = Observation;

    fn deref(&self) -> &Observation {
        self.observation
    }
}

impl<'a> Node<'a> {
    fn name(self) -> String {
        self.member.name()
    }

    /// An `etcdctl` command for this member.
    fn command(self, args: &str) -> String {
        command_at(&self.url, &self.options.variables, args)
    }

    /// Like [`Self::command`], for one that takes long on a large database.
    fn slow_command(self, args: &str) -> String {
        format!("ETCDCTL_COMMAND_TIMEOUT=10m {}", self.command(args))
    }

    /// Returns the metrics of the second sample of this member. Without them, records on `results`
    /// that the check could not run.
    fn metrics(self, results: &mut CheckResults) -> Option<&'a Readings> {
        let metrics = self.observation.last.metrics.as_ref();
        metrics.inspect_err(|failure| results.fail_for(self.member, &failure.text)).ok()
    }

    /// Reads a metric from the second sample of this member. If it is missing, records on `results`
    /// that the check could not run.
    fn number(self, name: &str, results: &mut CheckResults) -> Option<i64> {
        let number = self.metrics(results)?.number(name);
        if number.is_none() {
            results.fail_for(self.member, &format!("it has no metric {name}"));
        }
        number
    }

    /// Its uptime in seconds.
    fn uptime(self, now: i64, results: &mut CheckResults) -> Option<i64> {
        Some(now.saturating_sub(self.number("process_start_time_seconds", results)?).max(0))
    }
}

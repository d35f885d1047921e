//! Checks whether the members' releases are safe in a mixed cluster, and suggests an upgrade if
//! not.

use cluster::Version;
use cluster::releases::{Compatibility, Condition, oldest_safe};
use doctor::Releases;

use super::checks::Check;
use super::steps::{Goal, Server, Step};
use crate::command::doctor::ALLOW_UNSAFE_RELEASE;

const NAME: &str = "the releases are safe";

/// Checks the members that have responded, in a cluster that meets these `conditions`. If a release
/// is rejected and not allowed, the check's remedy names one upgrade.
pub(super) fn check(
    steps: &[Step],
    goal: Goal,
    conditions: &[Condition],
    allows_unsafe_release: bool,
) -> Check {
    let rollback_target = match goal {
        Goal::Rollback(release) => Some((release, release.to_string())),
        Goal::Migrate | Goal::Finalize => None,
    };
    let mut members_to_check = Vec::new();
    let mut remedy = None;
    if let Some((release, text)) = &rollback_target {
        let member = ("--back-to".to_owned(), text.as_str());
        if is_rejected(member.clone(), conditions) {
            remedy = Some(format!(
                "Go back to etcd {} or a later patch release.",
                oldest_safe(*release)
            ));
        }
        members_to_check.push(member);
    }
    // At the end of a rollback, no quorate member is left to diverge from etcd.
    if rollback_target.is_none() || steps.iter().any(|step| !step.done) {
        members_to_check
            .extend(steps.iter().filter(|step| !is_quorate(step)).filter_map(name_and_release));
        let unsafe_steps = steps.iter().filter(|step| is_unsafe_etcd(step, conditions));
        let next_to_upgrade = unsafe_steps.min_by_key(|step| (step.role, &step.name));
        remedy = remedy.or_else(|| next_to_upgrade.map(upgrade_advice));
    }
    let Releases { rejected, alternatives, unknown, assumed } =
        Releases::evaluate(members_to_check, conditions);
    let check = Check { unknown, assumed, ..Check::new(NAME, []) };
    if allows_unsafe_release {
        return Check { allowed: rejected, ..check };
    }
    let flag = ALLOW_UNSAFE_RELEASE.name;
    let remedy = remedy.map(|first| {
        let mut sentences = vec![first];
        sentences.extend(alternatives.iter().map(|sentence| (*sentence).to_owned()));
        sentences.push(format!("To accept the risk instead, add --{flag}."));
        sentences.join(" ")
    });
    Check { problems: rejected, remedy, ..check }
}

fn is_rejected(member: (String, &str), conditions: &[Condition]) -> bool {
    !Releases::evaluate([member], conditions).rejected.is_empty()
}

fn name_and_release(step: &Step) -> Option<(String, &str)> {
    Some((step.name.clone(), step.release.as_deref()?))
}

fn version(step: &Step) -> Option<Version> {
    Version::parse(step.release.as_deref()?)
}

fn is_quorate(step: &Step) -> bool {
    matches!(step.server, Server::Quorate { .. })
}

fn is_unsafe_etcd(step: &Step, conditions: &[Condition]) -> bool {
    !is_quorate(step)
        && name_and_release(step).is_some_and(|member| is_rejected(member, conditions))
}

fn upgrade_advice(step: &Step) -> String {
    let binary = match version(step) {
        Some(version) if Compatibility::of(version, &[]) == Compatibility::NewerMinor => {
            return format!("Use a release of quorate that knows etcd {}.", version.major_minor());
        }
        Some(version) => format!("etcd {} or a later patch release", oldest_safe(version)),
        None => "a release of etcd that reports its version".to_owned(),
    };
    format!(
        "Upgrade first: stop {} with SIGTERM, and on its data directory start {binary} with the same flags. Then run this command again.",
        step.name
    )
}

#[cfg(test)]
mod tests {
    use client::cluster::Member;

    use super::super::steps::{MemberServer, order};
    use super::*;

    const ROLLBACK: Goal = Goal::Rollback(Version::new(3, 5, 36));

    /// Checks the members a, b and c, of which a leads. A release that begins with `q` is one of
    /// quorate.
    fn evaluate(
        releases: [&str; 3],
        goal: Goal,
        conditions: &[Condition],
        is_allowed: bool,
    ) -> Check {
        let member = |id, name: &str| Member { id, name: name.to_owned(), ..Member::default() };
        let members = [member(1, "a"), member(2, "b"), member(3, "c")];
        let servers = members.iter().zip(releases).map(|(member, release)| {
            let (server, release) = match release.strip_prefix('q') {
                Some(number) => (Server::Quorate { max_cluster_version: None }, number),
                None => (Server::Etcd { release: release.to_owned() }, release),
            };
            MemberServer { member, server, release: Some(release.to_owned()) }
        });
        check(&order(servers.collect(), Some(1), goal), goal, conditions, is_allowed)
    }

    #[test]
    fn each_rejection_has_a_remedy() {
        let old_target = Goal::Rollback(Version::new(3, 5, 21));
        for (releases, goal, expected) in [
            (["3.5.36", "3.5.37", "q3.7.5"], Goal::Migrate, &[][..]),
            (["3.5.21", "3.5.21", "q3.7.5"], Goal::Migrate, &["stop b ", "3.5.36"]),
            (["3.6.13", "3.6.14", "q3.7.5"], Goal::Finalize, &["stop a ", "3.6.14"]),
            (["3.5.21", "3.5.21", "q3.7.5"], ROLLBACK, &["stop b ", "3.5.36"]),
            (["3.5.21", "3.5.21", "3.5.36"], ROLLBACK, &[]),
            (["3.5.36", "3.5.36", ""], Goal::Migrate, &["stop c "]),
            (["q3.7.5"; 3], ROLLBACK, &[]),
            (["3.8.1", "3.7.5", "q3.7.5"], Goal::Migrate, &["quorate that knows etcd 3.8."]),
            (["q3.7.5"; 3], old_target, &["3.5.36"]),
        ] {
            let Check { problems, remedy, .. } = evaluate(releases, goal, &Condition::ALL, false);
            assert_eq!(problems.is_empty(), expected.is_empty(), "{releases:?} {goal:?}");
            let remedy = remedy.unwrap_or_default();
            assert!(expected.iter().all(|text| remedy.contains(text)), "{releases:?}: {remedy}");
            let allowing = evaluate(releases, goal, &Condition::ALL, true);
            assert_eq!((allowing.problems, allowing.allowed), (Vec::new(), problems));
        }
    }

    #[test]
    fn the_releases_of_kubeadm_are_accepted_until_authentication_is_on() {
        for release in ["3.5.21", "3.6.4", "3.6.8"] {
            let back = Goal::Rollback(Version::parse(release).expect("a release"));
            for goal in [Goal::Migrate, back] {
                let members = [release, release, "q3.7.5"];
                let accepted = evaluate(members, goal, &[], false);
                assert!(accepted.problems.is_empty() && accepted.remedy.is_none(), "{accepted:?}");
                assert!(accepted.assumed[0].contains("authentication stays off"), "{accepted:?}");
                let rejected = evaluate(members, goal, &[Condition::Users], false);
                assert!(rejected.problems[0].contains("authentication is on"), "{rejected:?}");
                assert!(
                    rejected.remedy.is_some_and(|remedy| remedy.contains("etcdctl auth disable"))
                );
            }
        }
    }

    #[test]
    fn a_newer_patch_release_is_unknown_and_does_not_block_the_migration() {
        let check = evaluate(["3.6.999", "3.6.14", "q3.7.999"], Goal::Migrate, &[], false);
        assert!(check.problems.is_empty(), "{check:?}");
        assert!(matches!(&check.unknown[..], [line] if line.starts_with("a: ")), "{check:?}");
    }
}

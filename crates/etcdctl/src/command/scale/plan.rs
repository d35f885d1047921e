//! Decides the next step of `member scale` from the members and their health.

use std::cmp::Reverse;
use std::fmt;

use api::etcdserverpb::Member;

/// What a member reports about itself.
pub(super) enum Health {
    /// It has completed a linearizable read.
    Up { is_leader: bool, alarm: Option<String> },
    /// It has not, for this reason.
    Down(String),
}

/// A member with its ordinal in the StatefulSet.
pub(super) struct Pod<'a> {
    pub(super) member: &'a Member,
    pub(super) ordinal: usize,
    pub(super) health: Health,
}

impl fmt::Display for Pod<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({:x})", pod_name(self.member), self.member.id)
    }
}

/// One change. The numbers are indexes of pods.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    MoveLeader { from: usize, to: usize },
    Remove { pod: usize, leader: usize },
}

/// A member's name. An unstarted member has none, but the host of its peer URL begins with its pod
/// name.
fn pod_name(member: &Member) -> &str {
    let host = || member.peer_urls.first()?.split_once("://")?.1.split(['.', ':']).next();
    if member.name.is_empty() { host().unwrap_or_default() } else { &member.name }
}

/// The name of a pod's StatefulSet, and the pod's ordinal.
fn split_name(name: &str) -> (&str, Option<usize>) {
    let (name_prefix, digits) = name.rsplit_once('-').unwrap_or_default();
    (name_prefix, digits.parse::<usize>().ok().filter(|ordinal| ordinal.to_string() == digits))
}

/// Whether these pods, each as `NAME` or `NAME=URL`, are known to stay. Kubernetes leaves an
/// unresolved variable reference unexpanded, so any other value means that they are not known.
pub(super) fn none_removed(pods: &[String], target_size: usize) -> bool {
    let ordinal = |pod: &String| {
        let (_, ordinal) = split_name(pod.split('=').next()?);
        ordinal
    };
    !pods.is_empty() && pods.iter().all(|pod| ordinal(pod).is_some_and(|index| index < target_size))
}

/// The ordinal of each member. Fails unless their names can be those of one StatefulSet.
pub(super) fn ordinals(members: &[Member]) -> Result<Vec<usize>, String> {
    let mut set_name = None;
    let mut ordinals = Vec::new();
    for member in members {
        let name = pod_name(member);
        let (name_prefix, ordinal) = split_name(name);
        let is_same_set = *set_name.get_or_insert(name_prefix) == name_prefix;
        match ordinal {
            Some(ordinal) if is_same_set && !ordinals.contains(&ordinal) => ordinals.push(ordinal),
            _ => {
                let names: Vec<&str> = members.iter().map(pod_name).collect();
                return Err(format!(
                    "the members {names:?} are not named like the pods of one StatefulSet: NAME-0, NAME-1 and so on. \
                     Remove the others with `etcdctl member remove`"
                ));
            }
        }
    }
    Ok(ordinals)
}

/// The next step towards `target_size` members, or what blocks it. Some pod must have an ordinal of
/// `target_size` or more.
pub(super) fn next_step(pods: &[Pod<'_>], target_size: usize) -> Result<Step, String> {
    let position = |ordinal| pods.iter().position(|pod| pod.ordinal == ordinal);
    for ordinal in 0..target_size {
        let Some(pod) = position(ordinal).map(|index| &pods[index]) else {
            return Err(format!(
                "the member with the ordinal {ordinal} would stay, but has not joined"
            ));
        };
        match &pod.health {
            _ if pod.member.is_learner => {
                return Err(format!("{pod} would stay, but is still a learner"));
            }
            Health::Down(reason) | Health::Up { alarm: Some(reason), .. } => {
                return Err(format!("{pod} would stay, but is not healthy: {reason}"));
            }
            Health::Up { alarm: None, .. } => {}
        }
    }
    let is_leader = |pod: &Pod<'_>| matches!(pod.health, Health::Up { is_leader: true, .. });
    let leader = pods.iter().position(is_leader).ok_or("no member that answers is the leader")?;
    if pods[leader].ordinal >= target_size {
        return Ok(Step::MoveLeader { from: leader, to: position(0).expect("checked above") });
    }
    // Members that are down are removed first. The quorum could otherwise come to depend on them.
    let to_remove = pods.iter().enumerate().filter(|(_, pod)| pod.ordinal >= target_size);
    let first = to_remove
        .min_by_key(|(_, pod)| (matches!(pod.health, Health::Up { .. }), Reverse(pod.ordinal)));
    let (pod, _) = first.expect("a member has to go");
    Ok(Step::Remove { pod, leader })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Member {
        Member { name: name.to_owned(), ..Member::default() }
    }

    /// One letter for each ordinal: a leader, a follower, a member with an alarm, one that is down,
    /// a learner, or none.
    fn step(states: &str, target_size: usize) -> Result<Step, String> {
        let member = |(ordinal, state)| Member {
            is_learner: state == 'n',
            ..named(&format!("e-{ordinal}"))
        };
        let members: Vec<Member> = states.chars().enumerate().map(member).collect();
        let pods =
            members.iter().zip(states.chars()).enumerate().filter(|(_, (_, state))| *state != '-');
        let pods = pods.map(|(ordinal, (member, state))| {
            let health = match state {
                'd' | 'n' => Health::Down("timeout".to_owned()),
                _ => Health::Up {
                    is_leader: state == 'L',
                    alarm: (state == 'a').then(|| "NOSPACE".to_owned()),
                },
            };
            Pod { member, ordinal, health }
        });
        next_step(&pods.collect::<Vec<_>>(), target_size)
    }

    #[test]
    fn the_cluster_is_skipped_only_if_all_listed_pods_stay() {
        let stay = |pods: &[&str]| {
            none_removed(&pods.iter().map(|pod| (*pod).to_owned()).collect::<Vec<_>>(), 3)
        };
        assert!(stay(&["a-0=http://a-0.b-7:2380", "a-2"]));
        for pods in [&[][..], &["$(PODS)"], &[""], &["a-0", "a-3=http://a-1"], &["a-0", "b"]] {
            assert!(!stay(pods), "{pods:?}");
        }
    }

    #[test]
    fn the_leadership_moves_first_and_members_that_are_down_go_before_the_others() {
        assert_eq!(step("fffLf", 3), Ok(Step::MoveLeader { from: 3, to: 0 }));
        assert_eq!(step("fLfff", 3), Ok(Step::Remove { pod: 4, leader: 1 }));
        assert_eq!(step("Ldf", 1), Ok(Step::Remove { pod: 1, leader: 0 }));
    }

    #[test]
    fn nothing_changes_unless_all_that_stay_are_healthy_voters() {
        for (states, reason) in [
            ("Ldfff", "e-1 (0) would stay, but is not healthy: timeout"),
            ("Lfaff", "e-2 (0) would stay, but is not healthy: NOSPACE"),
            ("Lnfff", "e-1 (0) would stay, but is still a learner"),
            ("L-fff", "the member with the ordinal 1 would stay, but has not joined"),
            ("ffffd", "no member that answers is the leader"),
        ] {
            assert_eq!(step(states, 3), Err(reason.to_owned()));
        }
    }

    #[test]
    fn ordinals_are_those_of_one_stateful_set() {
        let unstarted =
            Member { peer_urls: vec!["https://a-b-10.a-b.svc:2380".to_owned()], ..named("") };
        assert_eq!(ordinals(&[named("a-b-0"), unstarted]), Ok(vec![0, 10]));
        for foreign_name in ["b-1", "a-0", "a-01", "a-+1", "a1", ""] {
            assert!(ordinals(&[named("a-0"), named(foreign_name)]).is_err(), "{foreign_name}");
        }
    }
}

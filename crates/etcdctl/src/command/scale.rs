//! The command `member scale`, which removes the members of a StatefulSet's last pods before a
//! scale-down deletes them.

mod plan;

use std::thread;
use std::time::{Duration, Instant};

use api::etcdserverpb::Member;
use client::{Client, Code};
use cobra::{Command, Flag, Kind};

use self::plan::{Health, Pod, Step};
use super::cluster::NO_URL;
use crate::exit::{ERROR, Exit};
use crate::session::{Action, Session};
use crate::{output, printable};

pub(crate) const COMMAND: Command<Action> = Command::<Action>::new(
    "scale <count>",
    "Removes the members whose ordinal is <count> or more",
    run,
)
.long(LONG)
.flags(FLAGS)
.extra();

#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    Flag::new("wait", Kind::Duration, "1m0s", "timeout for each step"),
    Flag::new("pods", Kind::List, "[]", "the current pods, in --initial-cluster format; if none is to be removed, the cluster is not contacted"),
];

const LONG: &str = "Removes the members whose ordinal is <count> or more, one at a time. The ordinal is the number at the\n\
                    end of a name such as etcd-4, in a StatefulSet. Run this before scaling the StatefulSet down.\n\n\
                    A member is removed only while all remaining members are healthy voters, and after leadership has\n\
                    moved to one of them. The command adds no members, and is safe to retry.\n";

/// The delay before a blocked step is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Why a step was not taken.
enum Failure {
    /// A transient failure.
    Transient(String),
    /// This needs an operator.
    Fatal(String),
}

impl Failure {
    fn of(context: &str, error: &client::Error) -> Self {
        let text = format!("{context}: {error}");
        match error.code() {
            Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument => {
                Self::Fatal(format!("{text}. Run this command as a user with the role root"))
            }
            _ => Self::Transient(text),
        }
    }
}

fn run(session: &mut Session) -> Result<(), Exit> {
    let target_size = read_target_size(session)?;
    let max_wait = session.input.duration("wait");
    session.configure(&[])?;
    if plan::none_removed(session.input.list("pods"), target_size) {
        output::line(&format!("No pod has an ordinal of {target_size} or more"));
        return Ok(());
    }
    let cluster = session.connect(session.endpoints()).map_err(|exit| {
        let cause = exit.message.unwrap_or_default();
        let advice = "Check the credentials, and that the cluster has a quorum";
        Exit::new(exit.code, format!("cannot connect: {cause}. {advice}. No member was removed"))
    })?;
    let cluster = cluster.with_timeout(session.timeout());
    let mut last_step_at = Instant::now();
    let mut last_reason = String::new();
    loop {
        let reason = match run_step(session, &cluster, target_size) {
            Ok(Some(message)) => {
                output::line(&printable::escape(&message));
                last_step_at = Instant::now();
                continue;
            }
            Ok(None) => {
                output::line(&format!(
                    "No member has an ordinal of {target_size} or more. This command adds no members"
                ));
                return Ok(());
            }
            Err(Failure::Transient(reason)) if last_step_at.elapsed() < max_wait => reason,
            Err(Failure::Transient(reason) | Failure::Fatal(reason)) => {
                let text = format!("{reason}. Keep all pods until this command has succeeded");
                return Err(Exit::new(ERROR, text).printable());
            }
        };
        if reason != last_reason {
            output::stderr(&format!("Waiting: {}\n", printable::escape(&reason)));
            last_reason = reason;
        }
        thread::sleep(RETRY_DELAY);
    }
}

fn read_target_size(session: &Session) -> Result<usize, Exit> {
    session.expect_args(1, "member scale needs the number of members that stay")?;
    match session.arg(0).parse::<usize>() {
        Ok(target_size) if target_size % 2 == 1 => Ok(target_size),
        Ok(target_size @ 2..) => Err(Exit::arguments(format!(
            "{target_size} members survive no more failures than {}; choose an odd number",
            target_size - 1
        ))),
        _ => Err(Exit::arguments(format!("{:?} is not a positive number", session.arg(0)))),
    }
}

/// Rereads the cluster's state, and makes one change. Returns what it has done, or `None` if
/// nothing is left to do.
fn run_step(
    session: &Session,
    cluster: &Client,
    target_size: usize,
) -> Result<Option<String>, Failure> {
    let list = session.wait(cluster.member_list());
    let list = list.map_err(|error| Failure::of("no member with a quorum answers", &error))?;
    let ordinals = plan::ordinals(&list.members).map_err(Failure::Fatal)?;
    if ordinals.iter().all(|ordinal| *ordinal < target_size) {
        return Ok(None);
    }
    let mut pods = Vec::new();
    let mut clients = Vec::new();
    for (member, ordinal) in list.members.iter().zip(ordinals) {
        let (health, client) = match check_health(session, cluster, member) {
            Ok((health, client)) => (health, Some(client)),
            Err(Failure::Transient(reason)) => (Health::Down(reason), None),
            Err(fatal) => return Err(fatal),
        };
        pods.push(Pod { member, ordinal, health });
        clients.push(client);
    }
    let client_at =
        |index: usize| clients[index].as_ref().expect("the plan asks only members that answer");
    match plan::next_step(&pods, target_size).map_err(Failure::Transient)? {
        Step::MoveLeader { from, to } => {
            let change = format!("the leadership from {} to {}", pods[from], pods[to]);
            let moved = session.wait(client_at(from).move_leader(pods[to].member.id));
            moved.map_err(|error| Failure::of(&format!("cannot move {change}"), &error))?;
            Ok(Some(format!("Moved {change}")))
        }
        Step::Remove { pod, leader } => {
            let pod = &pods[pod];
            let removed = session.wait(client_at(leader).member_remove(pod.member.id));
            removed.map_err(|error| Failure::of(&format!("cannot remove {pod} yet"), &error))?;
            Ok(Some(format!("Removed {pod}")))
        }
    }
}

/// Queries a member's health, at the first of its client URLs that reaches it.
fn check_health(
    session: &Session,
    cluster: &Client,
    member: &Member,
) -> Result<(Health, Client), Failure> {
    let has_started = !member.is_learner && !member.client_urls.is_empty();
    let reason = if has_started { format!("it {NO_URL}") } else { "it has not started".to_owned() };
    let mut result = Err(Failure::Transient(reason));
    if member.is_learner {
        return result;
    }
    for url in &cluster.urls_of(member) {
        result = check_health_at(session, member.id, url);
        if !matches!(result, Err(Failure::Transient(_))) {
            break;
        }
    }
    result
}

fn check_health_at(session: &Session, id: u64, url: &str) -> Result<(Health, Client), Failure> {
    let client = session.client_at(url);
    let client = client.map_err(|exit| {
        Failure::Transient(format!("{url}: {}", exit.message.unwrap_or_default()))
    })?;
    // This read is linearizable, so the member has caught up with a quorum.
    let list = session.wait(client.member_list()).map_err(|error| Failure::of(url, &error))?;
    let status = session.wait(client.status(url)).map_err(|error| Failure::of(url, &error))?;
    // A URL may be that of a service for all members.
    if [list.header, status.header]
        .iter()
        .any(|header| header.is_none_or(|header| header.member_id != id))
    {
        return Err(Failure::Transient(format!("another member answers at {url}")));
    }
    let alarm = status.errors.into_iter().next();
    Ok((Health::Up { is_leader: status.leader == id, alarm }, client))
}

//! Predicts whether quorate would refuse the settings of the members that still run etcd. The
//! server itself judges each member's command line.

use std::collections::BTreeMap;
use std::path::Path;

use super::checks::Check;
use super::steps::{Server, Step};
use crate::command::migrate::hashes::Replica as _;
use crate::command::migrate::members::Node;
use crate::server_binary::{self, Problem};

const NAME: &str = "quorate accepts the settings";
const REMEDY: &str = "quorate does not start with these settings, because etcd ignores or misreads them, or because their feature is gone. Correct them, restart etcd with them, and check that its clients still work.";

/// `None` if no member runs etcd.
pub(super) async fn check(nodes: &[Node], steps: &[Step]) -> Option<Check> {
    let runs_etcd = |node: &&Node| {
        let id = format!("{:x}", node.member.id);
        steps.iter().any(|step| step.id == id && matches!(step.server, Server::Etcd { .. }))
    };
    let nodes: Vec<&Node> = nodes.iter().filter(runs_etcd).collect();
    if nodes.is_empty() {
        return None;
    }
    let server = server_binary::find();
    let mut check = Check::new(NAME, []);
    let mut unknown = BTreeMap::<String, Vec<String>>::new();
    for node in nodes {
        let name = node.name();
        match refusal(server.as_deref(), node.command_line().await) {
            Ok(refusal) => check.problems.extend(refusal.map(|reason| format!("{name}: {reason}"))),
            Err(reason) => unknown.entry(reason).or_default().push(name),
        }
    }
    check.unknown.extend(unknown.into_iter().map(|(reason, mut names)| {
        names.sort_unstable();
        format!("{}: {reason}; run `etcdctl doctor config` on each machine", names.join(", "))
    }));
    check.remedy = (!check.problems.is_empty()).then(|| REMEDY.to_owned());
    Some(check)
}

/// Why the server would refuse this command line, if it would. The error says why that is unknown.
fn refusal(
    server: Option<&Path>,
    command_line: Option<Vec<String>>,
) -> Result<Option<String>, String> {
    let server = server.ok_or(server_binary::NOT_FOUND)?;
    let mut arguments = command_line.ok_or("the command line is not served")?;
    // This takes the place of the member's binary.
    arguments.splice(..arguments.len().min(1), ["--remote".to_owned()]);
    let output = server_binary::check_config(&mut server_binary::command(server), &arguments)?;
    match output.problems.into_iter().next() {
        Some(Problem { stops_start: false, message, .. }) => Err(message),
        problem => Ok(problem.map(|problem| problem.message)),
    }
}

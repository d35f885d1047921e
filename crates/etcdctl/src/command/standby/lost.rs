//! The command `standby lost`, which lists the writes that only the members of the primary site
//! have.

use api::mvccpb::KeyValue;
use client::mirror::Syncer;
use client::{Client, EventType};
use cobra::Command;
use gotext::quote;
use standby::lost::{LostWrites, OldMember};
use standby::takeover::Plan;
use tokio::time::timeout;

use super::failure;
use crate::advice::access_variables;
use crate::exit::Exit;
use crate::session::{Action, Session};
use crate::{output, printable};

pub(super) const COMMAND: Command<Action> = Command::<Action>::new(
    "lost <old cluster id> <revision> [<standby id>]",
    "Lists the writes lost in a failover, from the old members in --endpoints",
    run,
)
.long(LONG);

const LONG: &str = "Lists the puts and deletions after <revision> on the most up-to-date old member in --endpoints.\n\
                    `standby takeover` and `standby status` print the arguments. The command changes nothing.\n\n\
                    The list is reported as complete only if the old members have a quorum, and still list the standby that took over.\n";

const USAGE: &str = "standby lost needs the old cluster's id, a revision and a standby's id, as `etcdctl standby status` prints them";
const NO_READABLE_MEMBER: &str = "no old member can be read. They need a quorum for a login, and to serve after a restart, so start a majority. \
                          If that is impossible, `etcdutl dump-logs DATA_DIR` prints the last writes in a member's log. A start with \
                          --force-new-cluster on a copy of the directory serves them, but not writes that only other voters have";

/// Explains how to run this command after a failover.
pub(super) fn advice(session: &Session, plan: &Plan) -> String {
    let Plan { old_cluster_id, kept_revision, source: source_standby_id, left_behind, .. } = plan;
    let voters = left_behind.iter().filter(|member| !member.is_learner);
    let urls: Vec<&str> =
        voters.flat_map(|member| &member.client_urls).map(String::as_str).collect();
    // Old plans do not record the old members.
    let endpoints = if urls.is_empty() { "OLD_MEMBERS".to_owned() } else { urls.join(",") };
    let args = format!("standby lost {old_cluster_id:x} {kept_revision} {source_standby_id:x}");
    let command = doctor::command_at(&endpoints, &access_variables(&session.input), &args);
    format!("To list the lost writes: {command}")
}

fn run(session: &mut Session) -> Result<(), Exit> {
    let Arguments { cluster_id, failover_revision, source_standby_id } =
        arguments(session).ok_or_else(|| Exit::arguments(USAGE))?;
    session.configure(&[])?;
    let (reports, clients): (Vec<OldMember>, Vec<Client>) =
        query_all(session, cluster_id)?.into_iter().unzip();
    let assessment = LostWrites::new(&reports, failover_revision, source_standby_id)
        .ok_or_else(|| failure(NO_READABLE_MEMBER))?;
    let last_revision = reports[assessment.old_member].revision;
    if last_revision > failover_revision {
        print_writes(session, &clients[assessment.old_member], failover_revision, last_revision)?;
    }
    print_notice(&match assessment.is_proved {
        true if last_revision > failover_revision => {
            format!("The old cluster ends at revision {last_revision} so far")
        }
        true => format!("These members have no write after revision {failover_revision}"),
        false => format!("This command sees only the revisions up to {last_revision}"),
    });
    assessment.doubts.iter().for_each(|warning| print_notice(&format!("Warning: {warning}")));
    print_notice(
        "Changes of leases, users and roles have no revision, so this command does not list them",
    );
    // An empty list with exit code 0 would imply that nothing was lost.
    if last_revision <= failover_revision && assessment.is_suspect() {
        return Err(failure("it is not known which writes are lost; the lines above say why"));
    }
    Ok(())
}

struct Arguments {
    /// The ID of the old cluster.
    cluster_id: u64,
    /// The last revision that survived the failover.
    failover_revision: i64,
    /// The ID of the standby whose data the new cluster started from.
    source_standby_id: Option<u64>,
}

fn arguments(session: &Session) -> Option<Arguments> {
    let id = |index| u64::from_str_radix(&session.arg(index), 16).ok();
    let source_standby_id = match session.args().len() {
        2 => None,
        3 => Some(id(2)?),
        _ => return None,
    };
    let failover_revision = session.arg(1).parse::<i64>().ok().filter(|revision| *revision > 0)?;
    Some(Arguments { cluster_id: id(0)?, failover_revision, source_standby_id })
}

/// Prints a line that is not part of the list.
fn print_notice(line: &str) {
    output::stderr(&(printable::escape(line) + "\n"));
}

/// The endpoints that respond, each with a client.
fn query_all(session: &Session, cluster_id: u64) -> Result<Vec<(OldMember, Client)>, Exit> {
    let mut reports = Vec::new();
    for endpoint in session.endpoints() {
        let result = session.outdated_client_at(endpoint).and_then(|client| {
            let status = session.wait(client.status(endpoint))?;
            Ok((status.header.unwrap_or_default(), client))
        });
        match result {
            Ok((header, client)) if header.cluster_id == cluster_id => {
                let current = session.wait(read_linearizable_state(&client));
                let revision = current.as_ref().map_or(header.revision, |(revision, _)| *revision);
                let members = current.map(|(_, members)| members);
                reports.push((OldMember { name: endpoint.clone(), revision, members }, client));
            }
            Ok(_) => {
                return Err(failure(format!(
                    "{endpoint} is not in the cluster {cluster_id:x}. Give the old members in --endpoints"
                )));
            }
            Err(exit) => {
                let reason = exit.message.unwrap_or_default();
                print_notice(&format!(
                    "{endpoint} gives no answer or no login, and may have more: {reason}"
                ));
            }
        }
    }
    Ok(reports)
}

/// The revision and the IDs of the members after a linearizable read.
async fn read_linearizable_state(client: &Client) -> Option<(i64, Vec<u64>)> {
    let revision = client.get("health").await.ok()?.header?.revision;
    let list = client.member_list_serializable().await.ok()?;
    Some((revision, list.members.iter().map(|member| member.id).collect()))
}

fn print_writes(
    session: &Session,
    client: &Client,
    failover_revision: i64,
    last_revision: i64,
) -> Result<(), Exit> {
    print_notice(&format!(
        "Only the old members have the revisions {} to {last_revision}",
        failover_revision + 1
    ));
    if session.wait(print_events(session, client, failover_revision, last_revision))? {
        return Ok(());
    }
    print_notice(
        "Their history is compacted. Deletions and earlier values are missing from this list of changed keys",
    );
    Ok(session.wait(print_changed_keys(client, failover_revision, last_revision))?)
}

/// Prints the events after `failover_revision`, at least up to `last_revision`. Returns false if
/// they are compacted.
async fn print_events(
    session: &Session,
    client: &Client,
    failover_revision: i64,
    last_revision: i64,
) -> Result<bool, Exit> {
    let mut watcher = client.watch("").prefix().start_revision(failover_revision + 1).await?;
    let mut printed_revision = failover_revision;
    while printed_revision < last_revision {
        let response = match timeout(session.timeout(), watcher.next()).await {
            Ok(Some(Err(client::Error::Compacted { .. }))) => return Ok(false),
            Ok(Some(response)) => response?,
            Ok(None) | Err(_) => {
                return Err(failure(format!(
                    "the list breaks off after revision {printed_revision}. Check the member, or raise --command-timeout"
                )));
            }
        };
        for event in &response.events {
            let Some(kv) = &event.kv else { continue };
            print(event.r#type(), kv);
            printed_revision = kv.mod_revision;
        }
    }
    Ok(true)
}

async fn print_changed_keys(
    client: &Client,
    failover_revision: i64,
    last_revision: i64,
) -> client::Result<()> {
    let mut syncer = Syncer::new(client, "").revision(last_revision).serializable();
    let mut pages = syncer.sync_base().await?;
    while let Some(page) = pages.next().await? {
        page.kvs
            .iter()
            .filter(|kv| kv.mod_revision > failover_revision)
            .for_each(|kv| print(EventType::Put, kv));
    }
    Ok(())
}

fn print(kind: EventType, KeyValue { mod_revision, key, value, .. }: &KeyValue) {
    output::line(&match kind {
        EventType::Put => format!("{mod_revision} put {} {}", quote(key), quote(value)),
        EventType::Delete => format!("{mod_revision} del {}", quote(key)),
    });
}

//! The command `standby lost`, which lists the writes that only the members of the first site have.

use api::mvccpb::KeyValue;
use client::{Client, EventType};
use cluster::standby::takeover::Plan;
use cobra::Command;
use gotext::quote;
use tokio::time::timeout;

use super::failure;
use crate::exit::Exit;
use crate::session::{Action, Session};
use crate::{output, printable};

pub(super) const COMMAND: Command<Action> = Command::<Action>::new(
    "lost <old cluster id> <revision>",
    "Lists the writes that a takeover has left on the old members in --endpoints",
    run,
)
.long(LONG);

const LONG: &str = "Lists the puts and deletions after <revision> on the most recent of the old members in --endpoints.\n\
                    `standby takeover` and `standby status` print both arguments. The command changes nothing.\n";

/// The keys in one answer, if the history is compacted.
const PAGE_KEYS: i64 = 500;

/// Says how to run this command after a takeover.
pub(super) fn advice(plan: &Plan) -> String {
    let Plan { old_cluster_id, kept_revision, .. } = plan;
    format!(
        "To list the lost writes: etcdctl --endpoints=OLD_MEMBERS standby lost {old_cluster_id:x} {kept_revision}"
    )
}

fn run(session: &mut Session) -> Result<(), Exit> {
    const USAGE: &str = "standby lost needs the old cluster's id and a revision, as `etcdctl standby status` prints them";
    session.expect_args(2, USAGE)?;
    let cluster_id = u64::from_str_radix(&session.arg(0), 16).ok();
    let kept = session.arg(1).parse::<i64>().ok().filter(|revision| *revision > 0);
    let (cluster_id, kept) = cluster_id.zip(kept).ok_or_else(|| Exit::arguments(USAGE))?;
    session.configure(&[])?;
    let (last, client) = most_recent(session, cluster_id)?;
    if last <= kept {
        output::stderr(&format!("These members have no write after revision {kept}\n"));
        return Ok(());
    }
    output::stderr(&format!("Only the old members have the revisions {} to {last}\n", kept + 1));
    if session.wait(print_events(session, &client, kept, last))? {
        return Ok(());
    }
    output::stderr(
        "Their history is compacted. Deletions and earlier values are missing from this list of changed keys\n",
    );
    Ok(session.wait(print_changed_keys(&client, kept, last))?)
}

/// The highest revision among the endpoints, and a client of the member that has it.
fn most_recent(session: &Session, cluster_id: u64) -> Result<(i64, Client), Exit> {
    let mut found = Vec::new();
    for endpoint in session.endpoints() {
        let asked = session.client_at(endpoint).and_then(|client| {
            let status = session.wait(client.status(endpoint))?;
            Ok((status.header.unwrap_or_default(), client))
        });
        match asked {
            Ok((header, client)) if header.cluster_id == cluster_id => {
                found.push((header.revision, client))
            }
            Ok(_) => {
                return Err(failure(format!(
                    "{endpoint} is not in the cluster {cluster_id:x}. Give the old members in --endpoints"
                )));
            }
            Err(exit) => {
                let why = exit.message.unwrap_or_default();
                let line =
                    format!("{endpoint} gives no answer or no login, and may have more: {why}");
                output::stderr(&(printable::escape(&line) + "\n"));
            }
        }
    }
    found.into_iter().max_by_key(|(revision, _)| *revision).ok_or_else(|| {
        failure("no old member can be read. They need a quorum for a login, and to serve after a restart. Start a majority, or start one with --force-new-cluster on a copy of its data directory")
    })
}

/// Prints the events after `kept`, at least up to `last`. Returns false if they are compacted.
async fn print_events(
    session: &Session,
    client: &Client,
    kept: i64,
    last: i64,
) -> Result<bool, Exit> {
    let mut watcher = client.watch("").prefix().start_revision(kept + 1).await?;
    let mut printed = kept;
    while printed < last {
        let response = match timeout(session.timeout(), watcher.next()).await {
            Ok(Some(Err(client::Error::Compacted { .. }))) => return Ok(false),
            Ok(Some(response)) => response?,
            Ok(None) | Err(_) => {
                return Err(failure(format!(
                    "the list breaks off after revision {printed}. Check the member, or raise --command-timeout"
                )));
            }
        };
        for event in &response.events {
            let Some(kv) = &event.kv else { continue };
            print(event.r#type(), kv);
            printed = kv.mod_revision;
        }
    }
    Ok(true)
}

async fn print_changed_keys(client: &Client, kept: i64, last: i64) -> client::Result<()> {
    let mut from = vec![0];
    loop {
        let page =
            client.get(from).from_key().revision(last).serializable().limit(PAGE_KEYS).await?;
        page.kvs
            .iter()
            .filter(|kv| kv.mod_revision > kept)
            .for_each(|kv| print(EventType::Put, kv));
        let Some(end) = page.kvs.last().filter(|_| page.more) else { return Ok(()) };
        from = [&end.key[..], &[0]].concat();
    }
}

fn print(kind: EventType, KeyValue { mod_revision, key, value, .. }: &KeyValue) {
    output::line(&match kind {
        EventType::Put => format!("{mod_revision} put {} {}", quote(key), quote(value)),
        EventType::Delete => format!("{mod_revision} del {}", quote(key)),
    });
}

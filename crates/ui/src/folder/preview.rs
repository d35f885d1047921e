//! Finds out what a plan would do at the current revision, without writing.

use futures_util::future::try_join;
use serde::Serialize;
use serde_json::json;

use super::plan::{Action, Counts, Operation, Plan};
use super::plans::Plans;
use super::walk::{BatchIterator, Item};
use super::{LISTED_KEYS_MAX, Progress, keys};
use crate::error::{Code, Result};
use crate::reply::Sink;
use crate::store::{KeySpan, Store};
use crate::wire::Key;

/// A key that a preview names.
#[derive(Debug, Serialize)]
struct PreviewEntry {
    #[serde(flatten)]
    key: Key,
    target: Option<Key>,
    action: Action,
}

impl From<&Item> for PreviewEntry {
    fn from(item: &Item) -> Self {
        let key = Key(item.source.key.clone());
        let target = item.target.clone().map(Key);
        Self { key, target, action: item.action }
    }
}

/// The size of a plan.
struct PlanSize {
    keys: u64,
    /// The action of every key, if it is known without looking at each.
    action: Option<Action>,
}

pub(crate) async fn preview(
    store: &Store,
    plans: &Plans,
    mut plan: Plan,
    sink: &Sink,
) -> Result<()> {
    let PlanSize { keys: key_count, action } = measure(store, &mut plan).await?;
    let mut counts = Counts::default();
    let mut sample = Vec::new();
    let mut conflicts = Vec::new();
    let mut progress = Progress::start(sink, "preview", key_count);
    let mut batches = BatchIterator::new(store, &plan, plan.revision);
    while action.is_none() || sample.len() < LISTED_KEYS_MAX {
        let Some(batch) = batches.next().await? else { break };
        for item in &batch.items {
            counts.add(item.action, 1);
            if sample.len() < LISTED_KEYS_MAX {
                sample.push(PreviewEntry::from(item));
            }
            if item.action == Action::Conflict && conflicts.len() < LISTED_KEYS_MAX {
                conflicts.push(PreviewEntry::from(item));
            }
        }
        progress.update(counts.total());
    }
    drop(batches);
    match action {
        Some(action) => plan.counts.add(action, key_count),
        None => plan.counts = counts,
    }
    let mut line = json!({
        "type": "preview",
        "operation": plan.operation,
        "revision": plan.revision,
        "source": Key(plan.source.clone()),
        "target": plan.target.clone().map(Key),
        "keys": key_count,
        "counts": plan.counts,
        "sample": sample,
        "conflicts": conflicts,
        "notes": notes(&plan),
    });
    let plan_id = if plan.operation == Operation::Export { None } else { Some(plans.insert(plan)) };
    line["plan"] = json!(plan_id);
    sink.line(line).await;
    Ok(())
}

/// Fixes the plan's revision, and counts its keys.
async fn measure(store: &Store, plan: &mut Plan) -> Result<PlanSize> {
    let source = KeySpan::of_prefix(&plan.source);
    let first_key = match &plan.file {
        Some(file) => file.entries.first().and_then(|entry| plan.target_of(&entry.key)),
        None => Some(source.start.clone()),
    };
    let first_key = first_key.ok_or_else(|| Code::Invalid.with_message("The file has no keys."))?;
    let header = store.header(&first_key).await?;
    plan.revision = header.revision;
    let count = async |span: KeySpan| -> Result<u64> {
        Ok(store.count(&span, header.revision).await?.count.unsigned_abs())
    };
    Ok(match (&plan.file, &plan.target) {
        (Some(file), _) => PlanSize { keys: file.entries.len() as u64, action: None },
        (None, Some(target)) => {
            let (keys, existing) =
                try_join(count(source), count(KeySpan::of_prefix(target))).await?;
            PlanSize { keys, action: if existing == 0 { Some(Action::Create) } else { None } }
        }
        (None, None) => {
            let action =
                if plan.operation == Operation::Export { Action::Export } else { Action::Delete };
            PlanSize { keys: count(source).await?, action: Some(action) }
        }
    })
}

/// What the user should know before applying the plan.
fn notes(plan: &Plan) -> Vec<String> {
    let mut notes = Vec::new();
    if plan.counts.conflict > 0 {
        let conflicts = keys(plan.counts.conflict);
        notes.push(format!("Already in the target with another value or lease: {conflicts}."));
    }
    let is_reimport = plan.file.is_some() && plan.target.as_ref() == Some(&plan.source);
    if is_reimport && plan.counts.create > 0 {
        let created = keys(plan.counts.create);
        notes.push(format!(
            "Missing here, and perhaps deleted since the export: {created}. The import creates them."
        ));
    }
    let leased =
        plan.file.iter().flat_map(|file| &file.entries).filter(|entry| entry.has_lease).count();
    if leased > 0 {
        let leased = keys(leased as u64);
        notes.push(format!(
            "Exported with a lease: {leased}. Keys that the import creates do not expire."
        ));
    }
    notes
}

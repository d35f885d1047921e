//! Lists the timelines of a store.

use crate::{Error, Result, Store, Timeline, TimelineId};

/// What a store holds.
#[derive(Debug)]
pub struct Catalog {
    /// The timelines, oldest first. There is at least one.
    pub timelines: Vec<Timeline>,
}

impl Catalog {
    /// Loads all timelines, or only the one with this number.
    ///
    /// # Errors
    /// If the store fails, or has no such timeline. Lost objects are not errors, but
    /// [`Timeline::problems`].
    pub async fn load(store: &Store, number: Option<u64>) -> Result<Self> {
        let mut timelines = Self::load_all(store, number).await?;
        timelines.retain(|timeline| timeline.has_data);
        if timelines.is_empty() {
            return Err(nothing_found(store, number));
        }
        Ok(Self { timelines })
    }

    /// Also returns the fully pruned timelines, of which only the prune marker remains.
    pub(crate) async fn load_all(store: &Store, number: Option<u64>) -> Result<Vec<Timeline>> {
        let mut timelines = Vec::new();
        for id in timeline_ids(store).await? {
            if number.is_none_or(|number| number == id.number) {
                timelines.push(Timeline::load(store, id).await?);
            }
        }
        timelines.retain(|timeline| !timeline.objects.is_empty());
        if timelines.is_empty() { Err(nothing_found(store, number)) } else { Ok(timelines) }
    }
}

fn nothing_found(store: &Store, number: Option<u64>) -> Error {
    let name = store.name();
    let arguments = store.arguments();
    Error::Rejected(match number {
        Some(number) => {
            format!(
                "the store has no timeline {number}. `etcdutl backup list {arguments}` shows them"
            )
        }
        None => {
            format!(
                "the store has no backup: {name:?}. Check the name. `etcdutl backup follow {arguments}` makes one"
            )
        }
    })
}

/// The timelines of a store, oldest first.
pub(crate) async fn timeline_ids(store: &Store) -> Result<Vec<TimelineId>> {
    let directories = store.directories().await?;
    let mut ids = Vec::from_iter(directories.iter().filter_map(|dir| TimelineId::parse(dir)));
    ids.sort_unstable();
    Ok(ids)
}

//! Removes what killed backup processes have left: the parts of bases that were never completed,
//! and temporary files.

use crate::name::{Kind, Name};
use crate::store::Span;
use crate::{Result, Store, Timeline, TimelineId};

/// Only the owner of the store may call this, and not while it uploads a base.
pub(crate) async fn remove(store: &Store, id: TimelineId) -> Result {
    let timeline = Timeline::load_head(store, id).await?;
    let Some(head) = &timeline.head else { return Ok(()) };
    // The head names each base that was completed since this one, even if the store has lost its
    // metadata.
    let since = head.bases.iter().rev().nth(1).copied();
    let since = since.or(head.bases.first().copied()).unwrap_or_default();
    let span = Span::new(Kind::Part, since.revision..=timeline.revision_max());
    let parts = store.list_spans(id, &[span]).await?;
    let mut marks = Vec::new();
    for part in parts.entries(Name::Part(since, 0)) {
        let mark = part?.name.mark();
        if marks.last() != Some(&mark) {
            marks.push(mark);
        }
    }
    // The previous owner's last write may still complete the newest.
    marks.pop();
    for mark in marks.into_iter().filter(|mark| !head.bases.contains(mark)) {
        if store.exists(&id.path(Name::Base(mark))).await? {
            continue;
        }
        for part in parts.entries(Name::Part(mark, 0)) {
            let name = part?.name;
            if name.mark() != mark {
                break;
            }
            store.delete(&id.path(name)).await?;
        }
    }
    store.remove_temporary_files().await
}

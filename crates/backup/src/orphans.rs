//! Removes what killed backup processes have left: the parts of bases that were never completed,
//! and temporary files.

use crate::name::{ObjectKind, ObjectName};
use crate::store::ObjectRange;
use crate::{RestorePoint, Result, Store, Timeline, TimelineId};

/// Only the owner of the store may call this, and not while it uploads a base.
pub(crate) async fn remove(store: &Store, id: TimelineId) -> Result {
    let timeline = Timeline::load_head(store, id).await?;
    let Some(head) = &timeline.head else { return Ok(()) };
    // The head names each base that was completed since this one, even if the store has lost its
    // metadata.
    let since = match head.base_snapshots[..] {
        [.., second_newest, _] => second_newest,
        [only] => only,
        [] => RestorePoint::default(),
    };
    let object_range = ObjectRange::new(ObjectKind::Part, since.revision..=timeline.revision_max());
    let parts = store.list_ranges(id, &[object_range]).await?;
    let mut points = Vec::new();
    for part in parts.entries(ObjectName::Part(since, 0)) {
        let point = part?.name.restore_point();
        if points.last() != Some(&point) {
            points.push(point);
        }
    }
    // The previous owner's last write may still complete the newest.
    points.pop();
    for point in points.into_iter().filter(|point| !head.base_snapshots.contains(point)) {
        if store.exists(&id.path(ObjectName::BaseSnapshot(point))).await? {
            continue;
        }
        for part in parts.entries(ObjectName::Part(point, 0)) {
            let name = part?.name;
            if name.restore_point() != point {
                break;
            }
            store.delete(&id.path(name)).await?;
        }
    }
    store.remove_temporary_files().await
}

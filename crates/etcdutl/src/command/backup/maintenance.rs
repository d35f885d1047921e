//! The commands `backup list` and `backup prune`.

use std::time::Duration;

use backup::{BaseSnapshot, Catalog, Error, MergeStats, Pruned, Timeline, format_time};
use cobra::Input;
use serde_json::{Value, json};

use super::{Session, age, invalid, retention};
use crate::command::Out;
use crate::failure::{Failure, Result};

pub(crate) fn list(input: &Input, out: Out<'_>) -> Result {
    let max_age = if input.changed("max-age") { Some(age(input, "max-age")?) } else { None };
    let session = Session::open(input)?;
    let catalog = session.catalog()?;
    for timeline in &catalog.timelines {
        if session.is_json {
            writeln!(out, "{}", timeline_json(timeline))?;
        } else {
            write_timeline(out, timeline)?;
        }
    }
    fail_for_problems(&catalog, &[])?;
    if let Some(max_age) = max_age {
        check_age(&catalog, max_age)?;
    }
    Ok(())
}

fn timeline_json(timeline: &Timeline) -> Value {
    let snapshot = |snapshot: &BaseSnapshot| {
        let last_restorable = timeline.last_restorable_point(snapshot);
        json!({
            "revision": snapshot.restore_point.revision,
            "time": format_time(snapshot.restore_point.first_seen_at),
            "bytes": snapshot.bytes,
            "recipients": snapshot.recipients,
            "last_revision": last_restorable.revision,
            "last_time": format_time(last_restorable.current_until.max(snapshot.restore_point.first_seen_at)),
        })
    };
    json!({
        "timeline": timeline.id.number,
        "cluster_id": format!("{:x}", timeline.id.cluster),
        "reason": timeline.reason(),
        "bases": Vec::from_iter(timeline.base_snapshots.iter().map(snapshot)),
    })
}

fn write_timeline(out: Out<'_>, timeline: &Timeline) -> Result {
    write!(out, "Timeline {} of cluster {:x}", timeline.id.number, timeline.id.cluster)?;
    match timeline.reason() {
        "" => writeln!(out)?,
        reason => writeln!(out, " (started: {})", reason.replace(char::is_control, " "))?,
    }
    let is_encrypted =
        timeline.base_snapshots.iter().any(|snapshot| !snapshot.recipients.is_empty());
    let row = |snapshot: &BaseSnapshot| {
        let last_restorable = timeline.last_restorable_point(snapshot);
        let revisions =
            format!("{} to {}", snapshot.restore_point.revision, last_restorable.revision);
        let [from, to] = [
            snapshot.restore_point.first_seen_at,
            last_restorable.current_until.max(snapshot.restore_point.first_seen_at),
        ]
        .map(format_time);
        let keys = Vec::from_iter(
            snapshot.recipients.iter().map(|label| format!("{}...", label.escape_debug())),
        );
        let keys = if keys.is_empty() { "not encrypted".to_owned() } else { keys.join(" ") };
        let mut cells = vec![gotext::size(snapshot.bytes), revisions, from, to];
        if is_encrypted {
            cells.push(keys);
        }
        cells
    };
    let rows = Vec::from_iter(timeline.base_snapshots.iter().map(row));
    if rows.is_empty() {
        return Ok(writeln!(out, "It has no complete base, so it cannot be restored.")?);
    }
    let mut header = vec!["base", "restores revisions", "from", "to"];
    if is_encrypted {
        header.push("encrypted to");
    }
    Ok(write!(out, "{}", gotext::table(&header, &rows))?)
}

fn check_age(catalog: &Catalog, max_age: Duration) -> Result {
    // A timeline with a lost object has failed the command already, so each base reaches the end.
    let restorable =
        catalog.timelines.iter().filter(|timeline| !timeline.base_snapshots.is_empty());
    let ends = restorable.map(Timeline::idle_until);
    let problem = match ends.max() {
        Some(end) if Duration::from_nanos(backup::now().abs_diff(end)) <= max_age => return Ok(()),
        Some(end) => format!("the backup ends at {}", format_time(end)),
        None => "the backup has no base".to_owned(),
    };
    Err(Failure::new(problem).with_advice("Check that the follower runs, and read its log."))
}

pub(super) fn fail_for_problems(catalog: &Catalog, extra_problems: &[Error]) -> Result {
    let problems =
        catalog.timelines.iter().flat_map(|timeline| &timeline.problems).chain(extra_problems);
    let lines = Vec::from_iter(problems.map(|problem| format!("\n  {problem}")));
    if lines.is_empty() {
        return Ok(());
    }
    let newest_point_advice = match catalog.timelines.last().filter(|last| last.can_restore_end(extra_problems)) {
        Some(timeline) => format!(
            "The newest point, revision {} of timeline {}, needs none of these pieces and can be restored.",
            timeline.end().revision,
            timeline.id.number
        ),
        None => "The newest point cannot be restored. Put the pieces back from a copy. Or move damaged ones out of the \
                 store and restart the follower, which takes a new base."
            .to_owned(),
    };
    Err(Failure::new(format!("the backup has lost pieces:{}", lines.concat())).with_advice(&newest_point_advice).with_advice(
        "Points before a lost piece, and from the next base on, can still be restored. This error ends when the pieces \
         are back, or when `backup prune` has removed the time in which they lie.",
    ))
}

pub(crate) fn prune(input: &Input, out: Out<'_>) -> Result {
    let retention = retention(input, Duration::MAX)?;
    if let Some(doubt) = super::doubt_about_keep(input) {
        return Err(invalid("keep", doubt));
    }
    let merge_after = age(input, "merge-after")?.as_nanos().try_into().unwrap_or(i64::MAX);
    let dropped_timelines = input.list("drop-timeline");
    let dropped_timelines = dropped_timelines
        .iter()
        .map(|number| number.parse())
        .collect::<std::result::Result<Vec<u64>, _>>();
    let dropped_timelines = dropped_timelines
        .map_err(|_| invalid("drop-timeline", "it must be the number of a timeline"))?;
    let session = Session::open(input)?;
    let dry_run = input.bool("dry-run");
    let Pruned { objects, bytes, timelines, diverged } = session.wait(backup::prune(
        &session.store,
        &dropped_timelines,
        retention,
        backup::now(),
        dry_run,
    ))?;
    if !session.is_json {
        let verb = if dry_run { "Would remove" } else { "Removed" };
        writeln!(out, "{verb} {objects} objects with {}.", gotext::size(bytes))?;
        for number in &timelines {
            writeln!(out, "{verb} all of timeline {number}.")?;
        }
        for number in dropped_timelines.iter().filter(|number| !timelines.contains(number)) {
            writeln!(
                out,
                "Timeline {number} does not go completely, since --keep or --keep-daily still needs it."
            )?;
        }
        for backup::DivergedTimeline { number, last_revision: revision } in &diverged {
            writeln!(
                out,
                "Timeline {number} stays, up to revision {revision}: the next one does not continue its history, so the \
                 cluster may have lost data. Once you have checked that, pass --drop-timeline {number}."
            )?;
        }
    }
    let before = backup::now().saturating_sub(merge_after);
    let MergeStats { removed, written } =
        session.wait(backup::merge(&session.store, None, before, dry_run))?;
    let is_versioned = session.store.is_versioned();
    if session.is_json {
        let result = json!({
            "objects": objects,
            "bytes": bytes,
            "removed_timelines": timelines,
            "spared_timelines": Vec::from_iter(diverged.iter().map(|timeline| timeline.number)),
            "merged_segments": removed,
            "written_segments": written,
            "keeps_versions": is_versioned,
        });
        return Ok(writeln!(out, "{result}")?);
    }
    if removed > 0 {
        let verb = if dry_run { "Would merge" } else { "Merged" };
        writeln!(out, "{verb} {removed} segments into {}.", written.max(1))?;
    }
    if is_versioned {
        writeln!(
            out,
            "The bucket keeps versions, so no space is freed until a lifecycle rule expires them."
        )?;
    }
    Ok(())
}

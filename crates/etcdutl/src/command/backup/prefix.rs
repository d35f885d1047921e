//! The command `backup restore-prefix`.

use std::io;

use backup::{
    Action, Counts, Difference, LaterWrites, PointSpec, PrefixOptions, PrefixRestore, Scope,
};
use cobra::Input;
use serde_json::json;

use super::follow::{client_config, with_environment};
use super::search::{kv_json, kv_text};
use super::{Session, invalid, point, work_dir};
use crate::command::Out;
use crate::failure::{Failure, Result};
use crate::log;

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let (at, scope) = recovery_point(input)?;
    let previewed = previewed(input)?;
    let work_dir = work_dir(input);
    let options = PrefixOptions {
        prefix: prefix(input)?,
        client: client_config(&with_environment(input)?)?,
        work_dir: &work_dir,
        scope,
        later_writes: later_writes(input)?,
        drop_ended_leases: input.bool("drop-ended-leases"),
        allow_other_cluster: input.bool("allow-other-cluster"),
    };
    let session = Session::open(input)?;
    let catalog = session.catalog()?;
    let target = session.resolve(&catalog, at).map_err(|failure| match (scope, at) {
        (Scope::NextRevision, PointSpec::Revision(before)) => {
            let undone = before + 1;
            let context = format!("undoing revision {undone} needs the revision before it");
            let own_failure = session.resolve(&catalog, PointSpec::Revision(undone)).err();
            own_failure.unwrap_or_else(|| Failure::context(&context)(failure))
        }
        _ => failure,
    })?;
    let restore = session.wait(PrefixRestore::prepare(&session.store, &target, &options))?;
    let report = |difference: &Difference| write_difference(&session, out, difference);
    let (previewed_revision, counts) = if input.bool("apply") {
        let applied = session.runtime.block_on(restore.apply(previewed, report));
        (None, applied.map_err(|error| with_no_space_causes(&session, &restore, &error))?)
    } else {
        let (revision, counts) = session.wait(restore.preview(report))?;
        (Some(revision), counts)
    };
    if counts.skipped > 0 {
        log::warn(
            "keys are skipped, since the cluster does not have their leases; \
             --drop-ended-leases restores them as permanent keys",
            &[("keys", counts.skipped.into())],
        );
    }
    if counts.kept > 0 {
        log::warn(
            "keys that were written later stay as they are; --overwrite sets them back",
            &[("keys", counts.kept.into())],
        );
    }
    write_summary(&session, out, &target, scope, previewed_revision, counts)
}

/// Reads `--at`, or `--undo`, whose recovery point is the revision before.
fn recovery_point(input: &Input) -> Result<(PointSpec, Scope)> {
    match (input.changed("at"), input.changed("undo")) {
        (true, false) => Ok((point(input, "at")?, Scope::MissingKeys)),
        (false, true) => match i64::try_from(input.uint("undo")) {
            Ok(revision @ 2..) => Ok((PointSpec::Revision(revision - 1), Scope::NextRevision)),
            _ => Err(invalid("undo", "it must be a revision that `etcdutl backup history` prints")),
        },
        _ => Err(Failure::arguments(
            "pass either --at with the point to restore, or --undo with the revision to undo",
        )),
    }
}

fn later_writes(input: &Input) -> Result<LaterWrites> {
    let delete_new_keys = input.bool("delete-new-keys");
    if delete_new_keys && input.bool("keep-new-keys") {
        return Err(invalid("delete-new-keys", "it contradicts --keep-new-keys"));
    }
    Ok(LaterWrites { overwrite: input.bool("overwrite"), delete_new_keys })
}

/// Extends an out-of-space error with what is full, and on which member.
fn with_no_space_causes(
    session: &Session<'_>,
    restore: &PrefixRestore<'_>,
    error: &backup::Error,
) -> Failure {
    let mut failure = Failure::from(error);
    if matches!(error, backup::Error::NoSpace(_)) {
        for cause in session.runtime.block_on(doctor::no_space_causes(restore.client())) {
            failure =
                failure.with_advice(&format!("Cause: {}", cause.replace(char::is_control, " ")));
        }
    }
    failure
}

/// An unset variable in a script must not select every key.
fn prefix(input: &Input) -> Result<&[u8]> {
    let prefix = &input.args[1];
    if prefix.is_empty() && !input.bool("allow-empty-prefix") {
        return Err(Failure::arguments(
            "the prefix is empty, and would select all keys. If that is intended, add --allow-empty-prefix",
        ));
    }
    Ok(prefix)
}

fn previewed(input: &Input) -> Result<Option<i64>> {
    const FLAG: &str = "previewed-revision";
    if !input.changed(FLAG) {
        return Ok(None);
    }
    if !input.bool("apply") {
        return Err(invalid(FLAG, "it needs --apply. For a new preview, leave out both"));
    }
    let revision = i64::try_from(input.uint(FLAG)).ok().filter(|revision| *revision > 0);
    revision.map(Some).ok_or_else(|| invalid(FLAG, "it must be the number that a preview prints"))
}

fn write_difference(
    session: &Session<'_>,
    out: Out<'_>,
    Difference { action, live, desired, .. }: &Difference,
) -> io::Result<()> {
    let input = session.input;
    let name = match action {
        Action::Put => "PUT",
        Action::Change => "CHANGE",
        Action::Delete => "DELETE",
        Action::Skip => "SKIP",
        Action::Keep => "KEEP",
    };
    if session.is_json {
        let [from, to] = [live, desired].map(|kv| kv.as_ref().map(|kv| kv_json(input, kv)));
        return writeln!(out, "{}", json!({ "action": name, "from": from, "to": to }));
    }
    // The line of a kept key shows what stays, or what is not restored if the key is absent.
    let sides_max = if *action == Action::Keep { 1 } else { 2 };
    let mut sides =
        Vec::from_iter(live.iter().chain(desired).take(sides_max).map(|kv| kv_text(input, kv)));
    sides.dedup();
    writeln!(out, "{name} {}", sides.join(" -> "))
}

/// `previewed_revision` is the cluster's revision after a preview, and `None` after the keys were
/// written.
fn write_summary(
    session: &Session<'_>,
    out: Out<'_>,
    target: &backup::Target<'_>,
    scope: Scope,
    previewed_revision: Option<i64>,
    counts: Counts,
) -> Result {
    let timeline = target.timeline.id.number;
    let revision = target.revision;
    let Counts { put, changed, deleted, skipped, kept } = counts;
    let flags = previewed_revision.map(|previewed_revision| {
        format!("{} --previewed-revision {previewed_revision} --apply", scope.flags(target))
    });
    if session.is_json {
        let summary = json!({
            "applied": previewed_revision.is_none(),
            "timeline": timeline,
            "revision": revision,
            "previewed_revision": previewed_revision,
            "apply_flags": flags,
            "put": put,
            "changed": changed,
            "deleted": deleted,
            "skipped": skipped,
            "kept": kept,
        });
        return Ok(writeln!(out, "{summary}")?);
    }
    let Some(flags) = flags else {
        let done = format!("{put} put, {changed} changed, {deleted} deleted, {skipped} skipped");
        return Ok(writeln!(out, "Restored from revision {revision}: {done}.")?);
    };
    let plan = format!("{put} to put, {changed} to change, {deleted} to delete, {skipped} skipped");
    writeln!(out, "Preview of revision {revision}: {plan}.")?;
    if counts.writes() == 0 {
        return Ok(writeln!(out, "There is nothing to write.")?);
    }
    writeln!(out, "Nothing was written. To apply this, add these flags to the same command:")?;
    Ok(writeln!(out, "{flags}")?)
}

//! The commands `backup history`, `backup get` and `backup diff`.

use std::collections::BTreeSet;

use api::mvccpb::KeyValue;
use backup::{
    Change, Error, KeyFilter, Nanos, PointSpec, Revision, Revisions, Timeline, format_time, keys_at,
};
use cobra::Input;
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::{Session, point, work_dir};
use crate::command::Out;
use crate::failure::{Failure, Result};
use crate::log;

pub(crate) fn history(input: &Input, out: Out<'_>) -> Result {
    let from = if input.changed("from") { point(input, "from")? } else { PointSpec::Revision(0) };
    let to = point(input, "to")?;
    for (flag, point) in [("from", from), ("to", to)] {
        if let PointSpec::Time(time) = point
            && let Some(future) = backup::describe_future(time)
        {
            log::warn(&format!("--{flag} {future}"), &[]);
        }
    }
    let from = if from == PointSpec::Now { PointSpec::Time(backup::now()) } else { from };
    let session = Session::open(input)?;
    let timelines = session.catalog()?.timelines;
    for point in [from, to] {
        if let PointSpec::Revision(number) = point
            && timelines.iter().all(|timeline| timeline.end().revision < number)
            && let Some(hint) = backup::unix_time_hint(number)
        {
            log::warn(&format!("revision {number} is not in the backup. {hint}"), &[]);
        }
    }
    let first_timeline = if from == PointSpec::Latest { timelines.len() - 1 } else { 0 };
    timelines[first_timeline..]
        .iter()
        .try_for_each(|timeline| write_history(&session, out, timeline, from, to))
}

/// Prints the changes that may have been made between two points.
fn write_history(
    session: &Session<'_>,
    out: Out<'_>,
    timeline: &Timeline,
    from: PointSpec,
    to: PointSpec,
) -> Result {
    let time = |point, unbounded| if let PointSpec::Time(time) = point { time } else { unbounded };
    let number = |point, unbounded| match point {
        PointSpec::Latest => timeline.end().revision,
        PointSpec::Revision(revision) => revision,
        PointSpec::Now | PointSpec::Time(_) => unbounded,
    };
    let since = time(from, Nanos::MIN);
    let until = time(to, Nanos::MAX);
    let (first, last) = Revisions::around(timeline, &(since..=until))?.into_inner();
    let first = first.max(number(from, first));
    let last = last.min(number(to, last));
    if first > last {
        return Ok(());
    }
    out.flush()?;
    let fields =
        [("timeline", timeline.id.number.into()), ("first", first.into()), ("last", last.into())];
    log::info("searching the kept revisions", &fields);
    let filter = filter(session.input);
    let mut revisions = Revisions::new(&session.store, timeline, first..=last);
    while let Some(batch) = session.runtime.block_on(revisions.next()).map_err(suggest_from)? {
        for revision in batch.iter().filter(|candidate| {
            candidate.committed_by >= since && candidate.committed_after <= until
        }) {
            for change in revision.changes.iter().filter(|change| filter.matches(&change.kv.key)) {
                writeln!(out, "{}", change_line(session, timeline, revision, change))?;
            }
        }
    }
    Ok(())
}

fn suggest_from(error: Error) -> Failure {
    match error {
        Error::Key(_) | Error::Missing(_) | Error::Corrupted(..) => Failure::from(error).with_commands(|words| {
 format!(
"To search only later revisions, pass --from. `etcdutl backup list {}` shows the revision and the keys of each base.",
 words.store)
 }),
        error => error.into(),
    }
}

fn change_line(
    session: &Session<'_>,
    timeline: &Timeline,
    revision: &Revision,
    change: &Change,
) -> String {
    let number = revision.number;
    let kv = &change.kv;
    let [earliest, latest] = [revision.committed_after, revision.committed_by].map(format_time);
    let kind = if change.is_delete { "DELETE" } else { "PUT" };
    if session.is_json {
        let line = json!({
            "timeline": timeline.id.number,
            "revision": number,
            "earliest": earliest,
            "latest": latest,
            "type": kind,
            "kv": kv_json(session.input, kv),
        });
        return line.to_string();
    }
    let details =
        if change.is_delete { gotext::quote(&kv.key) } else { kv_text(session.input, kv) };
    format!("{number} {earliest} {latest} {kind} {details}")
}

pub(crate) fn get(input: &Input, out: Out<'_>) -> Result {
    let at = point(input, "at")?;
    let session = Session::open(input)?;
    let catalog = session.catalog()?;
    let target = session.resolve(&catalog, at)?;
    for kv in
        session.wait(keys_at(&session.store, &target, filter(input), &work_dir(input)))?.values()
    {
        let line =
            if session.is_json { kv_json(input, kv).to_string() } else { kv_text(input, kv) };
        writeln!(out, "{line}")?;
    }
    Ok(())
}

/// Prints the keys whose existence, value or lease differs.
pub(crate) fn diff(input: &Input, out: Out<'_>) -> Result {
    let from = point(input, "from")?;
    let to = point(input, "to")?;
    let session = Session::open(input)?;
    let catalog = session.catalog()?;
    let from = session.resolve(&catalog, from)?;
    let to = session.resolve(&catalog, to)?;
    let read =
        |target| session.wait(keys_at(&session.store, target, filter(input), &work_dir(input)));
    let from = read(&from)?;
    let to = read(&to)?;
    for key in BTreeSet::from_iter(from.keys().chain(to.keys())) {
        let old = from.get(key);
        let new = to.get(key);
        if let (Some(old), Some(new)) = (old, new)
            && old.value == new.value
            && old.lease == new.lease
        {
            continue;
        }
        if session.is_json {
            let [old, new] = [old, new].map(|kv| kv.map(|kv| kv_json(input, kv)));
            writeln!(out, "{}", json!({ "from": old, "to": new }))?;
            continue;
        }
        for (sign, kv) in [('-', old), ('+', new)] {
            if let Some(kv) = kv {
                writeln!(out, "{sign} {}", kv_text(input, kv))?;
            }
        }
    }
    Ok(())
}

fn filter(input: &Input) -> KeyFilter<'_> {
    match input.args.get(1) {
        None => KeyFilter::Prefix(&[]),
        Some(key) if input.bool("prefix") => KeyFilter::Prefix(key),
        Some(key) => KeyFilter::Key(key),
    }
}

/// Keys and values are quoted, so that binary data and escape sequences can't reach the terminal.
pub(super) fn kv_text(input: &Input, kv: &KeyValue) -> String {
    let key = gotext::quote(&kv.key);
    match kv.lease {
        _ if input.bool("keys-only") => key,
        0 => format!("{key} {}", gotext::quote(&kv.value)),
        lease => format!("{key} {} lease {lease:016x}", gotext::quote(&kv.value)),
    }
}

/// The fields of etcdctl's JSON. As there, empty ones are left out.
pub(super) fn kv_json(input: &Input, kv: &KeyValue) -> Value {
    let value: &[u8] = if input.bool("keys-only") { &[] } else { &kv.value };
    let fields: [(&str, Value); 6] = [
        ("key", BASE64.encode(&kv.key).into()),
        ("create_revision", kv.create_revision.into()),
        ("mod_revision", kv.mod_revision.into()),
        ("version", kv.version.into()),
        ("value", BASE64.encode(value).into()),
        ("lease", kv.lease.into()),
    ];
    fields.into_iter().filter(|(_, value)| *value != 0 && *value != "").collect()
}

//! The command `backup verify`.

use std::time::Duration;

use backup::{
    BaseSnapshot, Catalog, Error, PointSpec, RestoreReport, VerificationKind, format_time,
};
use cobra::Input;
use serde_json::json;

use super::maintenance::fail_for_problems;
use super::{Session, export_advice, invalid, point, work_dir};
use crate::command::Out;
use crate::failure::{Failure, Result};
use crate::log;

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let at = if input.bool("restore") { Some(point(input, "at")?) } else { None };
    if at.is_none() && input.changed("at") {
        return Err(invalid("at", "it needs --restore"));
    }
    let session = Session::open(input)?;
    let catalog = session.catalog()?;
    let (kind, result) = match at {
        Some(at) => (VerificationKind::Restore, restore(&session, &catalog, at, out)),
        None => (VerificationKind::Objects, read_all(&session, &catalog, out)),
    };
    // One timeline or an earlier point says nothing about the backup as a whole.
    let is_whole = input.uint("timeline") == 0 && matches!(at, None | Some(PointSpec::Latest));
    let newest = catalog.timelines.last().map_or(0, |timeline| timeline.id.number);
    let lacked_key = undecryptable_base(&session, &catalog).is_some();
    if is_whole
        && let Err(error) = session.runtime.block_on(kind.record(
            &session.store,
            newest,
            result.is_ok(),
            lacked_key,
        ))
    {
        log::warn(&format!("the alerts and the doctor will not learn this result: {error}"), &[]);
    }
    result
}

fn read_all(session: &Session<'_>, catalog: &Catalog, out: Out<'_>) -> Result {
    let mut problems = Vec::new();
    let mut newer_bases = Vec::new();
    let mut undecrypted_bases = 0;
    let mut undecrypted_segments = 0;
    for timeline in &catalog.timelines {
        let report =
            session.wait(backup::verify(&session.store, timeline, &work_dir(session.input)))?;
        problems.extend(report.problems);
        newer_bases.extend(report.newer_bases);
        undecrypted_bases += report.undecrypted_bases;
        undecrypted_segments += report.undecrypted_segments;
    }
    let (mismatches, losses): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|error| matches!(error, Error::Inconsistent(_)));
    let mismatches = String::from_iter(mismatches.iter().map(|problem| format!("\n  {problem}")));
    let loss_result = fail_for_problems(catalog, &losses);
    if !mismatches.is_empty() {
        let failure = Failure::new(format!("the backup has data from a damaged member:{mismatches}")).with_commands(|words| {
 format!(
"Find the member with `etcdctl endpoint hashkv --cluster`, and replace it. Check a point with \
             `etcdutl backup verify {} --restore --at POINT` before you rely on it.",
 words.store)
 });
        return Err(match loss_result {
            Ok(()) => failure,
            Err(loss) => failure.followed_by(loss),
        });
    }
    loss_result?;
    check_identity(session, catalog)?;
    let latest = session.wait(backup::resolve(
        &session.store,
        catalog,
        PointSpec::Latest,
        Duration::ZERO,
    ))?;
    let revision = latest.revision;
    let latest_base = latest.preferred_base();
    if let Some((_, version)) = newer_bases.iter().find(|(point, _)| *point == latest_base) {
        return Err(newer_release_failure(revision, version));
    }
    for (point, version) in newer_bases {
        let message = format!(
            "this etcdutl cannot restore the base at revision {}, which has the storage version {version} of a newer \
             release. {}",
            point.revision,
            export_advice(&crate::command::words(session.input))
        );
        log::warn(&message, &[]);
    }
    if session.is_json {
        let result = json!({ "last_revision": revision, "undecrypted_bases": undecrypted_bases, "undecrypted_segments": undecrypted_segments });
        return Ok(writeln!(out, "{result}")?);
    }
    match undecryptable_base(session, catalog) {
        None => writeln!(out, "The backup is intact. Its last revision is {revision}.")?,
        Some(_) => writeln!(
            out,
            "The checksums match up to revision {revision}, but no restore is proved."
        )?,
    }
    if undecrypted_bases + undecrypted_segments > 0 {
        writeln!(
            out,
            "Of {undecrypted_bases} bases and {undecrypted_segments} segments, only the checksums were checked, since no private key fits them. \
             Pass --identity to check their pages, rows and hashes, too."
        )?;
    }
    Ok(())
}

/// The failure for a restore point that has passed all checks, but comes from a newer release.
fn newer_release_failure(revision: i64, storage_version: &str) -> Failure {
    let message = format!(
        "this etcdutl cannot restore revision {revision}, which has the storage version {storage_version} of a newer \
         release. The checks have found no other problem"
    );
    Failure::new(message).with_commands(export_advice)
}

/// The newest base snapshot, if no given key decrypts it.
fn undecryptable_base<'a>(session: &Session<'_>, catalog: &'a Catalog) -> Option<&'a BaseSnapshot> {
    let newest = catalog.timelines.iter().flat_map(|timeline| &timeline.base_snapshots).next_back();
    newest.filter(|base_snapshot| !session.store.encryption().can_read(&base_snapshot.recipients))
}

/// A key that cannot decrypt the latest base snapshot would fail when a restore is needed.
fn check_identity(session: &Session<'_>, catalog: &Catalog) -> Result {
    if !session.input.changed("identity") {
        return Ok(());
    }
    let Some(base_snapshot) = undecryptable_base(session, catalog) else { return Ok(()) };
    let keys = Vec::from_iter(
        base_snapshot.recipients.iter().map(|label| format!("{}...", label.escape_debug())),
    );
    let problem = format!(
        "no key in --identity fits the newest base, which is encrypted to {}",
        keys.join(" ")
    );
    Err(Failure::new(problem)
        .with_advice("The checksums match. Pass the private key of one of these recipients."))
}

fn restore(session: &Session<'_>, catalog: &Catalog, at: PointSpec, out: Out<'_>) -> Result {
    let target = session.resolve(catalog, at)?;
    let work_dir = work_dir(session.input);
    let RestoreReport { base_time, matched: matched_hashes, storage_version } =
        session.wait(backup::verify_restore(&session.store, &target, &work_dir))?;
    let timeline = target.timeline.id.number;
    let revision = target.revision;
    if backup::is_newer(&storage_version) {
        return Err(newer_release_failure(revision, &storage_version));
    }
    let base_timestamp = format_time(base_time);
    let Some(last_compared) = matched_hashes.last().map(|hash| hash.revision) else {
        let message = format!(
            "revision {revision} can be restored, but no recorded hash of the cluster covers it, so nothing was compared"
        );
        return Err(Failure::new(message).with_advice(
            "Run the backup process with a --hash-interval above 0, and check a later point.",
        ));
    };
    if session.is_json {
        let hashes = Vec::from_iter(matched_hashes.iter().map(|recorded| {
            json!({ "revision": recorded.revision, "compact_revision": recorded.compact_revision, "hash": recorded.hash, "members": recorded.member_count })
        }));
        let result = json!({ "timeline": timeline, "revision": revision, "base": base_timestamp, "matched_hashes": hashes });
        return Ok(writeln!(out, "{result}")?);
    }
    writeln!(
        out,
        "Restored revision {revision} of timeline {timeline} from the base of {base_timestamp}. Its pages and rows are intact."
    )?;
    for hash in &matched_hashes {
        writeln!(
            out,
            "At revision {}, the data has the hash {} (compact revision {}), as {} of the cluster's members had.",
            hash.revision, hash.hash, hash.compact_revision, hash.member_count
        )?;
    }
    if last_compared < revision {
        writeln!(
            out,
            "No hash was recorded for the revisions {} to {revision}, so they were not compared.",
            last_compared + 1
        )?;
    }
    Ok(())
}

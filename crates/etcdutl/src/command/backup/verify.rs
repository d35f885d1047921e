//! The command `backup verify`.

use std::time::Duration;

use backup::{Catalog, Error, Point, Restored, format_time};
use cobra::Input;
use serde_json::json;

use super::upkeep::fail_for_problems;
use super::{Session, invalid, point, work_dir};
use crate::command::Out;
use crate::failure::{Failure, Result};

pub(crate) fn run(input: &Input, out: Out<'_>) -> Result {
    let at = input.bool("restore").then(|| point(input, "at")).transpose()?;
    if at.is_none() && input.changed("at") {
        return Err(invalid("at", "it needs --restore"));
    }
    let session = Session::open(input)?;
    let catalog = session.catalog()?;
    match at {
        Some(at) => restore(&session, &catalog, at, out),
        None => read_all(&session, &catalog, out),
    }
}

fn read_all(session: &Session<'_>, catalog: &Catalog, out: Out<'_>) -> Result {
    let mut problems = Vec::new();
    let mut bases = 0;
    let mut segments = 0;
    for timeline in &catalog.timelines {
        let verified =
            session.wait(backup::verify(&session.store, timeline, &work_dir(session.input)))?;
        problems.extend(verified.problems);
        bases += verified.sealed_bases;
        segments += verified.sealed_segments;
    }
    let (disputes, losses): (Vec<_>, Vec<_>) =
        problems.into_iter().partition(|it| matches!(it, Error::Disputed(_)));
    let disputes = String::from_iter(disputes.iter().map(|problem| format!("\n  {problem}")));
    let lost = fail_for_problems(catalog, &losses);
    if !disputes.is_empty() {
        let failure = Failure::new(format!("the backup has data from a damaged member:{disputes}")).with_advice(
            "Find the member with `etcdctl endpoint hashkv --cluster`, and replace it. Check a point with \
             `etcdutl backup verify STORE --restore --at POINT` before you rely on it.",
        );
        return Err(lost
            .err()
            .into_iter()
            .fold(failure, |all, lost| all.with_advice(&lost.message)));
    }
    lost?;
    check_identity(session, catalog)?;
    let revision = session
        .wait(backup::resolve(&session.store, catalog, Point::Latest, Duration::ZERO))?
        .revision;
    if session.is_json {
        let result = json!({ "last_revision": revision, "undecrypted_bases": bases, "undecrypted_segments": segments });
        return Ok(writeln!(out, "{result}")?);
    }
    writeln!(out, "The backup is intact. Its last revision is {revision}.")?;
    if bases + segments > 0 {
        writeln!(
            out,
            "Of {bases} bases and {segments} segments, only the checksums were checked, since no private key fits them. \
             Pass --identity to check their pages, rows and hashes, too."
        )?;
    }
    Ok(())
}

/// A key that cannot decrypt the latest base snapshot would fail when a restore is needed.
fn check_identity(session: &Session<'_>, catalog: &Catalog) -> Result {
    let newest = catalog.timelines.iter().flat_map(|timeline| &timeline.bases).next_back();
    let sealed = newest.filter(|base| !session.store.encryption().can_read(&base.recipients));
    if !session.input.changed("identity") {
        return Ok(());
    }
    let Some(base) = sealed else { return Ok(()) };
    let keys = Vec::from_iter(base.recipients.iter().map(|it| format!("{}...", it.escape_debug())));
    let problem = format!(
        "no key in --identity fits the newest base, which is encrypted to {}",
        keys.join(" ")
    );
    Err(Failure::new(problem)
        .with_advice("The checksums match. Pass the private key of one of these recipients."))
}

fn restore(session: &Session<'_>, catalog: &Catalog, at: Point, out: Out<'_>) -> Result {
    let target = session.resolve(catalog, at)?;
    let work_dir = work_dir(session.input);
    let Restored { base, matched } =
        session.wait(backup::verify_restore(&session.store, &target, &work_dir))?;
    let timeline = target.timeline.id.number;
    let revision = target.revision;
    let base = format_time(base);
    let last_compared = matched.last().map(|hash| hash.revision);
    if session.is_json {
        let hashes = Vec::from_iter(matched.iter().map(|it| {
            json!({ "revision": it.revision, "compact_revision": it.compact_revision, "hash": it.hash, "members": it.members })
        }));
        let result = json!({ "timeline": timeline, "revision": revision, "base": base, "matched_hashes": hashes });
        return Ok(writeln!(out, "{result}")?);
    }
    writeln!(
        out,
        "Restored revision {revision} of timeline {timeline} from the base of {base}. Its pages and rows are intact."
    )?;
    for hash in &matched {
        writeln!(
            out,
            "At revision {}, the data has the hash {} (compact revision {}), as {} of the cluster's members had.",
            hash.revision, hash.hash, hash.compact_revision, hash.members
        )?;
    }
    match last_compared {
        None => writeln!(
            out,
            "No hash of the cluster was recorded for this point, so the data was not compared."
        )?,
        Some(last) if last < revision => {
            writeln!(
                out,
                "No hash was recorded for the revisions {} to {revision}, so they were not compared.",
                last + 1
            )?;
        }
        Some(_) => {}
    }
    Ok(())
}

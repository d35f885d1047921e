//! The command `snapshot save`.

mod freshness;

use std::path::{Path, PathBuf};
use std::time::Instant;

use client::{Client, Error, SnapshotProgress};
use platform::fs;
use stdio::words::os_str;

use self::freshness::Freshness;
use super::concurrency::Stop;
use crate::exit::{BAD_CONNECTION, ERROR, Exit, INTERRUPTED, to_etcd_error};
use crate::log;
use crate::log::NAMED_LOGGER;
use crate::output;
use crate::progress::{Progress, Unit};
use crate::session::Session;

/// What is appended to the name of a snapshot that may be stale.
const UNCONFIRMED_SUFFIX: &str = ".unconfirmed";

pub(crate) fn save(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "snapshot save expects one argument <filename>")?;
    session.configure(&[])?;
    let path = session.arg(0);
    let endpoint = only_endpoint(session)?;
    // As in etcd, a failed login counts as a failed download.
    let client =
        session.connect(std::slice::from_ref(&endpoint)).map_err(|exit| match exit.code {
            BAD_CONNECTION => Exit { code: INTERRUPTED, ..exit },
            _ => exit,
        })?;
    let client = match session.input.changed("command-timeout") {
        true => client.with_timeout(session.timeout()),
        false => client,
    };
    let file = PathBuf::from(&os_str(&session.args()[0]));
    // DIFF(etcd): the log has etcd's name for the partial file. The real one has a random part.
    let part_path = format!("{path}.part");
    let info = |logger, caller, message| log::record("info", logger, caller, message);
    let started_at = Instant::now();
    let bar = Progress::new("snapshot", Unit::Bytes);
    let mut has_started = false;
    let mut stop = session.wait(async { Stop::unless_ignored() })?;
    let mut unconfirmed_file = file.clone();
    unconfirmed_file.as_mut_os_string().push(UNCONFIRMED_SUFFIX);
    let saved = session.wait(async {
        let mut report_progress = |progress: SnapshotProgress| {
            if !has_started {
                has_started = true;
                log_created(&part_path);
                log_opened();
                let record = info("", "snapshot/v3_snapshot.go:96", "fetching snapshot");
                log::write(record.text("endpoint", &endpoint));
            }
            bar.set(progress.received_bytes, progress.total_bytes);
        };
        let saving = async {
            let mut freshness = freshness::check(&client, &endpoint, session.timeout()).await?;
            if let Freshness::Current(revision) = freshness {
                match freshness::download(&client, &file, revision, &mut report_progress).await? {
                    Ok(snapshot) => return Ok((snapshot.keep().await?, freshness)),
                    Err(doubt) => freshness = Freshness::Unconfirmed(doubt),
                }
            }
            let is_unconfirmed = matches!(freshness, Freshness::Unconfirmed(_));
            let target = if is_unconfirmed { &unconfirmed_file } else { &file };
            Ok((client.snapshot_save(target, report_progress).await?, freshness))
        };
        tokio::select! {
            saved = saving => Some(saved),
            // Dropping the future deletes the partial file.
            () = stop.wait() => None,
        }
    });
    bar.finish();
    // DIFF(etcd): upstream etcdctl exits immediately and leaves the partial file.
    let saved = saved.ok_or_else(|| Exit::new(INTERRUPTED, "interrupted"))?;
    let (saved, freshness) =
        saved.map_err(|error| report_failure(&client, error, &part_path, has_started))?;
    let closing = "completed snapshot read; closing";
    log::write(info(NAMED_LOGGER, "v3@v3.7.5/maintenance.go:302", closing));
    let took = gotext::std_duration(started_at.elapsed());
    let record = info("", "snapshot/v3_snapshot.go:111", "fetched snapshot")
        .text("endpoint", &endpoint)
        .text("size", &gotext::size(saved.size_bytes))
        .text("took", &took)
        .text("etcd-version", &saved.version);
    log::write(record);
    match freshness {
        Freshness::Current(revision) if freshness::is_behind(&file, revision) => {
            return Err(keep_unconfirmed(&file, &file, freshness::BEHIND));
        }
        Freshness::Current(_) => {}
        Freshness::Survivor => output::stderr(
            "Warning: too many voters are down for a quorum, so the snapshot has only the writes that had reached this member.\n",
        ),
        Freshness::Unconfirmed(doubt) => {
            return Err(keep_unconfirmed(&unconfirmed_file, &file, doubt));
        }
    }
    log::write(info("", "snapshot/v3_snapshot.go:121", "saved").text("path", &path));
    output::confirmation(format!("Snapshot saved at {path}\n"));
    if !saved.version.is_empty() {
        output::confirmation(format!("Server version {}\n", saved.version));
    }
    Ok(())
}

/// Gives a snapshot that may be stale the requested name, unless that would replace a file. Returns
/// the command's error.
fn keep_unconfirmed(saved: &Path, requested: &Path, doubt: Error) -> Exit {
    let is_free = matches!(fs::exists(requested), Ok(false));
    let kept = if is_free && fs::rename(saved, requested).is_ok() { requested } else { saved };
    let message = format!(
        "no quorum has confirmed that this member is up to date ({}), so its snapshot may lack acknowledged writes. \
         It is kept at {} for a rescue. For a backup, name a voter that is healthy",
        to_etcd_error(doubt),
        kept.display()
    );
    Exit::new(ERROR, message)
}

fn only_endpoint(session: &Session) -> Result<String, Exit> {
    let endpoints = session.endpoints();
    if let [endpoint] = endpoints {
        return Ok(endpoint.clone());
    }
    session.connect(endpoints)?;
    let text = format!(
        "snapshot must be requested to one selected node, not multiple [{}]",
        endpoints.join(" ")
    );
    Err(Exit::new(INTERRUPTED, text))
}

fn log_created(part_path: &str) {
    let record = log::record("info", "", "snapshot/v3_snapshot.go:83", "created temporary db file");
    log::write(record.text("path", part_path));
}

fn log_opened() {
    let text = "opened snapshot stream; downloading";
    log::write(log::record("info", NAMED_LOGGER, "v3@v3.7.5/maintenance.go:236", text));
}

/// Logs what upstream etcdctl logs for a failed download into the file `part_path`, and returns the
/// command's error.
fn report_failure(client: &Client, error: Error, part_path: &str, has_started: bool) -> Exit {
    if !has_started && !matches!(error, Error::Io { .. }) {
        log_created(part_path);
        log::failed_stream(NAMED_LOGGER, &error, client.last_connect_error().as_ref());
    }
    if !log::is_server_error(&error) {
        return Exit::new(INTERRUPTED, reason(error));
    }
    // etcd's library considers the stream open before the server has sent anything.
    if !has_started {
        log_opened();
    }
    let status = log::status(&error);
    let text = "failed to receive from snapshot stream; closing";
    let record = log::record("warn", NAMED_LOGGER, "v3@v3.7.5/maintenance.go:304", text);
    log::write(record.text("error", &status));
    Exit::new(INTERRUPTED, status)
}

/// The error message, with OS errors formatted as in Go.
fn reason(error: Error) -> String {
    let (action, error) = match error {
        Error::Io { action, error } => (action, error),
        error => return to_etcd_error(error).to_string(),
    };
    let text = error.to_string().to_lowercase();
    let text = text.split(" (os error").next().unwrap_or_default();
    let tokens: Vec<&str> = action.split(' ').collect();
    match tokens.as_slice() {
        ["could", "not", "open", path] => format!("{action} (open {path}: {text})"),
        ["could", "not", "rename", from, "to", to] => {
            format!("{action} (rename {from} {to}: {text})")
        }
        _ => format!("{action} ({text})"),
    }
}

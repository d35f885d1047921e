//! The commands under `backup`. They read flags and print results; the crate `backup` does the
//! work.

mod encryption;
pub(crate) mod follow;
pub(crate) mod maintenance;
pub(crate) mod prefix;
pub(crate) mod repair;
pub(crate) mod search;
pub(crate) mod verify;

use std::path::{Path, PathBuf};
use std::time::Duration;

use backend::Reader;
use backup::{Catalog, ExportReport, PointSpec, Retention, Store, StoreOptions, Target, Timeline};
use cobra::Input;
use platform::fs;
use serde_json::json;
use stdio::stop::Stop;
use tokio::runtime::{Builder, Runtime};

use super::Out;
use super::restore::{Restore, reject_newer_release};
use crate::database::{self, LockTimeout};
use crate::failure::{Failure, Result, Words};
use crate::log;
use crate::printer::Format;

fn export_advice(Words { store, .. }: &Words) -> String {
    format!(
        "`etcdutl backup export {store} FILE` writes a restore point as a snapshot \
    file, which the etcdutl of that release restores."
    )
}

pub(crate) fn restore(input: &Input, out: Out<'_>) -> Result {
    let mut restore = Restore::of(input)?;
    let point_spec = point(input, "at")?;
    let session = Session::open(input)?;
    let catalog = session.catalog()?;
    let target = session.resolve_for_restore(&catalog, point_spec)?;
    if !input.changed("bump-revision") || input.uint("bump-revision") != 0 {
        let whole =
            input.changed("timeline").then(|| session.wait(Catalog::load(&session.store, None)));
        let whole = match whole.transpose() {
            Err(_) if input.changed("bump-revision") => None,
            whole => whole.map_err(|failure| {
                failure.with_advice("To restore without reading the other timelines, pass a --bump-revision that exceeds their revisions.")
            })?,
        };
        for timeline in &whole.as_ref().unwrap_or(&catalog).timelines {
            restore.exceed(timeline.end().revision);
        }
    }
    // From here on, a signal must not terminate the process, or a partial decrypted database would
    // be left behind.
    let mut stop = session.runtime.block_on(async { Stop::new() })?;
    let skip_hash_check = input.bool("skip-hash-check");
    let (base_timestamp, bump) = restore.write(|path| {
        let rebuild = backup::rebuild(&session.store, &target, path, skip_hash_check);
        let base_time = session.wait_or_stop(&mut stop, rebuild)?;
        let database = database::open_unchecked(path, LockTimeout::of(input))?;
        reject_newer_release(&Reader::of_file(database))
            .map_err(|failure| failure.with_commands(export_advice))?;
        Ok(backup::format_time(base_time))
    })?;
    let timeline = target.timeline.id.number;
    let revision = target.revision;
    if session.is_json {
        let result = json!({ "timeline": timeline, "revision": revision, "base": base_timestamp, "bump_revision": bump });
        return Ok(writeln!(out, "{result}")?);
    }
    writeln!(out, "Restored revision {revision}. Restore the other members with these flags:")?;
    let skip = if skip_hash_check { " --skip-hash-check" } else { "" };
    write!(out, "--timeline {timeline} --at {revision} --base {base_timestamp}{skip}")?;
    if input.changed("bump-revision") {
        write!(out, " --bump-revision {}", input.uint("bump-revision"))?;
    }
    Ok(writeln!(out)?)
}

pub(crate) fn export(input: &Input, out: Out<'_>) -> Result {
    let path = super::path(&input.args[1]);
    if fs::symlink_metadata(path).is_ok() {
        let failure = Failure::new(format!("output file {} already exists", super::quoted(path)));
        return Err(failure.with_advice("Name the store first, and then a new file."));
    }
    if path.as_os_str() == "-" {
        let failure = Failure::new("a snapshot cannot be written to standard output");
        return Err(failure.with_advice("Name a new file."));
    }
    let point_spec = point(input, "at")?;
    let session = Session::open(input)?;
    let catalog = session.catalog()?;
    let target = session.resolve_for_restore(&catalog, point_spec)?;
    let mut stop = session.runtime.block_on(async { Stop::new() })?;
    let work_dir = work_dir(input);
    let skip_hash_check = input.bool("skip-hash-check");
    let export = backup::export(&session.store, &target, &work_dir, path, skip_hash_check);
    let ExportReport { base_time, storage_version } = session.wait_or_stop(&mut stop, export)?;
    let timeline = target.timeline.id.number;
    let revision = target.revision;
    let base = backup::format_time(base_time);
    if session.is_json {
        let result = json!({ "timeline": timeline, "revision": revision, "base": base, "storage_version": storage_version });
        return Ok(writeln!(out, "{result}")?);
    }
    writeln!(out, "Saved revision {revision} of timeline {timeline} at {}", path.display())?;
    if !storage_version.is_empty() {
        writeln!(out, "Storage version {storage_version}")?;
    }
    Ok(())
}

/// One run of a command, with the store that its first argument names.
struct Session<'a> {
    input: &'a Input,
    store: Store,
    is_json: bool,
    runtime: Runtime,
    _log: tracing::subscriber::DefaultGuard,
}

impl<'a> Session<'a> {
    fn open(input: &'a Input) -> Result<Self> {
        Self::new(input, false)
    }

    fn open_or_create(input: &'a Input) -> Result<Self> {
        Self::new(input, true)
    }

    fn new(input: &'a Input, create: bool) -> Result<Self> {
        let is_json = match Format::of(input)? {
            Format::Json => true,
            Format::Simple | Format::Table => false,
            Format::Fields => return Err(Failure::arguments("use --write-out simple or json")),
        };
        // A backup holds all secrets of the cluster, and `object_store` has no option for the modes
        // of files.
        platform::keep_new_files_private();
        let options = StoreOptions {
            create,
            timeout: interval(input, "store-timeout")?,
            s3_endpoint: Some(input.text("s3-endpoint")).filter(|url| !url.is_empty()),
            s3_role_credentials: input.bool("s3-role-credentials"),
            encryption: encryption::from_flags(input, create)?.into(),
        };
        Ok(Self {
            input,
            store: Store::open(super::path(&input.args[0]), &options)?
                .with_arguments(super::words(input).store),
            is_json,
            runtime: Builder::new_current_thread().enable_all().build()?,
            _log: tracing::subscriber::set_default(log::backup_events()),
        })
    }

    fn wait<T>(&self, work: impl Future<Output = backup::Result<T>>) -> Result<T> {
        self.runtime.block_on(work).map_err(explain)
    }

    fn wait_or_stop<T>(
        &self,
        stop: &mut Stop,
        work: impl Future<Output = backup::Result<T>>,
    ) -> Result<T> {
        self.runtime.block_on(async {
            tokio::select! {
                result = Box::pin(work) => result.map_err(explain),
                () = stop.wait() => Err(Failure::new("interrupted; the unfinished files are removed")),
            }
        })
    }

    fn catalog(&self) -> Result<Catalog> {
        let number = match self.input.uint("timeline") {
            0 => None,
            number => Some(number),
        };
        self.wait(Catalog::load(&self.store, number))
    }

    fn resolve<'c>(&self, catalog: &'c Catalog, point: PointSpec) -> Result<Target<'c>> {
        if matches!(point, PointSpec::Latest | PointSpec::Now) {
            warn_if_diverged(catalog);
        }
        self.find_target(catalog, point)
    }

    fn find_target<'c>(&self, catalog: &'c Catalog, point: PointSpec) -> Result<Target<'c>> {
        // An explicit tolerance also applies to `now`.
        let is_strict = point == PointSpec::Now && self.input.changed("tolerance");
        let point = if is_strict { PointSpec::Time(backup::now()) } else { point };
        self.wait(backup::resolve(&self.store, catalog, point, age(self.input, "tolerance")?))
    }

    /// Like [`Self::resolve`], for a command whose result replaces a cluster's data.
    fn resolve_for_restore<'c>(&self, catalog: &'c Catalog, at: PointSpec) -> Result<Target<'c>> {
        let target = self.find_target(catalog, at)?;
        check_timeline_is_certain(catalog, &target, at)?;
        if !self.input.changed("base") {
            return Ok(target);
        }
        let PointSpec::Time(time) = point(self.input, "base")? else {
            return Err(invalid(
                "base",
                format!(
                    "it must be the time of a base, as `etcdutl backup list {}` prints it",
                    super::words(self.input).store
                ),
            ));
        };
        Ok(target.with_base(&self.store, time)?)
    }
}

/// The timelines that may have data which the one with this number has lost, oldest first.
fn diverged_timelines(catalog: &Catalog, number: u64) -> impl Iterator<Item = &Timeline> {
    catalog.diverged_before(number).filter(|earlier| !earlier.base_snapshots.is_empty())
}

fn warn_if_diverged(catalog: &Catalog) {
    for timeline in diverged_timelines(catalog, u64::MAX) {
        let number = timeline.id.number;
        let revision = timeline.end().revision;
        let message = format!(
            "the newest timeline does not continue timeline {number}, which ends at revision {revision}. If the cluster has \
             lost its data, pass --timeline {number}"
        );
        log::warn(&message, &[]);
    }
}

/// Fails if the target may be the state of a cluster that has lost its data. With `--timeline`, the
/// catalog has no other timeline.
fn check_timeline_is_certain(catalog: &Catalog, target: &Target<'_>, at: PointSpec) -> Result {
    let chosen = target.timeline.id.number;
    let is_doubtful = |earlier: &&Timeline| match at {
        PointSpec::Latest | PointSpec::Now => true,
        PointSpec::Time(_) => target.revision < earlier.end().revision,
        PointSpec::Revision(_) => false,
    };
    let Some(earlier) = diverged_timelines(catalog, chosen).filter(is_doubtful).last() else {
        return Ok(());
    };
    let number = earlier.id.number;
    let message = format!(
        "timeline {chosen}, at revision {}, does not continue timeline {number}, which ends at revision {}",
        target.revision,
        earlier.end().revision
    );
    Err(Failure::new(message).with_advice(&format!(
        "If the cluster has lost its data, pass --timeline {number}. If it was restored on purpose, pass --timeline {chosen}."
    )))
}

fn point(input: &Input, flag: &str) -> Result<PointSpec> {
    PointSpec::parse(&input.text(flag), &jiff::ZonedDateTime::now())
        .map_err(|error| invalid(flag, error))
}

fn age(input: &Input, flag: &str) -> Result<Duration> {
    backup::parse_age(&input.text(flag)).map_err(|error| invalid(flag, error))
}

/// Why a `--keep` such as `6m` is not followed: it would delete months of history if it meant
/// months.
fn doubt_about_keep(input: &Input) -> Option<String> {
    let count: u32 = input.text("keep").trim().strip_suffix(['m', 'M'])?.trim().parse().ok()?;
    Some(format!("m may mean minutes or months. Write {count}min, or the days, such as 183d"))
}

/// Reads `--keep` and `--keep-daily`. The latter is rejected if it has no effect, unless it is at
/// least `warn_only_from`.
fn retention(input: &Input, warn_only_from: Duration) -> Result<Retention> {
    const HOUR: Duration = Duration::from_secs(3600);
    let window = age(input, "keep")?;
    let daily = age(input, "keep-daily")?;
    // For other flags, 0 means "off". Releases have accepted it here, so it cannot be rejected.
    if input.text("keep") == "0" {
        log::warn(
            "--keep 0 keeps only the newest base and what follows it; a backup process without --keep keeps all points",
            &[],
        );
    }
    if !daily.is_zero() && daily < window.max(HOUR) {
        let reason = "it is shorter than --keep or an hour, so it keeps no daily bases. The unit m means minutes; \
                       write six months as 183d";
        if daily < warn_only_from {
            return Err(invalid("keep-daily", reason));
        }
        log::warn(&format!("--keep-daily has no effect: {reason}"), &[]);
    }
    Ok(Retention { window, daily })
}

fn interval(input: &Input, flag: &str) -> Result<Duration> {
    let interval = Some(input.duration(flag)).filter(|interval| !interval.is_zero());
    interval.ok_or_else(|| invalid(flag, "it must be greater than 0"))
}

fn explain(error: backup::Error) -> Failure {
    match error {
        backup::Error::Key(_) => Failure::from(error).with_commands(|words| {
            format!("`etcdutl backup list {}` shows the keys of each base.", words.store)
        }),
        error => error.into(),
    }
}

fn work_dir(input: &Input) -> PathBuf {
    super::path_flag(input, "work-dir").map_or_else(std::env::temp_dir, Path::to_owned)
}

fn invalid(flag: &str, reason: impl std::fmt::Display) -> Failure {
    Failure::arguments(format!("invalid --{flag}: {reason}"))
}

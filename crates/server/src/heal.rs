//! `--self-heal`: performs the network and disk I/O for the decisions of [`heal`].
//!
//! Startup recovery ([`recovery`]) runs before the member starts, and [`monitor`] with each audit.
//! A member that detects corruption cannot shut down gracefully, because that would write to the
//! corrupted database. It records the corruption and exits ([`CorruptionExit`]), and the next
//! startup repairs or replaces it. In a dry run only the monitor runs.

pub(crate) mod donor;
mod metrics;
pub(crate) mod monitor;
pub(crate) mod pages;
mod peer_query;
mod recovery;
mod self_report;

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use datadir::DataDir;
use datadir::boot::{ForceFlag, Start};
use heal::{HealFiles, Loss, is_data_loss};
use platform::OsDisk;
use tracing::{error, warn};

use crate::config::security::Security;
use crate::shared::fatal::{exit_with_panic, fatal};
use crate::shared::heal_record::HealRecord;
use crate::shared::start_report::StartReport;
use crate::start::failure::StartFailure;
use crate::{Config, LaunchError};

/// The panic payload with which a member exits when it detects corruption under
/// [`Config::self_heal`]. It heals at the next startup, so a panic hook may restart the process, as
/// the `etcd` binary does.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct RestartToHeal;

/// Calls `start` once startup recovery admits the member. Runs recovery again if the verdict of
/// `start` is that data is lost.
pub(crate) fn launch<T>(
    config: &Config,
    security: &Security,
    report: &StartReport,
    force_flag: ForceFlag,
    start: impl Fn(&Start, Option<Arc<HealRecord>>) -> Result<T, StartFailure>,
) -> Result<T, StartFailure> {
    let files = HealFiles(config.files());
    let to_launch_error = |err| disk_error(&files.0, err);
    loop {
        let start_mode = recovery::admit(config, security, &files.0, report, force_flag)?;
        let record = HealRecord::new(files.history().map_err(to_launch_error)?, false);
        let result = start(&start_mode, Some(Arc::new(record)));
        match &result {
            // With `--force-new-cluster` the operator has declared this data authoritative, so
            // nothing can replace it.
            Err(StartFailure::Refused(error))
                if !matches!(start_mode, Start::Forced) && is_data_loss(error) =>
            {
                error!(%error, "self-heal: found damaged data at the start");
                files.record_loss(Loss::Corruption, &error.to_string()).map_err(to_launch_error)?;
            }
            // A first start that was interrupted is repeated without startup recovery.
            Err(StartFailure::Other(error))
                if matches!(**error, LaunchError::AlreadyBootstrapped(_)) =>
            {
                error!(%error, "self-heal: this member has lost the data of an earlier run");
                files.record_loss(Loss::Identity, &error.to_string()).map_err(to_launch_error)?;
            }
            _ => return result,
        }
    }
}

/// Calls `start` as without self-healing, and reports a failure that self-healing would handle.
pub(crate) fn launch_dry_run<T>(
    config: &Config,
    force_flag: ForceFlag,
    start: impl Fn(&Start, Option<Arc<HealRecord>>) -> Result<T, StartFailure>,
) -> Result<T, StartFailure> {
    let files = HealFiles(config.files());
    let history = files.history().map_err(|err| disk_error(&files.0, err))?;
    let result = start(&force_flag.start(), Some(Arc::new(HealRecord::new(history, true))));
    result.inspect_err(|failure| {
        if let StartFailure::Refused(error) = failure && is_data_loss(error) {
            warn!(%error, "self-heal: without the dry run, this member would now try to be repaired or replaced");
        }
    })
}

/// Whether self-healing, if it is on, knows of nothing wrong with the member's data.
pub(crate) fn is_intact(config: &Config) -> bool {
    !config.self_heal || HealFiles(config.files()).is_intact()
}

fn disk_error(files: &DataDir<OsDisk>, err: io::Error) -> LaunchError {
    LaunchError::data_dir("self-heal in", &files.member_dir(), err)
}

/// Logs the pages that were repaired with records from peers. A failing disk can have millions.
fn log_repaired_pages(pages: &[backend::CorruptedPage]) {
    if let Some(first) = pages.first() {
        let key_range = mvcc::describe_corrupted_page(first);
        let advice = "check this member's disk and memory";
        warn!(pages = pages.len(), error = %first.damage, records = key_range, advice, "self-heal: mended damaged pages");
    }
}

/// Exits the process when a thread detects corruption. Without `--self-heal` this is [`fatal`].
pub(crate) struct CorruptionExit(Option<HealFiles<OsDisk>>);

impl CorruptionExit {
    pub(crate) fn new(config: &Config) -> Self {
        Self(if config.self_heal { Some(HealFiles(config.files())) } else { None })
    }

    pub(crate) fn exit(&self, context: &str, err: &dyn Display) -> ! {
        self.exit_with(Loss::Corruption, context, err)
    }

    pub(crate) fn exit_with(&self, loss: Loss, context: &str, err: &dyn Display) -> ! {
        let Some(files) = &self.0 else { fatal(context, err) };
        let reason = format!("{context}: {err}");
        restart(&reason, files.record_loss(loss, &reason))
    }

    /// Like [`CorruptionExit::exit`], for an error that may also be a failure of the disk.
    pub(crate) fn backend_failed(&self, context: &str, err: &backend::Error) -> ! {
        match err {
            backend::Error::Bolt(bolt::Error::Corrupted(_)) => self.exit(context, err),
            // On a volume that is too small, a commit can fail while the WAL is still trying to
            // preallocate its second segment.
            backend::Error::Bolt(bolt::Error::Disk { source, .. })
                if platform::is_disk_full(source) =>
            {
                fatal(context, &format!("{err}. The log alone reserves two files of 64 MB"))
            }
            _ => fatal(context, err),
        }
    }
}

/// Exits the process with [`RestartToHeal`]. `journal_result` is the result of writing the journal.
fn restart(reason: &str, journal_result: io::Result<()>) -> ! {
    error!(reason, "self-heal: this member stops serving to be repaired or replaced");
    if let Err(err) = journal_result {
        fatal("self-heal: failed to record the damage; repair or replace the disk", &err);
    }
    exit_with_panic(RestartToHeal)
}

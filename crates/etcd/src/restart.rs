//! Re-execs the binary after a panic, so that `--self-heal` and failover need no supervisor.
//!
//! Storage code panics on a corrupted page. Startup verifies all data, and so determines whether
//! corruption was the cause. The other threads cannot shut down gracefully after a panic, so the
//! process calls `exec`. The new process inherits its settings and the contents of pipes instead of
//! rereading them, since settings may have changed and pipes may be empty.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{env, io, process};

use datadir::DataDir;
use platform::OsDisk;
use platform::Program;
use platform::fs::{self, Stat as _};
use server::tls;
use settings::{Given, Source, Values};
use tracing::{error, warn};

use crate::EXIT_PANIC;
use crate::options::{DirectoryId, Options};
use crate::signals::ImmediateExit;

/// The environment variable that counts the restarts after short runs.
const RESTART_COUNT_VARIABLE: &str = "QUORATE_RESTARTS";
/// A run longer than this resets the count.
const CRASH_LOOP_WINDOW: Duration = Duration::from_secs(60);
/// The crash loop limit: the maximum number of consecutive restarts after short runs. Repeated
/// member replacements stay below it because they back off.
const RESTARTS_MAX: u32 = 8;

/// The name of a setting, its value as a string, and its key and line if it is from the
/// configuration file.
type SettingRecord = (String, String, Option<(String, usize)>);
/// What the restarted process gets, as JSON: the settings, the path of their file, the data
/// directory, and the contents of pipes.
type InheritedState =
    (Vec<SettingRecord>, Option<String>, Option<DirectoryId>, Vec<(PathBuf, Vec<u8>)>);

/// Re-execs the binary with its current settings.
#[derive(Debug)]
pub(crate) struct Restarter {
    executable: Program,
    /// A second thread that panics waits for this lock until the `exec`.
    current: Mutex<RuntimeState>,
    config_file: Option<String>,
    data_dir: PathBuf,
    /// These options keep the contents of all pipes with certificates or keys.
    tls_options: tls::Options,
    immediate_exit: ImmediateExit,
    started_at: Instant,
}

/// State that changes at runtime.
#[derive(Debug)]
struct RuntimeState {
    values: Values,
    data_dir_id: Option<DirectoryId>,
}

impl Restarter {
    pub(crate) fn start(options: &Options, exit: ImmediateExit) -> io::Result<Self> {
        let data_dir = options.config.data_dir();
        let current =
            RuntimeState { values: options.values.clone(), data_dir_id: directory_id(&data_dir) };
        Ok(Self {
            executable: Program::find()?,
            current: Mutex::new(current),
            config_file: options.config_file.clone(),
            data_dir,
            tls_options: options.config.client_tls.clone(),
            immediate_exit: exit,
            started_at: Instant::now(),
        })
    }

    /// Records the data directory, which the launch may have created.
    pub(crate) fn record_data_dir(&self) {
        self.current().data_dir_id = directory_id(&self.data_dir);
    }

    /// Records settings that have changed.
    pub(crate) fn record_values(&self, values: Values) {
        self.current().values = values;
    }

    fn current(&self) -> MutexGuard<'_, RuntimeState> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Restarts the process, or exits. Log messages are prefixed with `feature`.
    pub(crate) fn restart(&self, feature: &str) -> ! {
        let current = self.current();
        // From `enable` on, a signal terminates the process without a flush.
        daemon::log::flush_briefly();
        if let Some(signal) = self.immediate_exit.enable() {
            warn!(signal = signal.name(), "{feature}: ending instead of a restart");
            signal.raise();
        }
        let error = self.exec_self(&current, feature);
        error!(level = "fatal", error, "{feature}: failed to restart");
        process::exit(EXIT_PANIC);
    }

    /// Returns only if there was no `exec`, with the reason.
    fn exec_self(&self, current: &RuntimeState, feature: &str) -> String {
        let restart_count = env::var(RESTART_COUNT_VARIABLE)
            .ok()
            .and_then(|restart_count| restart_count.parse::<u32>().ok());
        let restart_count = if self.started_at.elapsed() < CRASH_LOOP_WINDOW {
            restart_count.unwrap_or(0)
        } else {
            0
        };
        if restart_count >= RESTARTS_MAX {
            return format!(
                "{restart_count} restarts in a row have not helped; see the errors above"
            );
        }
        warn!("{feature}: restarting");
        daemon::log::flush_briefly();
        let records = current.values.0.iter().map(to_record).collect();
        let state: InheritedState = (
            records,
            self.config_file.clone(),
            current.data_dir_id,
            self.tls_options.piped_files(),
        );
        let restart_count = (restart_count + 1).to_string();
        match serde_json::to_vec(&state) {
            Ok(bytes) => self
                .executable
                .restart((RESTART_COUNT_VARIABLE, &restart_count), &bytes)
                .to_string(),
            Err(error) => error.to_string(),
        }
    }
}

/// The options inherited from a [`Restarter`]; `None` after a normal startup.
pub(crate) fn take_options() -> Option<Options> {
    let inherited = Program::take_handover().transpose()?;
    Some(inherited.and_then(|bytes| to_options(&bytes)).unwrap_or_else(|error| {
        let reason = format!("cannot take the settings over after a restart: {error}");
        Options { validation_error: Some(reason), ..Options::default() }
    }))
}

fn to_options(bytes: &[u8]) -> io::Result<Options> {
    let (records, file, directory, pipes): InheritedState = serde_json::from_slice(bytes)?;
    let assignments = records.into_iter().map(from_record).collect::<Option<_>>();
    let mut options = Options::of(Values(assignments.ok_or(io::ErrorKind::InvalidData)?), file);
    options.previous_data_dir = directory;
    for (path, contents) in pipes {
        options.config.client_tls.add_piped_file(path, contents);
    }
    Ok(options)
}

fn to_record(assignment: &Given) -> SettingRecord {
    let origin = match &assignment.source {
        Source::File { key, line } => Some((key.clone(), *line)),
        Source::CommandLine | Source::Variable => None,
    };
    (assignment.setting.name.to_owned(), assignment.text.clone(), origin)
}

fn from_record((name, text, origin): SettingRecord) -> Option<Given> {
    let source = match origin {
        Some((key, line)) => Source::File { key, line },
        None => Source::CommandLine,
    };
    Some(Given { setting: settings::find(&name)?, text, source })
}

/// Prevents a restarted process from bootstrapping a new cluster or using another data directory.
pub(crate) fn enforce_same_cluster(options: &mut Options) -> Result<(), String> {
    if env::var_os(RESTART_COUNT_VARIABLE).is_none() {
        return Ok(());
    }
    options.config.initial_cluster_existing = true;
    let path = options.config.data_dir();
    if is_same_data_dir(&path, options.previous_data_dir, options.config.self_heal) {
        return Ok(());
    }
    Err(format!(
        "the program has restarted itself, as {RESTART_COUNT_VARIABLE} shows, but {} is not the data directory that it had. Check that path and its volume with `findmnt -T {}`, and start the member again",
        path.display(),
        shell::path(&path)
    ))
}

/// Whether a member has run in this directory, and it is the `previous` one if that is known.
fn is_same_data_dir(path: &Path, previous: Option<DirectoryId>, self_heal: bool) -> bool {
    let files = DataDir::new(OsDisk, path, None);
    // Self-healing recreates a directory that was deleted while the member was running.
    let is_emptied = self_heal && !files.database_path().is_present();
    let is_same = |previous: DirectoryId| {
        directory_id(path).is_some_and(|id| {
            let (device, _) = id;
            let (previous_device, _) = previous;
            id == previous || (is_emptied && device == previous_device)
        })
    };
    if !files.member_dir().is_directory() {
        return false;
    }
    match previous {
        Some(previous) => is_same(previous),
        None => true,
    }
}

fn directory_id(directory: &Path) -> Option<DirectoryId> {
    fs::metadata(directory).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}

#[cfg(test)]
mod tests {
    use testkit::Scratch;

    use super::*;

    #[test]
    fn only_an_emptied_directory_on_the_same_disk_stands_for_the_former_one() {
        let scratch = Scratch::new("restart-directory");
        let data = scratch.data();
        assert!(!is_same_data_dir(&data, None, true));
        fs::create_dir_all(data.join("member/snap")).expect("a folder");
        let (device, inode) = directory_id(&data).expect("a folder");
        let other = Some((device, inode + 1));
        assert!(is_same_data_dir(&data, other, true));
        assert!(!is_same_data_dir(&data, other, false));
        assert!(!is_same_data_dir(&data, Some((device + 1, inode)), true));
        fs::write(data.join("member/snap/db"), "").expect("a file");
        assert!(!is_same_data_dir(&data, other, true));
        assert!(is_same_data_dir(&data, Some((device, inode)), false));
    }
}

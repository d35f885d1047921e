//! What a running member tells `etcdctl doctor` about its settings: those that the doctor compares
//! between members, and whether the member would start again.
//!
//! A member serves on with the files that it has read, so a broken one may go unnoticed until all
//! members restart. The review reads them again, with the checks of `etcd check-config`.

mod shared;

use rpc::{SettingsReply, StartError};
use server::Config;
use server::settings::Reconnection;
use settings::Values;
use tracing::subscriber::{NoSubscriber, with_default};

use crate::options::{self, Action, Options};
use crate::{Environment, check_config, file, spelling};

/// What the process was started with, and presumably will be again.
pub(crate) struct Startup {
    pub(crate) arguments: Vec<String>,
    pub(crate) environment: Environment,
}

/// Reviews a member that runs with these `values` and this `config`. This never waits for a pipe,
/// and neither writes nor logs anything.
pub(crate) fn review(
    startup: &Startup,
    config_file: Option<&str>,
    values: &Values,
    config: &Config,
    peers: &Reconnection,
) -> SettingsReply {
    let mut next = next_options(startup, config_file, values);
    next.config.client_tls.reuse_pipes_of(&config.client_tls);
    next.config.peer_security.reuse_pipes_of(&config.client_tls);
    let mut start_errors = quietly(|| check_config::start_errors(&next));
    let mut changed_by_restart = Vec::new();
    if next.validation_error.is_none() {
        start_errors.extend(service_errors(&next.config));
        let changed =
            settings::all().filter(|setting| spelling::differs(setting, values, &next.values));
        changed_by_restart.extend(changed.map(|setting| setting.name));
    }
    if start_errors.is_empty() {
        let rejections = quietly(|| peers.rejections(&next.config));
        start_errors.extend(rejections.map(|reasons| StartError {
            message: format!("no peer accepts a new connection: {}", reasons.join("; ")),
            advice: Some("check its peer certificate, and the CAs and CRLs of all members".into()),
        }));
    }
    for error in &mut start_errors {
        error.message = file::shorten(&error.message);
    }
    SettingsReply::Review { shared: shared::list(values, config), start_errors, changed_by_restart }
}

/// Drops the lines that `work` logs, which would read like those of a start.
fn quietly<T>(work: impl FnOnce() -> T) -> T {
    with_default(NoSubscriber::new(), work)
}

/// The options of the next start. A pipe is assumed to deliver the current values again.
fn next_options(startup: &Startup, config_file: Option<&str>, values: &Values) -> Options {
    if !config_file.is_some_and(file::is_irregular)
        && let Ok(Action::Run(options)) = options::read(&startup.arguments, &startup.environment)
    {
        return *options;
    }
    Options::of(values.clone(), config_file.map(str::to_owned))
}

/// What a start accepts, although the member could not continue its service.
fn service_errors(next: &Config) -> Vec<StartError> {
    let mut errors = Vec::new();
    for tls in [&next.client_tls, &next.peer_security] {
        errors.extend(tls.check_crl().err().map(|error| StartError {
            message: format!("the revocation list cannot be used: {error}"),
            advice: Some("replace the file; until then, every new connection is refused".into()),
        }));
    }
    if next.is_first_start() {
        errors.push(StartError {
            message: format!("it would find no WAL for {}", next.data_dir().display()),
            advice: Some(
                "check data-dir and wal-dir. If the files are lost, replace the member".into(),
            ),
        });
    }
    errors
}

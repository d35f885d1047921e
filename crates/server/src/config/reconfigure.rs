//! Changes settings of a running member.

mod files;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use api::{Code, Status};
use metrics::Metrics;
use rpc::{AccessLog, Inbox, ReactorMessage, Requester};
use settings::ExtraSettings;

use crate::Config;
use crate::config::options;
use crate::config::security::Security;
pub(crate) use files::StartupPipes;

/// Passes new settings to the threads of a member. [`crate::Member::reconfigurer`] makes one.
#[derive(Clone, Debug)]
pub struct Reconfigurer {
    pub(crate) config: Config,
    pub(crate) security: Security,
    pub(crate) resources: platform::Resources,
    pub(crate) pipes: StartupPipes,
    pub(crate) apply: SyncSender<apply::Input>,
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) access_log: Option<Arc<AccessLog>>,
}

impl Reconfigurer {
    /// Applies the changeable settings from `requested`, and ignores all others. These are the
    /// quota, the settings of compaction and automatic defragmentation, the warning thresholds,
    /// [`Config::access_log_reads`], and the TLS file paths. They take effect for requests and
    /// handshakes that begin after this call.
    ///
    /// # Errors
    /// If a file cannot be used or is not a regular file, or TLS or certificate verification would
    /// be turned on or off. Nothing changes then.
    pub fn reconfigure(&mut self, requested: &Config) -> Result<(), String> {
        self.reconfigure_with(requested, &self.config.extra.clone())
    }

    /// Like [`Reconfigurer::reconfigure`], and also takes the changeable ones of the
    /// `extra_settings`.
    ///
    /// # Errors
    /// As [`Reconfigurer::reconfigure`], and if one of them is not valid.
    pub fn reconfigure_with(
        &mut self,
        requested: &Config,
        extra_settings: &ExtraSettings,
    ) -> Result<(), String> {
        let mut config = self.preview(requested)?;
        config.extra.take_changeable(extra_settings);
        let apply_settings = options::apply_settings(&config).map_err(|err| err.to_string())?;
        if tls_files_differ(&self.config, &config) {
            self.pipes.check_change(&self.config, &config, self.security.clients.is_some())?;
            self.security.replace(&config).map_err(|err| err.to_string())?;
        }
        let limits = Arc::new(options::client_limits(&config, self.resources));
        self.metrics.server_quota_backend_bytes.set(limits.quota_bytes);
        for inbox in self.inboxes.iter() {
            inbox.push(ReactorMessage::Limits(Arc::clone(&limits)));
        }
        // The queue is closed only if the member has stopped.
        let _ = self.apply.send(apply::Input::Reconfigure(apply_settings));
        self.config = config;
        Ok(())
    }

    /// The configuration that [`Reconfigurer::reconfigure`] would derive from `requested`. This
    /// reads no file and changes nothing.
    ///
    /// # Errors
    /// If the change needs a restart.
    pub fn preview(&self, requested: &Config) -> Result<Config, String> {
        let requested = requested.clone().with_defaults();
        if !has_same_tls_mode(&self.config, &requested) {
            return Err(NEEDS_RESTART.to_owned());
        }
        let mut config = self.config.clone();
        config.take_changeable(&requested);
        config.check_access_log()?;
        Ok(config)
    }

    /// The configuration that the member runs with.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The extra settings that the member runs with.
    #[must_use]
    pub fn extra_settings(&self) -> &ExtraSettings {
        &self.config.extra
    }

    /// The size of the database in bytes, which the quota limits.
    #[doc(hidden)]
    #[must_use]
    pub fn database_bytes(&self) -> u64 {
        self.metrics.mvcc_db_total_size_in_bytes.get().unsigned_abs()
    }

    /// Writes a change of settings into the access log, if there is one. Each of `settings` is a
    /// name, or `name=value`. `error` is why the change was rejected.
    #[doc(hidden)]
    pub fn record(&self, requester: &Requester, settings: &[String], error: Option<&str>) {
        let to_status = |error: &str| Status::new(Code::InvalidArgument, error.to_owned());
        if let Some(log) = &self.access_log {
            log.record_settings(requester, settings, &error.map_or(Status::OK, to_status));
        }
    }
}

const NEEDS_RESTART: &str = "a certificate, key or CA file can be replaced by another, but adding or removing one needs a restart";

/// Whether both configurations enable TLS and certificate verification alike, for clients and
/// peers.
fn has_same_tls_mode(old: &Config, new: &Config) -> bool {
    let files_set =
        |tls: &tls::Options| [&tls.cert, &tls.key, &tls.trusted_ca].map(Option::is_some);
    files_set(&old.client_tls) == files_set(&new.client_tls)
        && files_set(&old.peer_security) == files_set(&new.peer_security)
}

fn tls_files_differ(old: &Config, new: &Config) -> bool {
    old.client_tls != new.client_tls || old.peer_security != new.peer_security
}

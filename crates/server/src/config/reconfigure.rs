//! Changes settings of a running member.

mod files;

use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use api::{Code, Status};
use rpc::{AccessLog, CoreMessage, Inbox, Metrics, Requester};

use crate::Config;
use crate::config::options;
use crate::config::security::Security;
pub(crate) use files::StartPipes;

/// Passes new settings to the threads of a member. [`crate::Member::reconfigurer`] makes one.
#[derive(Clone, Debug)]
pub struct Reconfigurer {
    pub(crate) config: Config,
    pub(crate) security: Security,
    pub(crate) resources: platform::Resources,
    pub(crate) pipes: StartPipes,
    pub(crate) apply: SyncSender<apply::Input>,
    pub(crate) inboxes: Arc<[Arc<Inbox>]>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) access_log: Option<Arc<AccessLog>>,
}

impl Reconfigurer {
    /// Takes these settings from `wanted`, and ignores all others: the quota, the settings of compaction and automatic
    /// defragmentation, the durations for warnings, [`Config::access_log_reads`], and the paths of the files for TLS. They
    /// hold for requests and handshakes that begin after this call.
    ///
    /// # Errors
    /// If a file cannot be used or is not a regular file, or TLS or its check of certificates would be turned on or off. Nothing changes then.
    pub fn reconfigure(&mut self, wanted: &Config) -> Result<(), String> {
        let config = self.preview(wanted)?;
        if has_other_files(&self.config, &config) {
            self.pipes.check_change(&self.config, &config, self.security.clients.is_some())?;
            self.security.replace(&config).map_err(|err| err.to_string())?;
        }
        let limits = Arc::new(options::front_door(&config, self.resources));
        self.metrics.server_quota_backend_bytes.set(limits.quota_bytes);
        for inbox in self.inboxes.iter() {
            inbox.push(CoreMessage::Limits(Arc::clone(&limits)));
        }
        // The queue is closed only if the member has stopped.
        let _ = self.apply.send(apply::Input::Reconfigure(options::apply_settings(&config)));
        self.config = config;
        Ok(())
    }

    /// The configuration that [`Reconfigurer::reconfigure`] would make of `wanted`. This reads no file and changes nothing.
    ///
    /// # Errors
    /// If the change needs a restart.
    pub fn preview(&self, wanted: &Config) -> Result<Config, String> {
        let (running, wanted) = (self.config.clone(), wanted.clone().with_defaults());
        if running.peer_tls.is_some() != wanted.peer_tls.is_some() {
            return Err(NEEDS_RESTART.to_owned());
        }
        let config = Config {
            client_tls: with_files(&running.client_tls, &wanted.client_tls)?,
            peer_security: with_files(&running.peer_security, &wanted.peer_security)?,
            peer_tls: wanted.peer_tls,
            quota_backend_bytes: wanted.quota_backend_bytes,
            auto_compaction: wanted.auto_compaction,
            compaction_batch_limit: wanted.compaction_batch_limit,
            compaction_sleep_interval: wanted.compaction_sleep_interval,
            auto_defrag_ratio: wanted.auto_defrag_ratio,
            warning_apply_duration: wanted.warning_apply_duration,
            warning_unary_request_duration: wanted.warning_unary_request_duration,
            access_log_reads: wanted.access_log_reads,
            ..running
        };
        config.check_access_log()?;
        Ok(config)
    }

    /// The configuration that the member runs with.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The size of the database in bytes, which the quota limits.
    #[must_use]
    pub fn database_bytes(&self) -> u64 {
        self.metrics.mvcc_db_total_size_in_bytes.get().unsigned_abs()
    }

    /// Writes a change of settings into the access log, if there is one. Each of `settings` is a name, or `name=value`.
    /// `error` is why the change was refused.
    pub fn record(&self, requester: &Requester, settings: &[String], error: Option<&str>) {
        let refused = |error: &str| Status::new(Code::InvalidArgument, error.to_owned());
        if let Some(log) = &self.access_log {
            log.record_settings(requester, settings, &error.map_or(Status::OK, refused));
        }
    }
}

const NEEDS_RESTART: &str = "a certificate, key or CA file can be replaced by another, but adding or removing one needs a restart";

/// The running options with the paths of the wanted ones.
fn with_files(running: &tls::Options, wanted: &tls::Options) -> Result<tls::Options, String> {
    let has = |it: &tls::Options| [&it.cert, &it.key, &it.trusted_ca].map(Option::is_some);
    if has(running) != has(wanted) {
        return Err(NEEDS_RESTART.to_owned());
    }
    let (mut options, wanted) = (running.clone(), wanted.clone());
    (options.cert, options.key) = (wanted.cert, wanted.key);
    (options.client_cert, options.client_key) = (wanted.client_cert, wanted.client_key);
    (options.trusted_ca, options.crl) = (wanted.trusted_ca, wanted.crl);
    Ok(options)
}

fn has_other_files(one: &Config, other: &Config) -> bool {
    (&one.client_tls, &one.peer_security, &one.peer_tls)
        != (&other.client_tls, &other.peer_security, &other.peer_tls)
}

//! The options of the endpoints under `/debug`.

use std::sync::mpsc::SyncSender;

use crate::SettingsCall;

/// Whether a member serves `/debug/busy` and `/debug/settings`, and what clients may change there.
/// The options are fixed when the member starts. By default the endpoints are served, and
/// `/debug/settings` responds that nothing can be changed.
#[derive(Clone, Debug, Default)]
pub struct DebugEndpoints {
    pub(crate) is_disabled: bool,
    pub(crate) allows_tls_path_changes: bool,
    pub(crate) serves_profiles: bool,
    pub(crate) settings: Option<SyncSender<SettingsCall>>,
}

impl DebugEndpoints {
    /// `--enable-debug-pages`: with `false`, both endpoints and `/debug/self-heal` return 404, as
    /// in etcd.
    #[must_use]
    pub fn enabled(self, is_enabled: bool) -> Self {
        Self { is_disabled: !is_enabled, ..self }
    }

    /// `--allow-tls-path-changes`: with `true`, clients may change the paths of TLS files while
    /// authentication is off.
    #[must_use]
    pub fn allowing_tls_path_changes(self, is_allowed: bool) -> Self {
        Self { allows_tls_path_changes: is_allowed, ..self }
    }

    /// `--enable-pprof`: with `true`, any client may take a CPU profile of the whole process at
    /// `/debug/pprof/profile`. The first profile replaces the process's handler of SIGPROF.
    #[must_use]
    pub fn serving_profiles(self, is_enabled: bool) -> Self {
        Self { serves_profiles: is_enabled, ..self }
    }

    /// Passes the requests that arrive at `/debug/settings` to this queue. The application handles
    /// them, since it knows where its settings come from.
    #[must_use]
    pub fn with_settings(self, queue: SyncSender<SettingsCall>) -> Self {
        Self { settings: Some(queue), ..self }
    }
}

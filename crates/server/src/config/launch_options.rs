//! The options of a member that [`Config`](crate::Config) does not have.

use rpc::DebugPages;
use settings::ExtraSettings;

/// Further options for [`Member::try_launch`](crate::Member::try_launch). The defaults are those of
/// the `etcd` binary.
#[derive(Clone, Debug, Default)]
pub struct LaunchOptions {
    pub(crate) debug_endpoints: DebugPages,
    pub(crate) extra_settings: ExtraSettings,
    pub(crate) reports_to_systemd: bool,
    pub(crate) has_forced_setting: bool,
    /// Whether the member reserves little disk space and address space, as those of tests do.
    pub(crate) has_small_files: bool,
}

impl LaunchOptions {
    /// The settings that [`Config`](crate::Config) has no field for. They replace an earlier
    /// [`self_heal_dry_run`](Self::self_heal_dry_run), which is one of them.
    ///
    /// ```
    /// use server::LaunchOptions;
    /// use server::settings::ExtraSettings;
    ///
    /// let extra = ExtraSettings::default().with_self_heal_dry_run(true);
    /// let options = LaunchOptions::default().with_extra_settings(extra);
    /// ```
    #[must_use]
    pub fn with_extra_settings(self, extra_settings: ExtraSettings) -> Self {
        Self { extra_settings, ..self }
    }

    /// The options of the endpoints under `/debug` that etcd does not have.
    #[must_use]
    pub fn with_pages(self, debug_endpoints: DebugPages) -> Self {
        Self { debug_endpoints, ..self }
    }

    /// With `true`, a slow startup reports its status to systemd, and extends the unit's start
    /// timeout while it makes progress. This is opt-in, because the application owns the unit. The
    /// application also reports that it is [ready](crate::systemd::ready).
    #[must_use]
    pub fn reporting_to_systemd(self, reports: bool) -> Self {
        Self { reports_to_systemd: reports, ..self }
    }

    /// With `true`, the metrics show `--force-new-cluster` even if this launch does not act on it.
    /// A process that restarts itself ignores that setting, but the operator's next start will not.
    #[doc(hidden)]
    #[must_use]
    pub fn with_forced_setting(self, has_forced_setting: bool) -> Self {
        Self { has_forced_setting, ..self }
    }

    /// `--self-heal-dry-run`: with `true`, the member runs the periodic hash check and reports what
    /// self-healing would do. It otherwise behaves as without
    /// [`Config::self_heal`](crate::Config::self_heal), even if that is set.
    #[must_use]
    pub fn self_heal_dry_run(self, is_dry_run: bool) -> Self {
        Self { extra_settings: self.extra_settings.with_self_heal_dry_run(is_dry_run), ..self }
    }
}

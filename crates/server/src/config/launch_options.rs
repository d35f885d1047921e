//! The options of a member that [`Config`] does not have.

use rpc::DebugEndpoints;
use settings::ExtraSettings;

use crate::Config;

/// Further options for [`Member::try_launch`](crate::Member::try_launch). The defaults are those of
/// the `etcd` binary.
#[derive(Clone, Debug, Default)]
pub struct LaunchOptions {
    pub(crate) debug_endpoints: DebugEndpoints,
    pub(crate) extra_settings: Option<ExtraSettings>,
    pub(crate) reports_to_systemd: bool,
    /// Whether the member reserves little disk space and address space, as those of tests do.
    pub(crate) has_small_files: bool,
    /// The switch with which a test cuts the member off from its peers.
    pub(crate) link: Option<transport::Link>,
}

impl LaunchOptions {
    /// The settings that [`Config`] has no field for.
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
        Self { extra_settings: Some(extra_settings), ..self }
    }

    /// The whole configuration of a member that starts with these options.
    pub(crate) fn complete(&self, config: &Config) -> Config {
        let extra = self.extra_settings.as_ref().unwrap_or(&config.extra).clone();
        Config { extra, ..config.clone() }.with_defaults()
    }

    /// The options of the endpoints under `/debug` that etcd does not have.
    #[doc(hidden)]
    #[must_use]
    pub fn with_debug_endpoints(self, debug_endpoints: DebugEndpoints) -> Self {
        Self { debug_endpoints, ..self }
    }

    /// With `true`, a slow startup reports its status to systemd, and extends the unit's start
    /// timeout while it makes progress. This is opt-in, because the application owns the unit. The
    /// application also reports that it is ready.
    #[doc(hidden)]
    #[must_use]
    pub fn reporting_to_systemd(self, reports: bool) -> Self {
        Self { reports_to_systemd: reports, ..self }
    }
}

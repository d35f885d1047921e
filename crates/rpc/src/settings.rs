//! Requests to list or change the member's settings, for the application that has read them.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use tokio::sync::oneshot;

use crate::Requester;

/// A request to `/debug/settings`, with its client's permissions. Its user has already been
/// checked.
#[derive(Debug)]
pub struct SettingsCall {
    /// What is requested.
    pub action: SettingsAction,
    /// The origin of the request, for the access log.
    pub requester: Requester,
    /// Whether the client accepts a quota below the size of the database.
    pub force: bool,
    /// The limits for [`SettingsAction::Set`], which the receiver must enforce. They do not apply
    /// to a reload, whose values come from the operator's file.
    pub rights: SettingsRights,
    /// Takes the response, or the reason why nothing was changed. `None` if no client waits.
    pub answer: Option<oneshot::Sender<Result<SettingsReply, SettingsRefusal>>>,
}

impl SettingsCall {
    /// The reload that a signal to the process requests.
    #[must_use]
    pub fn signal() -> Self {
        Self {
            action: SettingsAction::Reload,
            requester: Requester::signal(),
            force: false,
            rights: SettingsRights::default(),
            answer: None,
        }
    }
}

/// Permissions for privileged changes through `/debug/settings`. The default grants none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SettingsRights {
    pub(crate) may_change_tls_paths: bool,
    pub(crate) may_lower_quota: bool,
}

impl SettingsRights {
    /// Checks that the client may change the setting with this name.
    ///
    /// # Errors
    /// If it is the path of a TLS file. These paths control access to other ports, and make the
    /// member read files.
    pub fn check_change(self, name: &str) -> Result<(), SettingsRefusal> {
        if self.may_change_tls_paths || !name.ends_with("-file") {
            return Ok(());
        }
        Err(SettingsRefusal::Forbidden(format!(
            "only root may change {name:?}, and authentication is off; enable authentication, change the configuration file and reload it, or start the member with --allow-tls-path-changes"
        )))
    }

    /// Checks that the client may lower the quota.
    ///
    /// # Errors
    /// If the member is a learner and the client is not root. A client cannot write there, but a
    /// quota that is reached stops the writes of the whole cluster.
    pub fn check_lower_quota(self) -> Result<(), SettingsRefusal> {
        let reason = "only root may lower the quota of a learner, and authentication is off; change its configuration file and reload it, or promote the member first unless it is a standby";
        if self.may_lower_quota {
            Ok(())
        } else {
            Err(SettingsRefusal::Forbidden(reason.to_owned()))
        }
    }
}

/// Why a [`SettingsCall`] has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingsRefusal {
    /// The request is invalid: status 400.
    Invalid(String),
    /// The client may not make this change: status 403.
    Forbidden(String),
}

impl From<String> for SettingsRefusal {
    fn from(reason: String) -> Self {
        Self::Invalid(reason)
    }
}

impl fmt::Display for SettingsRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Invalid(reason) | Self::Forbidden(reason)) = self;
        f.write_str(reason)
    }
}

impl std::error::Error for SettingsRefusal {}

/// What a [`SettingsCall`] requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingsAction {
    /// List the settings.
    List,
    /// Set these flags, named without their dashes, to these values: either all are set or none.
    Set(BTreeMap<String, String>),
    /// Read the configuration file again.
    Reload,
    /// Report what `etcdctl doctor` needs to know about the settings. Nothing changes.
    Review,
}

/// The response to a [`SettingsCall`], which is sent as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum SettingsReply {
    /// The response to [`SettingsAction::List`].
    List {
        /// The settings that can change while the member runs.
        settings: Vec<SettingValue>,
        /// The names of all others.
        need_restart: Vec<&'static str>,
    },
    /// The response to [`SettingsAction::Review`].
    Review {
        /// The settings that are normally the same on all members.
        shared: Vec<SharedSetting>,
        /// What would keep the member from serving after a restart.
        start_errors: Vec<StartError>,
        /// The settings that would have another value after a restart.
        changed_by_restart: Vec<&'static str>,
    },
    /// The response to a change.
    Changed {
        /// The settings whose values changed.
        changed: Vec<SettingChange>,
        /// The settings that differ in the configuration file, but take effect only after a
        /// restart.
        need_restart: Vec<&'static str>,
        /// The keys of the configuration file that a reload has ignored.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        unknown_keys: Vec<String>,
        /// Warnings about values that were accepted, but look like typos.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<String>,
    },
}

/// A setting with its current value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SettingValue {
    /// The name of the flag, without its dashes.
    pub name: &'static str,
    /// The value, as it is written on a command line.
    pub value: String,
}

/// A setting that is normally the same on all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SharedSetting {
    /// The name of the flag, without its dashes.
    pub name: &'static str,
    /// The value, in one spelling for all that mean the same. It has no path and no secret.
    pub value: String,
    /// Whether a difference weakens the cluster, or makes answers depend on the member.
    pub must_agree: bool,
}

/// Something that would keep the member from serving after a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StartError {
    /// What is wrong.
    pub message: String,
    /// What to change, unless the message says it.
    pub advice: Option<String>,
}

/// A setting that was changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SettingChange {
    /// The name of the flag, without its dashes.
    pub name: &'static str,
    /// The former value.
    pub from: String,
    /// The new value.
    pub to: String,
}

//! Requests to list or change the member's settings, for the program that has read them.

use std::collections::BTreeMap;

use serde::Serialize;
use tokio::sync::oneshot;

use crate::Requester;

/// A request that has arrived at `/debug/settings`. Its user was checked.
#[derive(Debug)]
pub struct SettingsRequest {
    /// What is asked for.
    pub action: SettingsAction,
    /// The origin of the request, for the access log.
    pub requester: Requester,
    /// Takes the answer, or the reason why nothing was changed. `None` if no client waits.
    pub answer: Option<oneshot::Sender<Result<SettingsAnswer, String>>>,
}

/// What a [`SettingsRequest`] asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingsAction {
    /// List the settings.
    List,
    /// Give these flags, named without their dashes, these values: all of them or none.
    Set(BTreeMap<String, String>),
    /// Read the configuration file again.
    Reload,
}

/// The answer to a [`SettingsRequest`], which is sent as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum SettingsAnswer {
    /// The answer to [`SettingsAction::List`].
    List {
        /// The settings that can change while the member runs.
        settings: Vec<SettingValue>,
        /// The names of all others.
        need_restart: Vec<&'static str>,
    },
    /// The answer to a change.
    Changed {
        /// The settings that have another value now.
        changed: Vec<SettingChange>,
        /// The settings that have another value in the configuration file, and keep theirs until a restart.
        need_restart: Vec<&'static str>,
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

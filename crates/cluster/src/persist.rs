//! Reads and writes members, versions and Raft's configuration in the backend.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use api::etcdserverpb::AlarmMember;
use backend::{AUTH_ENABLED_KEY, Backend, Bucket, Reader};
use bytes::Bytes;
use known_bugs::known_bug;
use prost::Message;
use raft::ConfState;
use serde::Deserialize;

use crate::json::put_string;
use crate::{JsonError, Member, Url, Version, hex};

pub(crate) const CLUSTER_VERSION_KEY: &[u8] = b"clusterVersion";
const DOWNGRADE_KEY: &[u8] = b"downgrade";
/// The key in bucket `meta` for Raft's configuration, which is stored as JSON.
pub const CONF_STATE_KEY: &[u8] = b"confState";
const STORAGE_VERSION_KEY: &[u8] = b"storageVersion";
/// The key of the [denylist](crate::denylist) in bucket `cluster`.
pub(crate) const DENYLIST_KEY: &[u8] = b"barredPeerURLs";
/// The value of each record in bucket `members_removed`, whose keys are IDs.
pub const MEMBERS_REMOVED_VALUE: &[u8] = b"removed";

/// The state of a downgrade of the cluster to an older version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downgrade {
    /// The target version, like `3.6.0`; empty if not enabled.
    pub target_version: String,
    /// Whether a downgrade is in progress.
    pub enabled: bool,
}

/// Why the membership could not be read; the caller stops the process.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The database is corrupted or the disk failed.
    #[error(transparent)]
    Backend(#[from] backend::Error),
    /// A record is not what etcd writes.
    #[error("couldn't read {bucket} from backend: key {key:?}: {reason}")]
    Corrupted {
        /// The bucket's name.
        bucket: &'static str,
        /// The record's key.
        key: String,
        /// What is wrong.
        reason: String,
    },
}

fn corrupted(bucket: &'static str, key: &[u8], reason: impl ToString) -> RestoreError {
    let key = String::from_utf8_lossy(key).into_owned();
    RestoreError::Corrupted { bucket, key, reason: reason.to_string() }
}

/// The key of an alarm in the backend.
pub(crate) fn encode_alarm(member_id: u64, alarm: i32) -> Vec<u8> {
    AlarmMember { member_id, alarm }.encode_to_vec()
}

/// Decodes the member and the type of an alarm. `None` if [`encode_alarm`] gives other bytes, which
/// etcd has never written and which [`Alarms::deactivate`](crate::Alarms::deactivate) could not
/// delete.
pub(crate) fn decode_alarm(key: &[u8]) -> Option<AlarmMember> {
    let decoded = AlarmMember::decode(key).ok()?;
    if encode_alarm(decoded.member_id, decoded.alarm) == key { Some(decoded) } else { None }
}

fn parse_member_key(key: &[u8]) -> Result<u64, String> {
    let id = std::str::from_utf8(key).ok().and_then(|key| u64::from_str_radix(key, 16).ok());
    id.ok_or_else(|| "failed to parse member id from key".to_owned())
}

fn parse_member(key: &[u8], value: &[u8]) -> Result<(u64, Member), String> {
    let member = Member::from_json(value).map_err(|err| err.to_string())?;
    Ok((parse_member_key(key)?, member))
}

/// Whether all releases from 3.5 to 3.7 that may open the file can load this record. Records that
/// this crate does not read pass.
#[must_use]
pub fn is_loadable(bucket: Bucket, key: &[u8], value: &[u8]) -> bool {
    let is_known = |version: Version| version.cluster() <= Version::STORAGE_MAX;
    match (bucket, key) {
        // Raft leaves the ID 0 out of its configuration, and then finds that this differs from the
        // stored one.
        (Bucket::Members, _) => parse_member(key, value)
            .is_ok_and(|(id, member)| id != 0 && Url::parse_all(&member.peer_urls).is_ok()),
        (Bucket::MembersRemoved, _) => parse_member_key(key).is_ok(),
        (Bucket::Alarm, _) => decode_alarm(key).is_some(),
        (Bucket::Cluster, CLUSTER_VERSION_KEY) => parse_version(value).is_some_and(is_known),
        (Bucket::Cluster, DOWNGRADE_KEY) => parse_downgrade(value).is_ok(),
        // etcd treats an unparsable storage version as missing.
        (Bucket::Meta, STORAGE_VERSION_KEY) => parse_version(value)
            .is_none_or(|version| version.migration_steps(Version::STORAGE_MAX).is_ok()),
        _ => true,
    }
}

/// Visits all records of a bucket until one is invalid.
fn for_each(
    reader: &Reader,
    bucket: Bucket,
    name: &'static str,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), String>,
) -> Result<(), RestoreError> {
    let mut result = Ok(());
    reader.scan(bucket, &[], &[], 0, |key, value| match visit(key, value) {
        Ok(()) => ControlFlow::Continue(()),
        Err(reason) => {
            result = Err(corrupted(name, key, reason));
            ControlFlow::Break(())
        }
    })?;
    result
}

/// Reads the members, and the IDs of the removed ones.
///
/// # Errors
/// If the database is corrupted.
pub fn load_members(
    reader: &Reader,
) -> Result<(BTreeMap<u64, Member>, BTreeSet<u64>), RestoreError> {
    let mut members = BTreeMap::new();
    for_each(reader, Bucket::Members, "members", |key, value| {
        members.extend([parse_member(key, value)?]);
        Ok(())
    })?;
    let mut removed = BTreeSet::new();
    for_each(reader, Bucket::MembersRemoved, "members_removed", |key, _| {
        removed.insert(parse_member_key(key)?);
        Ok(())
    })?;
    Ok((members, removed))
}

pub(crate) fn save_member(member: &Member, backend: &mut Backend) {
    let key = hex(member.id);
    backend.put(Bucket::Members, key.as_bytes(), member.to_json().into());
}

pub(crate) fn remove_member(id: u64, backend: &mut Backend) {
    let key = hex(id);
    let mut writer = backend.write();
    writer.delete(Bucket::Members, key.as_bytes());
    if known_bug!("removed-members-forgotten") {
        return;
    }
    let value = Bytes::from_static(MEMBERS_REMOVED_VALUE);
    writer.put(Bucket::MembersRemoved, key.as_bytes(), value);
}

pub(crate) fn trim_members(backend: &mut Backend) -> Result<(), RestoreError> {
    for bucket in [Bucket::Members, Bucket::MembersRemoved] {
        let mut keys = Vec::new();
        backend.reader().scan(bucket, &[], &[], 0, |key, _| {
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
        for key in keys {
            backend.delete(bucket, &key);
        }
    }
    Ok(())
}

fn parse_version(text: &[u8]) -> Option<Version> {
    Version::parse(std::str::from_utf8(text).ok()?)
}

/// Reads the cluster's version; `None` until it is decided.
///
/// # Errors
/// If the database is corrupted.
pub fn load_version(reader: &Reader) -> Result<Option<Version>, RestoreError> {
    let Some(text) = reader.get(Bucket::Cluster, CLUSTER_VERSION_KEY)? else { return Ok(None) };
    match parse_version(&text) {
        Some(version) => Ok(Some(version)),
        None => Err(corrupted("cluster", CLUSTER_VERSION_KEY, "not a version")),
    }
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct JsonDowngrade {
    #[serde(rename = "target-version")]
    target_version: Option<String>,
    enabled: Option<bool>,
}

pub(crate) fn load_downgrade(reader: &Reader) -> Result<Downgrade, RestoreError> {
    let Some(json) = reader.get(Bucket::Cluster, DOWNGRADE_KEY)? else {
        return Ok(Downgrade::default());
    };
    parse_downgrade(&json)
}

fn parse_downgrade(json: &[u8]) -> Result<Downgrade, RestoreError> {
    let json: JsonDowngrade =
        serde_json::from_slice(json).map_err(|err| corrupted("cluster", DOWNGRADE_KEY, err))?;
    let downgrade = Downgrade {
        target_version: json.target_version.unwrap_or_default(),
        enabled: json.enabled.unwrap_or_default(),
    };
    if downgrade.enabled && Version::parse(&downgrade.target_version).is_none() {
        return Err(corrupted("cluster", DOWNGRADE_KEY, "not a version"));
    }
    Ok(downgrade)
}

pub(crate) fn save_downgrade(downgrade: &Downgrade, backend: &mut Backend) {
    let mut json = String::from("{\"target-version\":");
    put_string(&mut json, &downgrade.target_version);
    json.push_str(&format!(",\"enabled\":{}}}", downgrade.enabled));
    backend.put(Bucket::Cluster, DOWNGRADE_KEY, json.into());
}

/// Encodes Raft's configuration as JSON, without empty lists, and without `auto_leave` if it is
/// unset.
pub fn conf_state_to_json(conf_state: &ConfState) -> String {
    let lists = [
        ("voters", &conf_state.voters),
        ("learners", &conf_state.learners),
        ("voters_outgoing", &conf_state.voters_outgoing),
        ("learners_next", &conf_state.learners_next),
    ];
    let mut fields: Vec<String> = Vec::new();
    for (name, ids) in lists {
        if !ids.is_empty() {
            let ids: Vec<String> = ids.iter().map(u64::to_string).collect();
            fields.push(format!("\"{name}\":[{}]", ids.join(",")));
        }
    }
    if let Some(auto_leave) = conf_state.auto_leave {
        fields.push(format!("\"auto_leave\":{auto_leave}"));
    }
    format!("{{{}}}", fields.join(","))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct JsonConfState {
    voters: Option<Vec<u64>>,
    learners: Option<Vec<u64>>,
    voters_outgoing: Option<Vec<u64>>,
    learners_next: Option<Vec<u64>>,
    auto_leave: Option<bool>,
}

/// Reads what [`conf_state_to_json`] writes.
///
/// # Errors
/// If the bytes are not the JSON of a configuration.
pub fn conf_state_from_json(bytes: &[u8]) -> Result<ConfState, JsonError> {
    let json: JsonConfState = serde_json::from_slice(bytes)?;
    Ok(ConfState {
        voters: json.voters.unwrap_or_default(),
        learners: json.learners.unwrap_or_default(),
        voters_outgoing: json.voters_outgoing.unwrap_or_default(),
        learners_next: json.learners_next.unwrap_or_default(),
        auto_leave: json.auto_leave,
    })
}

/// Returns Raft's configuration according to the members in the file. The record that
/// [`save_conf_state`] writes is not reliable: after a backup was restored, etcd leaves the old
/// cluster's configuration there until the next change.
///
/// # Errors
/// If the database is corrupted.
pub fn conf_state_of(file: &bolt::ReadTx) -> Result<ConfState, RestoreError> {
    let bolt_error = |err| RestoreError::Backend(backend::Error::Bolt(err));
    let mut members = BTreeMap::new();
    if let Some(mut cursor) = file.cursor(Bucket::Members.name()).map_err(bolt_error)? {
        let mut record = cursor.first().map_err(bolt_error)?;
        while let Some(bolt::Item { key, value, .. }) = record {
            let member = parse_member(key, value);
            members.extend([member.map_err(|reason| corrupted("members", key, reason))?]);
            record = cursor.next().map_err(bolt_error)?;
        }
    }
    Ok(conf_state_of_members(&members))
}

pub(crate) fn conf_state_of_members(members: &BTreeMap<u64, Member>) -> ConfState {
    let ids_with_role = |is_learner| {
        let members = members.iter().filter(move |(_, member)| member.is_learner == is_learner);
        members.map(|(id, _)| *id).collect()
    };
    ConfState {
        voters: ids_with_role(false),
        learners: ids_with_role(true),
        auto_leave: Some(false),
        ..ConfState::default()
    }
}

/// Whether authentication is enabled in the database.
///
/// # Errors
/// If the database is corrupted.
pub fn is_auth_enabled(reader: &Reader) -> Result<bool, RestoreError> {
    Ok(reader.get(Bucket::Auth, AUTH_ENABLED_KEY)?.is_some_and(|value| value[..] == [1]))
}

/// Writes Raft's configuration to bucket `meta`.
pub fn save_conf_state(conf_state: &ConfState, backend: &mut Backend) {
    backend.put(Bucket::Meta, CONF_STATE_KEY, conf_state_to_json(conf_state).into());
}

/// Reads what [`save_conf_state`] has written; `None` in databases from before etcd 3.5. It may be
/// out of date, see [`conf_state_of`].
///
/// # Errors
/// If the database is corrupted.
pub fn load_conf_state(reader: &Reader) -> Result<Option<ConfState>, RestoreError> {
    let Some(json) = reader.get(Bucket::Meta, CONF_STATE_KEY)? else { return Ok(None) };
    match conf_state_from_json(&json) {
        Ok(conf_state) => Ok(Some(conf_state)),
        Err(err) => Err(corrupted("meta", CONF_STATE_KEY, err)),
    }
}

/// Writes the storage version, which is the version whose data the backend holds; `None` removes
/// the field, as etcd 3.5 does not have it.
pub fn save_storage_version(version: Option<Version>, backend: &mut Backend) {
    match version {
        Some(version) => {
            let text = version.cluster().to_string().into();
            backend.put(Bucket::Meta, STORAGE_VERSION_KEY, text);
        }
        None => backend.delete(Bucket::Meta, STORAGE_VERSION_KEY),
    }
}

/// Reads the storage version, which is the version whose data the backend holds; `None` in
/// databases from before etcd 3.6, or if the value is not a version.
///
/// # Errors
/// If the database is corrupted.
pub fn load_storage_version(reader: &Reader) -> Result<Option<Version>, RestoreError> {
    let text = reader.get(Bucket::Meta, STORAGE_VERSION_KEY)?;
    Ok(text.and_then(|text| parse_version(&text)))
}

//! The members and the version of the cluster. [`conf_change`](crate::conf_change) changes the
//! members.

use std::collections::{BTreeMap, BTreeSet};

use backend::{Backend, Bucket};
use raft::ConfState;

use crate::persist::{self, DENYLIST_KEY, Downgrade, RestoreError};
use crate::releases::{
    LAST_ALARM_DECIDES, OLD_ENTRIES_REPLAYED, is_version_decided, learner_limit,
};
use crate::{Attributes, Member, Version};

/// How many learners a cluster may have, unless `--max-learners` says otherwise.
const LEARNERS_MAX: usize = 1;

/// The members and the version of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub(crate) local_id: u64,
    pub(crate) cluster_id: u64,
    max_learners: Option<usize>,
    version: Option<Version>,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) removed: BTreeSet<u64>,
    /// See [`Cluster::is_barred`].
    pub(crate) denylist: BTreeSet<String>,
    downgrade: Downgrade,
}

impl Cluster {
    /// Creates a cluster from the ID and the members that another member has reported.
    pub fn from_members(cluster_id: u64, members: impl IntoIterator<Item = Member>) -> Self {
        let members = members.into_iter().map(|member| (member.id, member)).collect();
        Self { cluster_id, members, ..Self::default() }
    }

    /// Reads the cluster from the backend. The IDs of this member and of the cluster are in the
    /// WAL; [`Cluster::set_ids`] adds them.
    ///
    /// # Errors
    /// If the database is corrupted.
    pub fn restore(backend: &Backend) -> Result<Self, RestoreError> {
        let reader = backend.reader();
        let (members, removed) = persist::load_members(&reader)?;
        let mut cluster = Self {
            version: persist::load_version(&reader)?,
            downgrade: persist::load_downgrade(&reader)?,
            members,
            removed,
            ..Self::default()
        };
        cluster.load_denylist(&reader)?;
        Ok(cluster)
    }

    /// Sets the IDs of this member and of the cluster.
    pub fn set_ids(&mut self, local_id: u64, cluster_id: u64) {
        self.local_id = local_id;
        self.cluster_id = cluster_id;
    }

    /// Sets `--max-learners`; the default is 1.
    pub fn set_max_learners(&mut self, max: usize) {
        self.max_learners = Some(max);
    }

    /// This member's `--max-learners`. See [`Cluster::learner_limit`].
    pub fn max_learners(&self) -> usize {
        self.max_learners.unwrap_or(LEARNERS_MAX)
    }

    /// How many learners this member accepts at the cluster's present version.
    // DIFF(etcd): etcd 3.6 and 3.7 follow --max-learners also while the cluster's version is 3.5.
    pub fn learner_limit(&self) -> usize {
        learner_limit(self.version, self.max_learners())
    }

    /// Whether alarms [lapse](crate::Alarms::is_lapsed) at the cluster's present version.
    pub fn lets_alarms_lapse(&self) -> bool {
        is_version_decided(self.version) && LAST_ALARM_DECIDES.concerns(self.version)
    }

    /// Whether this member's files may be rolled back to a release that must not find membership
    /// changes after the last snapshot.
    pub fn must_snapshot_changes(&self) -> bool {
        is_version_decided(self.version) && OLD_ENTRIES_REPLAYED.concerns(self.version)
    }

    /// This member's ID.
    pub fn local_id(&self) -> u64 {
        self.local_id
    }

    /// The cluster's ID.
    pub fn id(&self) -> u64 {
        self.cluster_id
    }

    /// The members by ascending ID.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Member> + Clone {
        self.members.values()
    }

    /// The voting members, by ascending ID.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| !member.is_learner)
    }

    /// Whether this many voters are a majority.
    pub fn is_quorum(&self, voters: usize) -> bool {
        crate::is_majority(voters, self.voters().count())
    }

    /// The member with this ID.
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.get(&id)
    }

    /// The first member with this name.
    pub fn member_by_name(&self, name: &str) -> Option<&Member> {
        self.members.values().find(|member| member.name == name)
    }

    /// Whether a member with this ID was removed.
    pub fn is_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// The IDs of removed members, ascending.
    pub fn removed(&self) -> impl Iterator<Item = u64> {
        self.removed.iter().copied()
    }

    /// Whether this member is a learner.
    pub fn is_local_learner(&self) -> bool {
        self.member(self.local_id).is_some_and(|member| member.is_learner)
    }

    /// The peer URLs of all members, sorted.
    pub fn peer_urls(&self) -> Vec<String> {
        sorted(self.members.values().flat_map(|member| &member.peer_urls))
    }

    /// The client URLs of all members, sorted.
    pub fn client_urls(&self) -> Vec<String> {
        sorted(self.members.values().flat_map(|member| &member.client_urls))
    }

    /// The cluster version, which all members support; `None` until the first leader has set it.
    pub fn version(&self) -> Option<Version> {
        self.version
    }

    /// The state of the cluster's downgrade. It says whether a downgrade is enabled, and to which
    /// version.
    pub fn downgrade(&self) -> &Downgrade {
        &self.downgrade
    }

    /// The members as Raft's configuration. etcd makes no joint changes, so there is only this one
    /// configuration.
    pub fn conf_state(&self) -> ConfState {
        persist::conf_state_of_members(&self.members)
    }

    pub(crate) fn put_member(&mut self, member: Member, backend: &mut Backend) {
        persist::save_member(&member, backend);
        let is_denylisted = self.is_barred(&member.peer_urls);
        self.members.insert(member.id, member);
        if is_denylisted {
            self.save_denylist(backend);
        }
    }

    pub(crate) fn drop_member(&mut self, id: u64, backend: &mut Backend) {
        self.members.remove(&id);
        self.removed.insert(id);
        persist::remove_member(id, backend);
    }

    /// Applies the attributes that a member has published. Returns whether there is such a member.
    pub fn update_attributes(
        &mut self,
        id: u64,
        attributes: Attributes,
        backend: &mut Backend,
    ) -> bool {
        let Some(member) = self.members.get_mut(&id) else { return false };
        member.name = attributes.name;
        member.client_urls = attributes.client_urls;
        persist::save_member(member, backend);
        true
    }

    /// Applies a new cluster version.
    pub fn set_version(&mut self, version: Version, backend: &mut Backend) {
        self.version = Some(version);
        let text = version.to_string().into();
        backend.put(Bucket::Cluster, persist::CLUSTER_VERSION_KEY, text);
    }

    /// Applies the start or the end of a downgrade. A target that is not a version ends the current
    /// downgrade.
    pub fn set_downgrade(&mut self, mut downgrade: Downgrade, backend: &mut Backend) {
        if !downgrade.enabled || Version::parse(&downgrade.target_version).is_none() {
            downgrade = Downgrade::default();
        }
        persist::save_downgrade(&downgrade, backend);
        self.downgrade = downgrade;
    }

    /// Writes [`Cluster::conf_state`] to bucket `meta`.
    pub fn save_conf_state(&self, backend: &mut Backend) {
        persist::save_conf_state(&self.conf_state(), backend);
    }

    /// Replaces all members in the backend, including the removed and the barred ones, by those of
    /// this cluster. This is meant for a snapshot from which a new cluster starts.
    ///
    /// # Errors
    /// If the database is corrupted.
    pub fn replace_members(&self, backend: &mut Backend) -> Result<(), RestoreError> {
        persist::trim_members(backend)?;
        backend.delete(Bucket::Cluster, DENYLIST_KEY);
        for member in self.members.values() {
            persist::save_member(member, backend);
        }
        Ok(())
    }
}

pub(crate) fn sorted<'a>(urls: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    let mut urls: Vec<String> = urls.into_iter().cloned().collect();
    urls.sort_unstable();
    urls
}

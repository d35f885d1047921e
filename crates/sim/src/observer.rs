//! Observes what all members do, and reports a violation when two of them disagree.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use api::Error;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::internal::{InternalRequestRef, OpRef};
use api::key_value::KeyValueRef;
use apply::Applier;
use backend::Bucket;
use bytes::Bytes;
use datadir::Persist;
use mvcc::{EventBatch, EventKind, RangeArgs};
use prost::Message;
use raft::{Entry, EntryType, MessageType};

use crate::check::rbac::RbacModel;
use crate::counts::Counts;
use crate::healing::has_corrupt_record;
use crate::request_id::{self, CLIENT_REACTOR};

/// The initial interval, in entries, at which the states of members are compared. It grows with the
/// log, because a comparison takes longer the more has happened.
const STATE_CHECK_INTERVAL: u64 = 32;

/// A change of a key, as all members see it.
pub type Change = (EventKind, Bytes);

/// A lease that was revoked by an entry of the log.
#[derive(Clone, Copy, Debug)]
pub struct Revocation {
    /// When the first member was given the entry to apply.
    pub at: u64,
    /// The ID of the request.
    pub request: u64,
}

/// What identifies the entry that is committed at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// The term in which it was proposed.
    pub term: u64,
    /// The checksum of the entry.
    pub checksum: u32,
}

/// The time at which a higher index became known as committed.
#[derive(Debug)]
struct CommitAdvance {
    at: u64,
    index: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct EntryId {
    term: u64,
    index: u64,
}

/// What the members of one cluster have done so far in a run.
#[derive(Debug, Default)]
pub struct Observer {
    /// The current time in nanoseconds, set by the world.
    pub now: u64,
    /// Term and checksum of committed entries, by index.
    committed: BTreeMap<u64, CommittedEntry>,
    /// The times at which a higher index became known as committed, each with that index.
    committed_at: Vec<CommitAdvance>,
    /// The indexes of the committed membership changes.
    committed_changes: BTreeSet<u64>,
    /// Checksums of entries in any log, by term and index.
    entry_checksums: BTreeMap<EntryId, u32>,
    leader_by_term: BTreeMap<u64, u64>,
    /// When the leader of each term was elected.
    elected_at: BTreeMap<u64, u64>,
    /// Checksums of the whole state, by index.
    state_checksums: BTreeMap<u64, Vec<u32>>,
    /// The changes of each revision.
    changes_by_revision: BTreeMap<i64, Vec<Change>>,
    /// Per key: revision and value, `None` for deleted.
    keys: BTreeMap<Bytes, BTreeMap<i64, Option<Bytes>>>,
    /// The highest index that some member has applied.
    applied: u64,
    /// The highest index of an entry whose request is recorded, which is done when the first member
    /// is given the entry to apply.
    recorded_index: u64,
    /// Members that were removed, and the first index at which that was seen.
    removed: BTreeMap<u64, u64>,
    /// The IDs in the CORRUPT alarms after the last recorded entry. During such an alarm, no lease
    /// is revoked.
    corrupt_alarm_members: BTreeSet<u64>,
    /// The IDs of members that have lost their WAL.
    pub members_without_wal: BTreeSet<u64>,
    /// The IDs of learners that were given a lower `--max-learners` than the others. As in etcd
    /// they then list other members, so their states are not compared. Their entries, events and
    /// responses are.
    pub truncated_member_lists: BTreeSet<u64>,
    /// Leases that were revoked, by ID.
    pub revoked: BTreeMap<i64, Revocation>,
    /// Users and roles after each entry that has changed them; empty in a run without users.
    pub users: BTreeMap<u64, Arc<RbacModel>>,
    /// Whether states are compared at every entry.
    pub checks_every_entry: bool,
    /// Whether members may disagree, because an operator breaks the assumptions of Raft. Then
    /// nothing is compared.
    pub checks_disabled: bool,
    /// How often members have done what only the summary needs to know.
    pub counts: Counts,
    /// How many snapshots were installed.
    pub snapshot_installs: u64,
    /// How often a leader transferred leadership to a member with a higher priority.
    pub priority_transfers: u64,
    /// The revisions that a member has deleted in steps, and whether later ones were written
    /// meanwhile.
    pub stepped_deletions: BTreeMap<i64, bool>,
    /// The IDs of the clients' requests among the recorded entries.
    committed_request_ids: BTreeSet<u64>,
    /// The index of the last committed entry that may change users or roles.
    users_changed_at: u64,
    /// The IDs of the requests that were checked by outdated users and roles.
    outdated_request_ids: BTreeSet<u64>,
    /// How many states were compared.
    pub states_compared: u64,
    /// All violations found so far.
    pub violations: Vec<String>,
}

fn checksum(entry: &Entry) -> u32 {
    crc32c::crc32c_append(entry.entry_type as u32, &entry.data)
}

impl Observer {
    /// Reports a violation.
    pub fn violation(&mut self, message: String) {
        if !self.checks_disabled {
            self.violations.push(message);
        }
    }

    /// Records entries that a member is about to write. An index and a term identify one entry
    /// everywhere.
    pub fn on_persist(&mut self, id: u64, persist: &Persist) {
        for entry in &persist.entries {
            let entry_crc = checksum(entry);
            let expected = *self
                .entry_checksums
                .entry(EntryId { term: entry.term, index: entry.index })
                .or_insert(entry_crc);
            if expected != entry_crc {
                let index = entry.index;
                let term = entry.term;
                self.violation(format!("{id:x} has a different entry at {index} of term {term}"));
            }
        }
    }

    /// Records entries that a member considers committed, and compares them with those of other
    /// members.
    pub fn on_commit(&mut self, id: u64, entries: &[Entry]) {
        if let Some(last) = entries.last()
            && last.index > self.committed_index()
        {
            self.committed_at.push(CommitAdvance { at: self.now, index: last.index });
        }
        for entry in entries {
            if entry.entry_type.is_conf_change() {
                self.committed_changes.insert(entry.index);
            }
            if entry.index > self.users_changed_at && apply::may_change_users(entry) {
                self.users_changed_at = entry.index;
            }
            let term = entry.term;
            let actual = CommittedEntry { term, checksum: checksum(entry) };
            let expected = *self.committed.entry(entry.index).or_insert(actual);
            if expected != actual {
                self.violation(format!(
                    "{id:x} has committed entry {} with term {}, another member with term {}",
                    entry.index, term, expected.term
                ));
            }
        }
    }

    /// Checks that a member without its WAL gives no vote and no acknowledgement, and does not
    /// count itself as a candidate.
    pub fn on_send(&mut self, id: u64, message: &raft::Message) {
        use MessageType::{AppResp, HeartbeatResp, Vote, VoteResp};
        let kind = message.msg_type;
        if self.members_without_wal.contains(&id)
            && matches!(kind, Vote | VoteResp | AppResp | HeartbeatResp)
        {
            self.violation(format!(
                "{id:x} has lost its log, but takes part in a quorum: {kind:?}"
            ));
        }
    }

    /// Checks that a candidate's configuration, which is that at the index `configured`, is at most
    /// one change behind its log. Otherwise its quorums need not overlap with those of the cluster.
    pub fn check_campaign(&mut self, request: &raft::Message, configured: u64) {
        let raft::Message { msg_type, from, index, log_term, .. } = *request;
        if !matches!(msg_type, MessageType::PreVote | MessageType::Vote)
            || self.entry(index).is_none_or(|entry| entry.term != log_term)
        {
            return;
        }
        let later = self.committed_changes.range(configured + 1..);
        let unapplied = later.take_while(|change| **change <= index).count();
        if unapplied > 1 {
            self.violation(format!("{from:x} campaigns {unapplied} changes behind its own log"));
        }
    }

    /// Records which leader a member knows. A term has only one leader.
    pub fn on_leader_change(&mut self, id: u64, term: u64, leader: u64) {
        if leader == raft::NONE {
            return;
        }
        self.elected_at.entry(term).or_insert(self.now);
        let expected = *self.leader_by_term.entry(term).or_insert(leader);
        if expected != leader {
            self.violation(format!(
                "{id:x} considers {leader:x} the leader of term {term}, others {expected:x}"
            ));
        }
    }

    /// The leaders of all later terms, in order.
    #[must_use]
    pub fn leaders_after(&self, term: u64) -> Vec<u64> {
        self.leader_by_term.range(term + 1..).map(|(_, leader)| *leader).collect()
    }

    /// When a leader of a later term was first elected.
    #[must_use]
    pub fn next_election_at(&self, term: u64) -> Option<u64> {
        self.elected_at.range(term + 1..).map(|(_, at)| *at).min()
    }

    /// Records a client's write with its [`replica::Proposal::checked_at`]. It must never be
    /// committed if a later change of users or roles is committed already.
    pub fn on_proposal(&mut self, id: u64, checked_at: u64) {
        if (1..self.users_changed_at).contains(&checked_at) {
            self.outdated_request_ids.insert(id);
        }
    }

    /// Checks that proposals which a member reports as lost are not committed.
    pub fn on_lost(&mut self, ids: &[u64]) {
        self.counts.extend([("lost proposal", ids.len() as u64)]);
        if let Some(id) = ids.iter().find(|id| self.committed_request_ids.contains(id)) {
            self.violation(format!("request {id:x} is committed, but was reported as lost"));
        }
    }

    /// Whether a client's request is among the entries that a member was given to apply.
    #[must_use]
    pub fn is_committed(&self, id: u64) -> bool {
        self.committed_request_ids.contains(&id)
    }

    /// Counts a leadership transfer by the reason that the leader logged. Members log nothing else
    /// here.
    pub fn on_transfer(&mut self, line: &str) {
        self.priority_transfers += u64::from(line.contains("leader priority"));
        let reasons = [
            ("stalled leader", "has stalled"),
            ("slow leader", "slow leader"),
            ("leader short of space", "short of disk space"),
        ];
        self.counts.extend(reasons.map(|(name, text)| (name, u64::from(line.contains(text)))));
    }

    /// Records that a member has installed a snapshot.
    pub fn on_installed(&mut self, applier: &Applier) {
        self.applied = self.applied.max(applier.applied_index());
    }

    /// How many of `entries` to apply before the next call of [`Observer::on_applied`].
    pub fn entries_until_check(&self, entries: &[Entry]) -> usize {
        if !self.users.is_empty() {
            // Each entry is checked against the permissions of its user.
            return entries.len().min(1);
        }
        let at = entries.iter().position(|entry| self.is_checked(entry.index));
        at.map_or(entries.len(), |at| at + 1)
    }

    fn is_checked(&self, index: u64) -> bool {
        let interval = STATE_CHECK_INTERVAL.max(index.next_power_of_two() / 32);
        self.checks_every_entry || index.is_multiple_of(interval)
    }

    /// An observer that knows only which entries up to `index` are committed, and the states after
    /// them.
    #[must_use]
    pub fn as_of(&self, index: u64) -> Self {
        let upto = |(at, state): (&u64, &Vec<u32>)| (*at, state.clone());
        Self {
            committed: self.committed.range(..=index).map(|(at, entry)| (*at, *entry)).collect(),
            state_checksums: self.state_checksums.range(..=index).map(upto).collect(),
            checks_every_entry: self.checks_every_entry,
            ..Self::default()
        }
    }

    /// The observer of a cluster created by a failover from this one. That cluster starts with the
    /// data at `index` and `revision`, and continues at `new_revision`.
    #[must_use]
    pub fn successor(&self, index: u64, revision: i64, new_revision: i64) -> Self {
        let mut keys = self.keys.clone();
        keys.values_mut().for_each(|history| history.retain(|at, _| *at <= revision));
        Self {
            keys,
            changes_by_revision: [(new_revision, Vec::new())].into(),
            users: self.users_at(index).map(|users| (0, Arc::clone(users))).into_iter().collect(),
            committed_request_ids: self.committed_request_ids.clone(),
            ..Self::default()
        }
    }

    /// Whether a store has exactly the keys that the changes up to its revision produce.
    #[must_use]
    pub fn has_same_keys(&self, reader: &mvcc::Reader) -> bool {
        let mut actual = Vec::new();
        let all = RangeArgs { key: b"\0", range_end: b"\0", ..RangeArgs::default() };
        let read = reader.range(&all, |record| {
            actual.extend(
                KeyValueRef::decode(&record)
                    .map(|record| (record.key.to_vec(), record.mod_revision)),
            );
        });
        let revision = read.expect("the newest revision can be read").revision;
        let expected = self.keys.keys().filter_map(|key| {
            let (_, mod_revision) = self.value_at(key, revision)?;
            Some((key.to_vec(), mod_revision))
        });
        expected.eq(actual)
    }

    /// Copies what `other` knows of the entries up to `index`.
    pub fn merge_from(&mut self, other: &Self, index: u64) {
        for (at, entry) in other.committed.range(..=index) {
            let expected = *self.committed.entry(*at).or_insert(*entry);
            if expected != *entry {
                self.violation(format!("entry {at} has changed"));
            }
        }
        for (at, state) in other.state_checksums.range(..=index) {
            self.state_checksums.entry(*at).or_insert_with(|| state.clone());
        }
    }

    /// Term and checksum of the committed entry at `index`.
    #[must_use]
    pub fn entry(&self, index: u64) -> Option<CommittedEntry> {
        self.committed.get(&index).copied()
    }

    /// Checksums of the state at `index`, if they were computed there.
    #[must_use]
    pub fn state(&self, index: u64) -> Option<&[u32]> {
        self.state_checksums.get(&index).map(Vec::as_slice)
    }

    /// Records the requests in entries that a member is given to apply. Entries that still have to
    /// wait count, too, because all other members may skip them by installing snapshots.
    /// `is_permitted` is false for a single entry whose user lacks permission.
    pub fn on_entries(&mut self, entries: &[Entry], is_permitted: bool) {
        let before = self.recorded_index;
        for entry in entries.iter().filter(|entry| entry.index > before) {
            self.record_request(entry, is_permitted);
            self.recorded_index = entry.index;
        }
    }

    /// Users and roles as they are after the entry at `index`.
    #[must_use]
    pub fn users_at(&self, index: u64) -> Option<&Arc<RbacModel>> {
        self.users.range(..=index).next_back().map(|(_, users)| users)
    }

    /// Whether the users and roles permit the request that `applier` is about to apply, or else the
    /// error.
    #[must_use]
    pub fn expected(&self, applier: &Applier, entries: &[Entry]) -> Option<Result<(), Error>> {
        let [entry] = entries else { return None };
        let users = self.users_at(entry.index.checked_sub(1)?)?;
        let request = InternalRequestRef::decode(&entry.data).ok()?;
        let caller = (str::from_utf8(request.username).ok()?, request.auth_revision);
        let op = request.op?;
        let permitted = users.request(caller, op, &|id| lease_keys(applier, id));
        Some(permitted.and_then(|()| RbacModel::clone(users).change(caller, op)))
    }

    /// Like [`Observer::expected`], for the keep-alive of a lease.
    #[must_use]
    pub fn expected_keep_alive(
        &self,
        applier: &Applier,
        identity: &auth::Identity,
        id: i64,
    ) -> Option<Result<(), Error>> {
        let users = self.users_at(applier.applied_index())?;
        if users.is_enabled && identity.is_nobody() {
            return Some(Err(Error::UserEmpty));
        }
        let caller = (&*identity.name, identity.revision);
        Some(users.lease(caller, true, id, &|id| lease_keys(applier, id)))
    }

    /// Compares the outcome of a request with what its user may do. Alarms are checked before
    /// permissions, and a permitted request may fail for another reason.
    pub fn check_authorisation(
        &mut self,
        id: u64,
        entry: Option<&Entry>,
        expected: Option<Result<(), Error>>,
        actual: Option<Result<(), Error>>,
    ) {
        let (Some(expected), Some(actual)) = (expected, actual) else { return };
        let is_auth_error = |err: &Error| {
            matches!(
                err,
                Error::PermissionDenied
                    | Error::AuthOldRevision
                    | Error::UserEmpty
                    | Error::UserNotFound
                    | Error::AuthNotEnabled
                    | Error::AuthFailed
                    | Error::InvalidAuthMgmt
            )
        };
        let is_correct = match (&expected, &actual) {
            (Ok(()), Ok(())) | (_, Err(Error::NoSpace | Error::Corrupt)) => true,
            (Ok(()), Err(err)) => !is_auth_error(err),
            (Err(expected), Err(actual)) => expected == actual,
            (Err(_), Ok(())) => false,
        };
        if is_correct && expected.is_err() {
            self.counts.add("permission denied");
        }
        if !is_correct {
            let request = entry.map(|entry| {
                let request =
                    InternalRequestRef::decode(&entry.data).map(|request| format!("{request:?}"));
                (entry.index, request.unwrap_or_default())
            });
            self.violation(format!(
                "{id:x} answers {actual:?} where users and roles say {expected:?}: {request:?}"
            ));
        }
    }

    /// Records that a member has applied entries, unless they wait for the installation of a
    /// snapshot.
    pub fn on_applied(&mut self, applier: &Applier, entries: &[Entry]) {
        if self.checks_disabled
            || entries.last().is_none_or(|last| last.index != applier.applied_index())
        {
            return;
        }
        let index = applier.applied_index();
        self.applied = self.applied.max(index);
        if self.truncated_member_lists.contains(&applier.cluster().local_id()) {
            return;
        }
        self.check_removed_members(applier);
        if self.is_checked(index) {
            self.compare(applier);
        }
    }

    /// Compares a member's state with that of the others at the same index.
    pub fn compare(&mut self, applier: &Applier) {
        if has_corrupt_record(&applier.reader()) {
            // The world has corrupted this state on purpose, and checks that it is replaced.
            return;
        }
        let index = applier.applied_index();
        let checksums = state_checksums(applier);
        let expected = self.state_checksums.entry(index).or_insert_with(|| checksums.clone());
        self.states_compared += 1;
        if *expected != checksums {
            let id = applier.cluster().local_id();
            let differences =
                expected.iter().zip(&checksums).map(|(expected, checksums)| expected != checksums);
            let differences: Vec<bool> = differences.collect();
            self.violation(format!(
                "{id:x} differs from the other members at index {index}, in {differences:?} of store, compact revision, revision, leases, members, removed, cluster, alarms, authentication, users, roles, configuration"
            ));
        }
    }

    /// Checks that a member has not forgotten which members were removed.
    fn check_removed_members(&mut self, applier: &Applier) {
        let cluster = applier.cluster();
        let index = applier.applied_index();
        for id in cluster.removed() {
            self.removed.entry(id).or_insert(index);
        }
        let forgotten =
            self.removed.iter().find(|(id, at)| **at <= index && !cluster.is_removed(**id));
        if let Some((id, at)) = forgotten {
            let member = cluster.local_id();
            self.violations
                .push(format!("{member:x} has forgotten that {id:x} was removed at {at}"));
        }
    }

    fn record_request(&mut self, entry: &Entry, is_permitted: bool) {
        let Ok(request) = InternalRequestRef::decode(&entry.data) else { return };
        // The ID of a client request has the clients' reactor number, and is unique. A
        // membership change decodes, too, and its ID may be that of a replacement.
        let is_of_client = entry.entry_type == EntryType::Normal
            && request_id::member_of(request.id) != 0
            && request_id::reactor_of(request.id) == CLIENT_REACTOR;
        if is_of_client && !self.committed_request_ids.insert(request.id) {
            self.violation(format!("request {:x} is committed twice", request.id));
        }
        if is_of_client && self.outdated_request_ids.contains(&request.id) {
            let id = request.id;
            self.violation(format!("request {id:x} is committed, but outdated users permitted it"));
        }
        if let (Some(op), Some((_, users))) = (request.op, self.users.last_key_value()) {
            let mut changed = RbacModel::clone(users);
            if changed
                .change((&String::from_utf8_lossy(request.username), request.auth_revision), op)
                .is_ok()
                && changed != **users
            {
                self.users.insert(entry.index, Arc::new(changed));
            }
        }
        if let Some(OpRef::Alarm(message)) = request.op
            && let Ok(alarm) = api::etcdserverpb::AlarmRequest::decode(message)
        {
            if alarm.action() == AlarmAction::Activate {
                self.counts.add("alarm raised");
            }
            if alarm.alarm() == api::etcdserverpb::AlarmType::Corrupt {
                match alarm.action() {
                    AlarmAction::Activate => self.corrupt_alarm_members.insert(alarm.member_id),
                    AlarmAction::Deactivate => self.corrupt_alarm_members.remove(&alarm.member_id),
                    AlarmAction::Get => false,
                };
            }
        }
        if let Some(OpRef::LeaseRevoke(message)) = request.op
            && is_permitted
            && self.corrupt_alarm_members.is_empty()
            && let Ok(revoke) = api::etcdserverpb::LeaseRevokeRequest::decode(message)
        {
            let revoked = Revocation { at: self.now, request: request.id };
            self.revoked.entry(revoke.id).or_insert(revoked);
        }
    }

    /// Records the changes of keys that a member has made, and compares them with those of the
    /// others.
    pub fn on_events(&mut self, id: u64, batches: &[Arc<EventBatch>]) {
        for batch in batches {
            let changes: Vec<Change> =
                batch.events.iter().map(|event| (event.kind, event.kv.clone())).collect();
            match self.changes_by_revision.get(&batch.revision) {
                Some(expected) if *expected == changes => {}
                Some(_) => {
                    let revision = batch.revision;
                    self.violation(format!("{id:x} has different changes at revision {revision}"));
                }
                None => {
                    for (kind, kv) in &changes {
                        let Ok(record) = KeyValueRef::decode(kv) else { continue };
                        let key = Bytes::copy_from_slice(record.key);
                        let value =
                            (*kind == EventKind::Put).then(|| Bytes::copy_from_slice(record.value));
                        self.keys.entry(key).or_default().insert(batch.revision, value);
                    }
                    self.changes_by_revision.insert(batch.revision, changes);
                }
            }
        }
    }

    /// Records the changes that clients can see while a deletion in progress delays their events.
    /// The deleted keys are inferred from reads, so the events must confirm them later.
    pub fn on_deleting(&mut self, id: u64, applier: &Applier) {
        let Some((revision, later)) = applier.withheld_events() else { return };
        *self.stepped_deletions.entry(revision).or_default() |= !later.is_empty();
        let keys_at = |revision| {
            let all = RangeArgs { range_end: b"\0", keys_only: true, ..RangeArgs::default() };
            let mut keys = BTreeSet::new();
            let read = applier.reader().range(&RangeArgs { revision, ..all }, |record| {
                keys.extend(KeyValueRef::decode(&record).map(|record| record.key.to_vec()));
            });
            read.expect("a deletion holds up compactions");
            keys
        };
        let before = keys_at(revision - 1);
        let after = keys_at(revision);
        let events = before.difference(&after).map(|key| {
            let kv = api::wire::Encode::encode_to_vec(&KeyValueRef::deleted(key, revision));
            mvcc::Event { kind: EventKind::Delete, kv: kv.into(), prev_kv: None }
        });
        let batch = EventBatch { revision, events: Arc::new(events.collect()), with_prev: false };
        self.on_events(id, &[Arc::new(batch)]);
        self.on_events(id, later);
    }

    /// The changes of all revisions in a range, in ascending order.
    pub fn changes(&self, from: i64, to: i64) -> impl Iterator<Item = (i64, &Vec<Change>)> {
        let to = to.max(from);
        self.changes_by_revision.range(from..=to).map(|(revision, changes)| (*revision, changes))
    }

    /// A key's value at a revision, and the revision that set it; `None` if there is none, or if
    /// no member was seen to set it.
    pub fn value_at(&self, key: &[u8], revision: i64) -> Option<(&Bytes, i64)> {
        let history = self.keys.get(key)?;
        let (at, value) = history.range(..=revision).next_back()?;
        value.as_ref().map(|value| (value, *at))
    }

    /// The highest revision seen.
    pub fn revision(&self) -> i64 {
        self.changes_by_revision.last_key_value().map_or(1, |(revision, _)| *revision)
    }

    /// The highest index that some member has applied.
    pub fn applied_index(&self) -> u64 {
        self.applied
    }

    /// The highest index that was known to be committed before this time.
    pub fn committed_before(&self, time: u64) -> u64 {
        let earlier = self.committed_at.partition_point(|advance| advance.at < time);
        self.committed_at[..earlier].last().map_or(0, |advance| advance.index)
    }

    /// The highest index that is known to be committed.
    pub fn committed_index(&self) -> u64 {
        self.committed.last_key_value().map_or(0, |(index, _)| *index)
    }
}

/// The keys attached to a lease, if it exists. Scans all key-value pairs.
fn lease_keys(applier: &Applier, id: i64) -> Vec<Vec<u8>> {
    let lease = applier.backend().get(Bucket::Lease, &id.to_be_bytes());
    if lease.expect("the backend can be read").is_none() {
        return Vec::new();
    }
    let mut keys = Vec::new();
    let args = RangeArgs { key: b"\0", range_end: b"\0", ..RangeArgs::default() };
    let read = applier.reader().range(&args, |record| {
        if let Ok(record) = KeyValueRef::decode(&record)
            && record.lease == id
        {
            keys.push(record.key.to_vec());
        }
    });
    read.expect("the newest revision can be read");
    keys
}

/// Checksums of the parts of the replicated state.
///
/// # Panics
/// If the state can't be read.
pub(crate) fn state_checksums(applier: &Applier) -> Vec<u32> {
    let reader = applier.reader();
    let (hash, _) = reader.hash_kv(0).expect("the store can be hashed");
    let mut sums = vec![hash.hash, hash.compact_revision as u32, hash.revision as u32];
    let records = applier.backend().reader();
    let buckets = [
        Bucket::Lease,
        Bucket::Members,
        Bucket::MembersRemoved,
        Bucket::Cluster,
        Bucket::Alarm,
        Bucket::Auth,
        Bucket::AuthUsers,
        Bucket::AuthRoles,
    ];
    for bucket in buckets {
        let mut bucket_crc = 0;
        let scanned = records.scan(bucket, &[], &[], 0, |key, value| {
            bucket_crc = crc32c::crc32c_append(bucket_crc, &(key.len() as u64).to_le_bytes());
            bucket_crc = crc32c::crc32c_append(bucket_crc, key);
            bucket_crc = crc32c::crc32c_append(bucket_crc, value);
            ControlFlow::Continue(())
        });
        scanned.expect("the backend can be read");
        sums.push(bucket_crc);
    }
    let conf_state = records.get(Bucket::Meta, cluster::CONF_STATE_KEY);
    sums.push(crc32c::crc32c(&conf_state.expect("the backend can be read").unwrap_or_default()));
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member that heals repeats the removal of its predecessor, and the ID of that change can
    /// look like a client's.
    #[test]
    fn a_removal_may_be_committed_twice_but_a_request_may_not() {
        let change_type = raft::ConfChangeType::RemoveNode;
        let removal =
            raft::ConfChange { id: 1 << 48, change_type, node_id: 1, context: Bytes::new() };
        let mut data = Vec::new();
        removal.encode(&mut data);
        for (entry_type, violations) in [(EntryType::ConfChange, 0), (EntryType::Normal, 1)] {
            let entry = Entry { entry_type, data: data.clone().into(), ..Entry::default() };
            let mut observer = Observer::default();
            observer.on_entries(&[1, 2].map(|index| Entry { index, ..entry.clone() }), true);
            assert_eq!(observer.violations.len(), violations, "{entry_type:?}");
        }
    }
}

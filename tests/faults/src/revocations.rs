//! Users who lose their access in various ways, and then try every kind of call at every member.

use std::sync::Arc;

use api::range::prefix_end;
use api::{Error, authpb, etcdserverpb as pb};
use harness::grpc::{Address, Call, Channel, Failure};
use pb::alarm_request::AlarmAction;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::calls::{self, known_error};
use super::cluster::{CALL_TIMEOUT, FaultyCluster, TIMEOUT, WAIT, connect};
use super::history::permissions::{Action, UserEvent, UserRecord, WatchEnd, put_key, secret_key};
use super::load::Recorder;
use super::watchers;

const PASSWORD: &str = "first";
/// The IDs of the users' leases follow this one, far above those of the lease holders.
const FIRST_LEASE: i64 = 1 << 32;
/// The TTL of those leases in seconds, which outlasts a scenario.
const LEASE_TTL: i64 = 600;

/// How a user loses access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    RootRole,
    NewPassword,
    DeletedUser,
    Permission,
    DeletedRole,
    /// The permission is revoked and granted again, and no event comes in between.
    Temporary,
}

impl Loss {
    const ALL: [Self; 6] = [
        Self::RootRole,
        Self::NewPassword,
        Self::DeletedUser,
        Self::Permission,
        Self::DeletedRole,
        Self::Temporary,
    ];

    fn has_root_role(self) -> bool {
        matches!(self, Self::RootRole | Self::NewPassword | Self::DeletedUser)
    }

    /// Whether the user may do something before the loss, and not after it.
    fn forbids(self, action: Action) -> bool {
        match action {
            Action::Login => matches!(self, Self::NewPassword | Self::DeletedUser),
            Action::Compact | Action::Disarm => self.has_root_role(),
            _ => self != Self::Temporary,
        }
    }
}

/// A user who has logged in at each member.
struct User {
    name: String,
    loss: Loss,
    /// A lease with a key that only this user and root may write.
    lease: i64,
    channels: Vec<Channel>,
}

/// The users of a scenario. Without authentication there are none.
pub(super) struct Revocations {
    root: Channel,
    record: Arc<Recorder>,
    /// Each user with its watchers, one for each member.
    users: Vec<(Arc<User>, Vec<SecretWatcher>)>,
    leases: Vec<i64>,
    calls: JoinSet<UserRecord>,
    records: Vec<UserRecord>,
}

impl Revocations {
    /// Adds a user for each kind of loss. Root works through the member `healthy`.
    pub(super) async fn prepare(
        cluster: &FaultyCluster,
        healthy: usize,
        record: &Arc<Recorder>,
    ) -> Result<Self, String> {
        let mut all = Self {
            root: connect(&cluster.root_address(healthy)).await?,
            record: Arc::clone(record),
            users: Vec::new(),
            leases: Vec::new(),
            calls: JoinSet::new(),
            records: Vec::new(),
        };
        for loss in Loss::ALL.into_iter().filter(|_| cluster.has_users()) {
            // A change that has failed may still take effect, so each attempt has a new user.
            WAIT.until_async("a user with access", async || all.add(cluster, loss).await).await?;
        }
        Ok(all)
    }

    async fn add(&mut self, cluster: &FaultyCluster, loss: Loss) -> Result<(), String> {
        let name = format!("{loss:?}{}", self.leases.len());
        let lease = FIRST_LEASE + self.leases.len() as i64;
        self.leases.push(lease);
        self.create(&name, loss, lease).await?;
        self.write_secret(&name).await?;
        let mut channels = Vec::new();
        let mut watchers = Vec::new();
        for member in cluster.members() {
            let address = Address { login: None, ..cluster.address(member) };
            let mut channel = Channel::connect_to(&address).await?;
            channel.authenticate(&name, PASSWORD).await?;
            let mut watcher = SecretWatcher::open(&channel, &name).await?;
            watcher.read(1, Instant::now() + TIMEOUT).await;
            if watcher.revisions.is_empty() {
                return Err(format!("{name} cannot watch at m{member}"));
            }
            watchers.push(watcher);
            channels.push(channel);
        }
        let user = Arc::new(User { name, loss, lease, channels });
        WAIT.until_async("accepted calls", async || self.check_access(&user).await).await?;
        self.users.push((user, watchers));
        Ok(())
    }

    /// Checks that a member accepts each kind of call at first. One that fails anyway would prove
    /// nothing later.
    async fn check_access(&mut self, user: &Arc<User>) -> Result<(), String> {
        self.start_calls(user, 1);
        let mut missing = Action::ALL.to_vec();
        missing.retain(|action| user.loss.forbids(*action));
        let mut calls = std::mem::take(&mut self.calls);
        while let Some(Ok(record)) = calls.join_next().await {
            if let UserEvent::Call { action, accepted: Some(_), .. } = record.event {
                missing.retain(|other| *other != action);
            }
        }
        if missing.is_empty() { Ok(()) } else { Err(format!("{}: {missing:?}", user.name)) }
    }

    async fn create(&self, name: &str, loss: Loss, lease: i64) -> Result<(), String> {
        let user = name.to_owned();
        let password = PASSWORD.to_owned();
        let add = pb::AuthUserAddRequest { name: user.clone(), password, ..Default::default() };
        self.as_root("Auth/UserAdd", &add).await?;
        let role = if loss.has_root_role() { "root" } else { name }.to_owned();
        if !loss.has_root_role() {
            self.as_root("Auth/RoleAdd", &pb::AuthRoleAddRequest { name: role.clone() }).await?;
            self.grant_permission(name).await?;
        }
        self.as_root("Auth/UserGrantRole", &pb::AuthUserGrantRoleRequest { user, role }).await?;
        self.as_root("Lease/LeaseGrant", &pb::LeaseGrantRequest { id: lease, ttl: LEASE_TTL })
            .await?;
        let key = format!("{}leased", secret_key(name)).into();
        self.as_root("KV/Put", &pb::PutRequest { key, lease, ..Default::default() }).await
    }

    async fn grant_permission(&self, name: &str) -> Result<(), String> {
        let key = secret_key(name);
        let permission = authpb::Permission {
            perm_type: authpb::permission::Type::Readwrite.into(),
            range_end: prefix_end(key.as_bytes()),
            key: key.into(),
        };
        let grant =
            pb::AuthRoleGrantPermissionRequest { name: name.to_owned(), perm: Some(permission) };
        self.as_root("Auth/RoleGrantPermission", &grant).await
    }

    /// Returns the revision of the write.
    async fn write_secret(&self, name: &str) -> Result<i64, String> {
        let put = pb::PutRequest { key: secret_key(name).into(), ..Default::default() };
        let response: pb::PutResponse = call(&self.root, "KV/Put", &put).await?;
        Ok(response.header.ok_or("a put without a header")?.revision)
    }

    async fn as_root(&self, method: &str, request: &impl Message) -> Result<(), String> {
        call(&self.root, method, request).await.map_err(|failure| format!("{method}: {failure}"))
    }

    /// Takes each user's access away. A user for whom the outcome is unknown is left out from then
    /// on.
    pub(super) async fn revoke(&mut self) -> Result<(), String> {
        let mut result = Ok(());
        for (user, watchers) in std::mem::take(&mut self.users) {
            match self.revoke_one(&user).await {
                Ok(()) => self.users.push((user, watchers)),
                Err(reason) => result = Err(format!("no user has lost access: {reason}")),
            }
        }
        if self.users.is_empty() { result } else { Ok(()) }
    }

    async fn revoke_one(&mut self, user: &Arc<User>) -> Result<(), String> {
        self.take_access(user).await?;
        if user.loss == Loss::Temporary {
            self.grant_permission(&user.name).await?;
            return self.write_secret(&user.name).await.map(drop);
        }
        let end = self.record.now();
        self.start_calls(user, 2);
        let event = UserEvent::Revoked { end, revision: self.write_secret(&user.name).await? };
        self.records.push(UserRecord { user: user.name.clone(), event });
        Ok(())
    }

    async fn take_access(&self, user: &User) -> Result<(), String> {
        let name = user.name.clone();
        match user.loss {
            Loss::RootRole => {
                let request = pb::AuthUserRevokeRoleRequest { name, role: "root".to_owned() };
                self.as_root("Auth/UserRevokeRole", &request).await
            }
            Loss::NewPassword => {
                let password = "second".to_owned();
                let request =
                    pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
                self.as_root("Auth/UserChangePassword", &request).await
            }
            Loss::DeletedUser => {
                self.as_root("Auth/UserDelete", &pb::AuthUserDeleteRequest { name }).await
            }
            Loss::DeletedRole => {
                self.as_root("Auth/RoleDelete", &pb::AuthRoleDeleteRequest { role: name }).await
            }
            Loss::Permission | Loss::Temporary => {
                let key = secret_key(&name);
                let range_end = prefix_end(key.as_bytes());
                let request =
                    pb::AuthRoleRevokePermissionRequest { role: name, key: key.into(), range_end };
                self.as_root("Auth/RoleRevokePermission", &request).await
            }
        }
    }

    /// Makes all users try again what they may no longer do.
    pub(super) fn try_all(&mut self) {
        let users: Vec<Arc<User>> = self.users.iter().map(|(user, _)| Arc::clone(user)).collect();
        users.iter().for_each(|user| self.start_calls(user, 2));
    }

    /// Starts each call that the loss forbids, at each member. A watch waits for `events` events.
    fn start_calls(&mut self, user: &Arc<User>, events: usize) {
        for member in 0..user.channels.len() {
            for action in Action::ALL.into_iter().filter(|action| user.loss.forbids(*action)) {
                let user = Arc::clone(user);
                let begin = self.record.now();
                self.calls.spawn(async move {
                    let accepted = user.act(member, begin, action, events).await.ok().flatten();
                    let event = UserEvent::Call { member, begin, action, accepted };
                    UserRecord { user: user.name.clone(), event }
                });
            }
        }
    }

    /// Waits for the calls and the watchers, and revokes the leases. Returns the records.
    pub(super) async fn finish(
        mut self,
        cluster: &FaultyCluster,
    ) -> Result<Vec<UserRecord>, String> {
        self.records.extend(self.calls.join_all().await);
        let deadline = Instant::now() + TIMEOUT;
        for (user, watchers) in self.users {
            for (member, mut watcher) in watchers.into_iter().enumerate() {
                let end = watcher.read(2, deadline).await;
                let event = UserEvent::Watched { member, end, revisions: watcher.revisions };
                self.records.push(UserRecord { user: user.name.clone(), event });
            }
        }
        for id in self.leases {
            let request = pb::LeaseRevokeRequest { id };
            WAIT.until_async("the end of a user's lease", async || -> Result<(), String> {
                let root = Channel::connect_to(&cluster.root_address(0)).await?;
                match call(&root, "Lease/LeaseRevoke", &request).await {
                    Err(failure) if known_error(&failure) == Some(Error::LeaseNotFound) => Ok(()),
                    result => Ok(result?),
                }
            })
            .await?;
        }
        Ok(self.records)
    }
}

impl User {
    /// Makes a call that changes nothing on which other clients rely. If it is accepted, returns
    /// the newest revision of the secret key in the response, or 0.
    async fn act(
        &self,
        member: usize,
        begin: u64,
        action: Action,
        events: usize,
    ) -> Result<Option<i64>, Failure> {
        let channel = &self.channels[member];
        let key = secret_key(&self.name);
        let is_accepted = match action {
            Action::Read | Action::Peek => {
                let serializable = action == Action::Peek;
                let request =
                    pb::RangeRequest { key: key.into(), serializable, ..Default::default() };
                let response: pb::RangeResponse = call(channel, "KV/Range", &request).await?;
                return Ok(Some(response.kvs.first().map_or(0, |kv| kv.mod_revision)));
            }
            Action::Watch => {
                let mut watcher = SecretWatcher::open(channel, &self.name).await?;
                watcher.read(events, Instant::now() + CALL_TIMEOUT).await;
                return Ok(watcher.revisions.last().copied());
            }
            Action::Put => {
                let key = put_key(&self.name, member, begin).into();
                let request = pb::PutRequest { key, ..Default::default() };
                call::<()>(channel, "KV/Put", &request).await.is_ok()
            }
            Action::Compare => {
                let compare = vec![calls::compare(&key, None, 0)];
                let request = pb::TxnRequest { compare, ..Default::default() };
                call::<()>(channel, "KV/Txn", &request).await.is_ok()
            }
            Action::Renew => {
                let request = pb::LeaseKeepAliveRequest { id: self.lease };
                let response: pb::LeaseKeepAliveResponse =
                    call(channel, "Lease/LeaseKeepAlive", &request).await?;
                response.ttl > 0
            }
            Action::TimeToLive => {
                let request = pb::LeaseTimeToLiveRequest { id: self.lease, keys: true };
                let response: pb::LeaseTimeToLiveResponse =
                    call(channel, "Lease/LeaseTimeToLive", &request).await?;
                !response.keys.is_empty()
            }
            Action::Compact => {
                // The history must stay. This error shows that the request has reached the store.
                let request = pb::CompactionRequest { revision: i64::MAX, physical: false };
                let result = call::<()>(channel, "KV/Compact", &request).await;
                result.is_err_and(|failure| known_error(&failure) == Some(Error::FutureRev))
            }
            Action::Disarm => {
                let request = pb::AlarmRequest {
                    action: AlarmAction::Deactivate.into(),
                    member_id: 1,
                    alarm: pb::AlarmType::Nospace.into(),
                };
                call::<()>(channel, "Maintenance/Alarm", &request).await.is_ok()
            }
            Action::Login => {
                let request = pb::AuthenticateRequest {
                    name: self.name.clone(),
                    password: PASSWORD.to_owned(),
                };
                call::<()>(channel, "Auth/Authenticate", &request).await.is_ok()
            }
        };
        Ok(is_accepted.then_some(0))
    }
}

/// A watcher of all versions of a user's secret key.
struct SecretWatcher {
    stream: Call,
    revisions: Vec<i64>,
}

impl SecretWatcher {
    async fn open(channel: &Channel, user: &str) -> Result<Self, Failure> {
        let key = secret_key(user).into();
        let create = pb::WatchCreateRequest { key, start_revision: 1, ..Default::default() };
        Ok(Self { stream: watchers::open(channel, &[], create).await?, revisions: Vec::new() })
    }

    /// Reads until the watcher has had `events` events in all, or has ended.
    async fn read(&mut self, events: usize, deadline: Instant) -> WatchEnd {
        while self.revisions.len() < events {
            let response: pb::WatchResponse = match timeout_at(deadline, self.stream.next()).await {
                Ok(Ok(response)) => response,
                Ok(Err(_)) => return WatchEnd::Broken,
                Err(_) => break,
            };
            let rows = response.events.iter().filter_map(|event| event.kv.as_ref());
            self.revisions.extend(rows.map(|kv| kv.mod_revision));
            if response.canceled {
                return WatchEnd::Canceled;
            }
        }
        WatchEnd::Open
    }
}

/// Calls a method such as `KV/Put`.
async fn call<A: Message + Default>(
    channel: &Channel,
    method: &str,
    request: &impl Message,
) -> Result<A, Failure> {
    let path = format!("/etcdserverpb.{method}");
    timeout(CALL_TIMEOUT, channel.unary(&path, request)).await.map_err(Failure::broken)?
}

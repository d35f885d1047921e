//! The Cluster API: lists, adds, updates and removes members.

use api::etcdserverpb::{
    MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest,
};
use api::removal::RemovalRequest;

use crate::call::Method;
use crate::client::Client;
use crate::error::Result;

pub use api::etcdserverpb::{
    Member, MemberAddResponse, MemberListResponse, MemberPromoteResponse, MemberRemoveResponse,
    MemberUpdateResponse,
};

const ADD: Method = Method::once("/etcdserverpb.Cluster/MemberAdd");
const REMOVE: Method = Method::once("/etcdserverpb.Cluster/MemberRemove");
const UPDATE: Method = Method::once("/etcdserverpb.Cluster/MemberUpdate");
const LIST: Method = Method::read("/etcdserverpb.Cluster/MemberList");
const PROMOTE: Method = Method::once("/etcdserverpb.Cluster/MemberPromote");

fn strings<S: Into<String>>(urls: impl IntoIterator<Item = S>) -> Vec<String> {
    urls.into_iter().map(Into::into).collect()
}

impl Client {
    /// The advertised URLs at which this client may query a member directly, the most promising
    /// first.
    ///
    /// If all of the client's endpoints use TLS, so do these URLs, because its password or token
    /// would otherwise be sent in plaintext. A Unix socket reaches a member only on its own host,
    /// so it is included only if an endpoint is a Unix socket too.
    #[must_use]
    pub fn urls_of(&self, member: &Member) -> Vec<String> {
        let endpoints = self.endpoints();
        let is_secure = |url: &String| self.caller().is_secure(url);
        let is_unix_socket = |url: &String| url.starts_with("unix:") || url.starts_with("unixs:");
        let needs_tls = endpoints.iter().all(is_secure);
        let allows_unix_sockets = endpoints.iter().any(is_unix_socket);
        let mut urls = member.client_urls.clone();
        urls.retain(|url| {
            (is_secure(url) || !needs_tls) && (allows_unix_sockets || !is_unix_socket(url))
        });
        let prefers_tls = endpoints.iter().any(is_secure);
        urls.sort_by_key(|url| is_secure(url) != prefers_tls);
        urls
    }

    /// Adds a voting member. It must then be started with these peer URLs.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the cluster rejects it, or the request fails.
    pub async fn member_add<S: Into<String>>(
        &self,
        peer_urls: impl IntoIterator<Item = S>,
    ) -> Result<MemberAddResponse> {
        let request = MemberAddRequest { peer_urls: strings(peer_urls), is_learner: false };
        self.unary(ADD, request).await
    }

    /// Adds a learner, which is a member that has no vote until it is promoted.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the cluster rejects it, or the request fails.
    pub async fn member_add_as_learner<S: Into<String>>(
        &self,
        peer_urls: impl IntoIterator<Item = S>,
    ) -> Result<MemberAddResponse> {
        let request = MemberAddRequest { peer_urls: strings(peer_urls), is_learner: true };
        self.unary(ADD, request).await
    }

    /// Removes a member.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the cluster rejects it, or the request fails.
    pub async fn member_remove(&self, id: u64) -> Result<MemberRemoveResponse> {
        self.unary(REMOVE, MemberRemoveRequest { id }).await
    }

    /// Like [`Client::member_remove`], and keeps the member from adding itself again with `--join`.
    /// Only `etcdctl` calls this.
    ///
    /// # Errors
    /// If the cluster rejects it, or the request fails.
    #[doc(hidden)]
    pub async fn member_remove_for_good(&self, id: u64) -> Result<MemberRemoveResponse> {
        self.unary(REMOVE, RemovalRequest { id, is_for_good: true }).await
    }

    /// Changes the peer URLs of a member.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the cluster rejects it, or the request fails.
    pub async fn member_update<S: Into<String>>(
        &self,
        id: u64,
        peer_urls: impl IntoIterator<Item = S>,
    ) -> Result<MemberUpdateResponse> {
        self.unary(UPDATE, MemberUpdateRequest { id, peer_urls: strings(peer_urls) }).await
    }

    /// Lists the members. This read is linearizable, so the list is up to date.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn member_list(&self) -> Result<MemberListResponse> {
        self.unary(LIST, MemberListRequest { linearizable: true }).await
    }

    /// Lists the members with a serializable read. This is fast, but the list may be stale.
    ///
    /// The future can be dropped at any time.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn member_list_serializable(&self) -> Result<MemberListResponse> {
        self.unary(LIST, MemberListRequest { linearizable: false }).await
    }

    /// Promotes a learner to a voting member.
    ///
    /// If the future is dropped, the request may or may not take effect.
    ///
    /// # Errors
    /// If the member is not a learner or lags behind, or the request fails.
    pub async fn member_promote(&self, id: u64) -> Result<MemberPromoteResponse> {
        self.unary(PROMOTE, MemberPromoteRequest { id }).await
    }
}

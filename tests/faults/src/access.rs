//! How members and clients of a scenario connect: in plain text, over TLS, or over TLS with RBAC.

use std::path::Path;

use api::authpb;
use api::etcdserverpb as pb;
use harness::certificates::Certificates;
use harness::grpc::{Address, Channel, Failure};
use harness::server::Member;
use tokio_rustls::TlsConnector;

/// Two users with their passwords: one who may do anything, and one who reads and writes keys.
const ROOT: [&str; 2] = ["root", "root"];
const WRITER: [&str; 2] = ["writer", "w"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Security {
    Plain,
    Tls,
    Users,
}

impl Security {
    pub(super) fn parse(name: &str) -> Option<Self> {
        match name {
            "plain" => Some(Self::Plain),
            "tls" => Some(Self::Tls),
            "users" => Some(Self::Users),
            _ => None,
        }
    }
}

/// What is needed to connect to the members.
#[derive(Clone, Default)]
pub(super) struct Access {
    secure: Option<(Certificates, TlsConnector)>,
    has_users: bool,
}

impl Access {
    pub(super) fn new(security: Security, dir: &Path) -> Result<Self, String> {
        if security == Security::Plain {
            return Ok(Self::default());
        }
        let certificates = Certificates::make(&dir.join("certificates"))?;
        let connector = certificates.connector("unnamed")?;
        Ok(Self { secure: Some((certificates, connector)), has_users: security == Security::Users })
    }

    pub(super) fn has_users(&self) -> bool {
        self.has_users
    }

    /// The same member, which uses TLS if the scenario does.
    pub(super) fn configure(&self, member: Member) -> Member {
        match self.secure {
            Some(_) => Member { peer_scheme: "https", ..member.secured() },
            None => member,
        }
    }

    /// The flags with which each member is started.
    pub(super) fn flags(&self) -> Vec<String> {
        let Some((certificates, _)) = &self.secure else { return Vec::new() };
        let mut flags = certificates.server_flags();
        flags.extend(certificates.peer_flags());
        // Makes hashing cheap, because each connection authenticates again, and hashing is not what
        // the scenarios test.
        flags.push("--bcrypt-cost=4".to_owned());
        flags
    }

    /// The address for a client that reads and writes keys.
    pub(super) fn writer(&self, endpoint: String) -> Address {
        self.address(endpoint, WRITER)
    }

    /// The address for a client that may do anything.
    pub(super) fn operator(&self, endpoint: String) -> Address {
        self.address(endpoint, ROOT)
    }

    fn address(&self, endpoint: String, credentials: [&'static str; 2]) -> Address {
        let tls = self.secure.as_ref().map(|(_, connector)| connector.clone());
        Address { place: endpoint, tls, login: self.has_users.then_some(credentials) }
    }
}

/// Makes both users, and switches authentication on.
pub(super) async fn create_users(channel: &Channel) -> Result<(), Failure> {
    let everything = authpb::Permission {
        perm_type: authpb::permission::Type::Readwrite.into(),
        key: vec![0].into(),
        range_end: vec![0].into(),
    };
    let path = |method: &str| format!("/etcdserverpb.Auth/{method}");
    for [name, password] in [ROOT, WRITER] {
        let role = pb::AuthRoleAddRequest { name: name.to_owned() };
        channel.unary::<()>(&path("RoleAdd"), &role).await?;
        let user = pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: password.to_owned(),
            ..pb::AuthUserAddRequest::default()
        };
        channel.unary::<()>(&path("UserAdd"), &user).await?;
        let grant = pb::AuthUserGrantRoleRequest { user: name.to_owned(), role: name.to_owned() };
        channel.unary::<()>(&path("UserGrantRole"), &grant).await?;
    }
    let grant =
        pb::AuthRoleGrantPermissionRequest { name: WRITER[0].to_owned(), perm: Some(everything) };
    channel.unary::<()>(&path("RoleGrantPermission"), &grant).await?;
    channel.unary(&path("AuthEnable"), &()).await
}

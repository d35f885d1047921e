//! The `auth apply` command: reconciles RBAC users and roles with a file, and enables
//! authentication. Unlike the individual commands it is idempotent, so a job needs no wrapper
//! script.

mod file;

use std::path::Path;

use client::auth::{KeyRange, Permission};
use client::{Client, EtcdError};
use cobra::{Command, Flag};

use self::file::{DesiredState, ROOT, User, has_same_range};
use crate::exit::{ERROR, Exit, INVALID_INPUT};
use crate::session::{Action, Session};
use crate::{output, printable};

pub(crate) const COMMAND: Command<Action> = Command::<Action>::new(
    "apply <file>",
    "Applies RBAC users and roles from a file, and enables authentication",
    run,
)
.long(LONG)
.flags(&[Flag::text("marker-role", "An empty role that each user of the file gets. Users that have it and are no longer in the file are deleted")])
.extra();

const LONG: &str = r#"Applies RBAC users and roles from a JSON file, and enables authentication. The command is idempotent: it
changes only what differs. Users and roles that are not in the file are left unchanged.

  {"users": {"root": {"passwordFile": "root.txt", "roles": ["root"]},
             "app": {"passwordFile": "app.txt", "roles": ["app"]}},
   "roles": {"app": [{"access": "readwrite", "prefix": "/app/"}, {"access": "read", "key": "version"}]}}

A new user without a passwordFile authenticates with a client certificate. An existing user keeps its password.
"#;

fn run(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "auth apply needs a file as its argument")?;
    let desired = DesiredState::read(Path::new(&session.arg(0)));
    let mut desired = desired.map_err(|reason| Exit::new(INVALID_INPUT, reason).printable())?;
    let marker = Some(session.input.text("marker-role")).filter(|role| !role.is_empty());
    if let Some(marker) = &marker {
        if marker == ROOT || desired.roles.insert(marker.clone(), Vec::new()).is_some() {
            return Err(Exit::arguments("--marker-role must name a role of its own"));
        }
        let users = desired.users.iter_mut().filter(|(name, _)| *name != ROOT);
        users.for_each(|(_, user)| user.roles.push(marker.clone()));
    }
    let client = session.timed_client()?;
    let has_certificate = session.access().tls.as_ref().is_some_and(tls::Options::has_cert);
    session
        .wait(apply(&client, &desired, marker.as_ref(), has_certificate))
        .map_err(Exit::printable)
}

async fn apply(
    client: &Client,
    desired: &DesiredState,
    marker: Option<&String>,
    has_certificate: bool,
) -> Result<(), Exit> {
    let users = client.user_list().await.map_err(|error| match error.is(EtcdError::UserEmpty) {
        true => Exit::new(ERROR, format!("{error}; authentication is on, so add --user root")),
        false => error.into(),
    })?;
    let users = users.users;
    if !users.iter().any(|name| name == ROOT) {
        check_new_root(desired.users.get(ROOT), has_certificate)
            .map_err(|reason| Exit::new(INVALID_INPUT, format!("{reason}. Nothing was changed")))?;
    }
    let mut roles = client.role_list().await?.roles;
    if !roles.iter().any(|role| role == ROOT) && desired.users.contains_key(ROOT) {
        roles.push(ROOT.to_owned());
        client.role_add(ROOT).await?;
    }
    let granted_roles = desired.users.values().flat_map(|user| &user.roles);
    let mut unknown_roles =
        granted_roles.filter(|role| !roles.contains(role) && !desired.roles.contains_key(*role));
    if let Some(role) = unknown_roles.next() {
        let text = format!("the role {role:?} is neither in the file nor in the cluster");
        return Err(Exit::new(INVALID_INPUT, text));
    }
    // A role with permissions is in use, and so are the users that have it.
    if let Some(marker) = marker.filter(|marker| roles.contains(marker))
        && !client.role_get(marker).await?.perm.is_empty()
    {
        return Err(Exit::arguments("--marker-role must name a role without permissions"));
    }
    for (role, permissions) in &desired.roles {
        if !roles.contains(role) {
            client.role_add(role).await?;
            report(&format!("Role {role} created"));
        }
        set_permissions(client, role, permissions).await?;
    }
    let is_enabled = client.auth_status().await?.enabled;
    for (name, user) in &desired.users {
        let result = set_user(client, name, user, users.contains(name)).await;
        result.map_err(|error| Exit::new(ERROR, format!("user {name:?}: {error}")))?;
    }
    for name in users.iter().filter(|name| *name != ROOT && !desired.users.contains_key(*name)) {
        if let Some(marker) = marker
            && client.user_get(name).await?.roles.contains(marker)
        {
            client.user_delete(name).await?;
            report(&format!("User {name} deleted"));
        }
    }
    if !is_enabled {
        client.auth_enable().await?;
    }
    report("Authentication Enabled");
    Ok(())
}

/// Rejects a file after which no one could authenticate as root, for a cluster that does not have
/// this user yet.
fn check_new_root(root: Option<&User>, has_certificate: bool) -> Result<(), &'static str> {
    match root {
        None => Err("authentication needs the user root; add it to the file"),
        Some(User { password: None, .. }) if !has_certificate => Err(
            "root would have no password, and this command has no certificate; give root a passwordFile, or use --cert",
        ),
        Some(_) => Ok(()),
    }
}

async fn set_permissions(
    client: &Client,
    role: &str,
    desired: &[Permission],
) -> client::Result<()> {
    let current = client.role_get(role).await?.perm;
    let range = |perm: &Permission| KeyRange::range(perm.key.clone(), perm.range_end.clone());
    // A grant replaces the permission on the same key range. Grants precede revocations, so that
    // clients never temporarily lose a permission that is kept.
    let to_grant: Vec<_> = desired.iter().filter(|perm| !current.contains(perm)).collect();
    for permission in &to_grant {
        client.role_grant_permission(role, range(permission), permission.perm_type()).await?;
    }
    let is_desired = |old: &Permission| desired.iter().any(|perm| has_same_range(perm, old));
    let to_revoke: Vec<_> = current.iter().filter(|perm| !is_desired(perm)).collect();
    for permission in &to_revoke {
        client.role_revoke_permission(role, range(permission)).await?;
    }
    if !to_grant.is_empty() || !to_revoke.is_empty() {
        report(&format!("Role {role} updated"));
    }
    Ok(())
}

async fn set_user(client: &Client, name: &str, user: &User, exists: bool) -> client::Result<()> {
    match (&user.password, exists) {
        (Some(password), true) if !has_password(client, name, password).await? => {
            client.user_change_password(name, password).await?;
            report(&format!("Password of user {name} updated"));
        }
        (_, true) => {}
        (password, false) => {
            match password {
                Some(password) => client.user_add(name, password).await?,
                None => client.user_add_without_password(name).await?,
            };
            report(&format!("User {name} created"));
        }
    }
    let current = client.user_get(name).await?.roles;
    for role in user.roles.iter().filter(|role| !current.contains(role)) {
        client.user_grant_role(name, role).await?;
        report(&format!("Role {role} is granted to user {name}"));
    }
    for role in current.iter().filter(|role| !user.roles.contains(role)) {
        client.user_revoke_role(name, role).await?;
        report(&format!("Role {role} is revoked from user {name}"));
    }
    Ok(())
}

/// Whether the password authenticates. Setting a password invalidates the user's tokens, so an
/// unchanged one is not set again.
async fn has_password(client: &Client, name: &str, password: &str) -> client::Result<bool> {
    match client.authenticate(name, password).await {
        Ok(_) => Ok(true),
        Err(error) if error.is(EtcdError::AuthFailed) || error.is(EtcdError::AuthNotEnabled) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

fn report(line: &str) {
    output::line(&printable::escape(line));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_root_must_be_able_to_authenticate() {
        let root = |password: Option<&str>| User {
            password: password.map(str::to_owned),
            roles: Vec::new(),
        };
        assert!(check_new_root(None, true).is_err());
        assert!(check_new_root(Some(&root(None)), false).is_err());
        assert_eq!(check_new_root(Some(&root(None)), true), Ok(()));
        assert_eq!(check_new_root(Some(&root(Some("a"))), false), Ok(()));
    }
}

//! The command `role`: roles and their permissions.

use api::authpb::permission::Type;
use client::auth::KeyRange;

use crate::command_output::CommandOutput;
use crate::exit::Exit;
use crate::printer::range_text;
use crate::session::Session;

fn role(session: &Session, command: &str) -> Result<String, Exit> {
    if session.args().len() != 1 {
        let message = format!("role {command} command requires role name as its argument");
        return Err(Exit::arguments(message));
    }
    Ok(session.arg(0))
}

pub(crate) fn add(session: &mut Session) -> Result<(), Exit> {
    let role = role(session, "add")?;
    let client = session.client()?;
    let response = session.rpc("Auth/RoleAdd", client.role_add(&role))?;
    session.print_done(format!("Role {role} created"), response.header)
}

pub(crate) fn delete(session: &mut Session) -> Result<(), Exit> {
    let role = role(session, "delete")?;
    let client = session.client()?;
    let response = session.rpc("Auth/RoleDelete", client.role_delete(&role))?;
    session.print_done(format!("Role {role} deleted"), response.header)
}

pub(crate) fn get(session: &mut Session) -> Result<(), Exit> {
    let role = role(session, "get")?;
    let client = session.client()?;
    let response = session.rpc("Auth/RoleGet", client.role_get(&role))?;
    session.print(&CommandOutput::RoleGet(&role, &response))
}

pub(crate) fn list(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "role list command requires no arguments")?;
    let client = session.client()?;
    let response = session.rpc("Auth/RoleList", client.role_list())?;
    session.print(&CommandOutput::RoleList(&response))
}

pub(crate) fn grant(session: &mut Session) -> Result<(), Exit> {
    session.input.absorb_surplus(4);
    if session.args().len() < 3 {
        return Err(Exit::arguments(
            "role grant command requires role name, permission type, and key [endkey] as its argument",
        ));
    }
    let kind = match session.arg(1).to_uppercase().as_str() {
        "READ" => Type::Read,
        "WRITE" => Type::Write,
        "READWRITE" => Type::Readwrite,
        _ => {
            let message = format!("invalid permission type: {}", session.arg(1));
            return Err(Exit::arguments(message));
        }
    };
    let role = session.arg(0);
    let (key, end) = key_range(session, &session.args()[2..])?;
    let client = session.client()?;
    let call = client.role_grant_permission(&role, KeyRange::range(key, end), kind);
    let response = session.rpc("Auth/RoleGrantPermission", call)?;
    session.print_done(format!("Role {role} updated"), response.header)
}

pub(crate) fn revoke(session: &mut Session) -> Result<(), Exit> {
    session.input.absorb_surplus(3);
    if session.args().len() < 2 {
        return Err(Exit::arguments(
            "role revoke-permission command requires role name and key [endkey] as its argument",
        ));
    }
    let role = session.arg(0);
    let key_arg = session.args()[1].clone();
    let (key, end) = key_range(session, &session.args()[1..])?;
    let client = session.client()?;
    let call = client.role_revoke_permission(&role, KeyRange::range(key, end.clone()));
    let response = session.rpc("Auth/RoleRevokePermission", call)?;
    let kind = if end.is_empty() { "key " } else { "range " };
    let range = range_text(&key_arg, &end);
    let suffix = format!(" is revoked from role {role}");
    let line = [&b"Permission of "[..], kind.as_bytes(), &range, suffix.as_bytes()].concat();
    session.print_done(line, response.header)
}

/// Returns the key and the end of the range that the arguments and flags specify.
fn key_range(session: &Session, args: &[Vec<u8>]) -> Result<(Vec<u8>, Vec<u8>), Exit> {
    let prefix = session.input.bool("prefix");
    let from_key = session.input.bool("from-key");
    // A permission cannot have an empty key, and no stored key is below this one.
    let lowest_key = || b"\0".to_vec();
    let unbounded = || b"\0".to_vec();
    let (key, end) = match args {
        [key] => (key, None),
        [key, end] if key.is_empty() && end.is_empty() => (key, None),
        // DIFF(etcd): upstream etcdctl drops the end after an empty key. With a flag, it then
        // grants all keys.
        [key, end] => (key, Some(end)),
        // DIFF(etcd): upstream etcdctl ignores further keys.
        _ => return Err(Exit::arguments("name one key and an optional endkey")),
    };
    let end = match (end, prefix, from_key) {
        (Some(_), true, _) => Err("unexpected endkey argument with --prefix flag"),
        (Some(_), _, true) => Err("unexpected endkey argument with --from-key flag"),
        (Some(end), false, false) => Ok(end.clone()),
        (None, true, true) => Err("--from-key and --prefix flags are mutually exclusive"),
        (None, true, false) if !key.is_empty() => Ok(client::prefix_end(key).to_vec()),
        (None, true, false) | (None, false, true) => Ok(unbounded()),
        (None, false, false) => Ok(Vec::new()),
    };
    let key = if key.is_empty() { lowest_key() } else { key.clone() };
    Ok((key, end.map_err(Exit::arguments)?))
}

//! The command `user`: users, their passwords and their roles.

use std::io;

use crate::command_output::CommandOutput;
use crate::exit::Exit;
use crate::session::Session;
use crate::{output, password, terminal};

/// Returns the only argument, or an error with the message `message`.
fn only_argument(session: &Session, message: &str) -> Result<String, Exit> {
    session.expect_args(1, message)?;
    Ok(session.arg(0))
}

pub(crate) fn add(session: &mut Session) -> Result<(), Exit> {
    let name = only_argument(session, "user add command requires user name as its argument")?;
    let from_flag = session.input.text("new-user-password");
    let (user, password) = if session.input.bool("no-password") {
        (name, None)
    } else if !from_flag.is_empty() {
        (name, Some(from_flag))
    } else {
        match name.split_once(':') {
            Some(("", _)) => return Err(Exit::arguments("empty user name is not allowed")),
            Some((user, password)) => (user.to_owned(), Some(password.to_owned())),
            None => {
                let password = read_new_password(session, &name)?;
                (name, Some(password))
            }
        }
    };
    session.configure(&[])?;
    if let Some(password) = &password {
        password::check_new(password)?;
        // In a cluster that admits certificates, root needs no password.
        if user == "root" && !session.access().has_certificate() {
            password::require(password)?;
        }
        password::check(password);
    }
    let client = session.connect(session.endpoints())?;
    let response = match password {
        Some(password) => session.rpc("Auth/UserAdd", client.user_add(&user, password))?,
        None => session.rpc("Auth/UserAdd", client.user_add_without_password(&user))?,
    };
    session.print_done(format!("User {user} created"), response.header)
}

/// Reads a new password: typed twice, or with `--interactive=false` a line on standard input.
fn read_new_password(session: &Session, user: &str) -> Result<String, Exit> {
    if !session.input.bool("interactive") {
        return password::read_line(io::stdin().lock());
    }
    let read_password = |prompt: String| {
        let failed = |error| Exit::arguments(format!("failed to ask password: {error}"));
        terminal::read_password(&prompt, failed)
    };
    let first = read_password(format!("Password of {user}: "))?;
    if first.is_empty() {
        return Err(Exit::arguments("empty password"));
    }
    let second = read_password(format!("Type password of {user} again for confirmation: "))?;
    if first != second {
        // A byte order mark is only on the first line, so it may be the difference.
        password::check(&first);
        return Err(Exit::arguments("given passwords are different"));
    }
    Ok(first)
}

pub(crate) fn delete(session: &mut Session) -> Result<(), Exit> {
    let user = only_argument(session, "user delete command requires user name as its argument")?;
    let client = session.client()?;
    let response = session.rpc("Auth/UserDelete", client.user_delete(&user))?;
    session.print_done(format!("User {user} deleted"), response.header)
}

pub(crate) fn get(session: &mut Session) -> Result<(), Exit> {
    let user = only_argument(session, "user get command requires user name as its argument")?;
    let client = session.client()?;
    let response = session.rpc("Auth/UserGet", client.user_get(&user))?;
    if !session.input.bool("detail") {
        return session.print(&CommandOutput::UserGet(&user, &response));
    }
    output::line(&format!("User: {user}"));
    for role in &response.roles {
        output::line("");
        let permissions = session.rpc("Auth/RoleGet", client.role_get(role))?;
        session.print(&CommandOutput::RoleGet(role, &permissions))?;
    }
    Ok(())
}

pub(crate) fn list(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "user list command requires no arguments")?;
    let client = session.client()?;
    let response = session.rpc("Auth/UserList", client.user_list())?;
    session.print(&CommandOutput::UserList(&response))
}

pub(crate) fn passwd(session: &mut Session) -> Result<(), Exit> {
    let user = only_argument(session, "user passwd command requires user name as its argument")?;
    let password = read_new_password(session, &user)?;
    password::check_new(&password)?;
    password::require(&password)?;
    password::check(&password);
    let client = session.client()?;
    let call = client.user_change_password(user, password);
    let response = session.rpc("Auth/UserChangePassword", call)?;
    session.print_done("Password updated", response.header)
}

pub(crate) fn grant_role(session: &mut Session) -> Result<(), Exit> {
    let message = "user grant command requires user name and role name as its argument";
    session.expect_args(2, message)?;
    let user = session.arg(0);
    let role = session.arg(1);
    let client = session.client()?;
    let response = session.rpc("Auth/UserGrantRole", client.user_grant_role(&user, &role))?;
    session.print_done(format!("Role {role} is granted to user {user}"), response.header)
}

pub(crate) fn revoke_role(session: &mut Session) -> Result<(), Exit> {
    let message = "user revoke-role requires user name and role name as its argument";
    session.expect_args(2, message)?;
    let user = session.arg(0);
    let role = session.arg(1);
    let client = session.client()?;
    let response = session.rpc("Auth/UserRevokeRole", client.user_revoke_role(&user, &role))?;
    session.print_done(format!("Role {role} is revoked from user {user}"), response.header)
}

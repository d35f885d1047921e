//! The command `auth`: enable, disable, status.

use client::EtcdError;

use crate::command_output::CommandOutput;
use crate::exit::Exit;
use crate::output;
use crate::session::Session;

pub(crate) fn enable(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "auth enable command does not accept any arguments")?;
    let client = session.timed_client()?;
    loop {
        match session.rpc("Auth/AuthEnable", client.auth_enable()) {
            Ok(_) => break,
            // The user `root` does not have the role `root` yet. It gets the role, and the request
            // is retried.
            Err(error) if error.is(EtcdError::RootRoleNotExist) => {
                session.rpc("Auth/RoleAdd", client.role_add("root"))?;
                session.rpc("Auth/UserGrantRole", client.user_grant_role("root", "root"))?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    output::confirmation("Authentication Enabled\n");
    Ok(())
}

pub(crate) fn disable(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "auth disable command does not accept any arguments")?;
    let client = session.timed_client()?;
    session.rpc("Auth/AuthDisable", client.auth_disable())?;
    output::confirmation("Authentication Disabled\n");
    Ok(())
}

pub(crate) fn status(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "auth status command does not accept any arguments")?;
    let client = session.timed_client()?;
    let response = session.rpc("Auth/AuthStatus", client.auth_status())?;
    session.print(&CommandOutput::AuthStatus(&response))
}

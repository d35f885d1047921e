//! The command `downgrade`: validate, enable, cancel.

use api::etcdserverpb::downgrade_request::DowngradeAction;

use crate::command_output::CommandOutput;
use crate::exit::Exit;
use crate::session::Session;

pub(crate) fn validate(session: &mut Session) -> Result<(), Exit> {
    let version = version(session)?;
    send_downgrade(session, DowngradeAction::Validate, "validate", &version)
}

pub(crate) fn enable(session: &mut Session) -> Result<(), Exit> {
    let version = version(session)?;
    send_downgrade(session, DowngradeAction::Enable, "enable", &version)
}

pub(crate) fn cancel(session: &mut Session) -> Result<(), Exit> {
    session.input.absorb_surplus(0);
    send_downgrade(session, DowngradeAction::Cancel, "cancel", "")
}

fn version(session: &Session) -> Result<String, Exit> {
    match session.args().len() {
        0 => Err(Exit::arguments("TARGET_VERSION not provided")),
        1 if session.arg(0).is_empty() => Err(Exit::arguments("target version not provided")),
        1 => Ok(session.arg(0)),
        _ => Err(Exit::arguments("too many arguments")),
    }
}

fn send_downgrade(
    session: &mut Session,
    action: DowngradeAction,
    name: &'static str,
    version: &str,
) -> Result<(), Exit> {
    let client = session.timed_client()?;
    let response = session.rpc("Maintenance/Downgrade", client.downgrade(action, version))?;
    session.print(&CommandOutput::Downgrade(name, &response))
}

//! The command `alarm`: list and disarm.

use api::etcdserverpb::AlarmMember;

use crate::command_output::CommandOutput;
use crate::exit::Exit;
use crate::session::Session;

pub(crate) fn disarm(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "alarm disarm command accepts no arguments")?;
    let client = session.timed_client()?;
    let all = AlarmMember::default();
    let response = session.rpc("Maintenance/Alarm", client.alarm_disarm(all))?;
    session.confirm(&CommandOutput::Alarm(&response))
}

pub(crate) fn list(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "alarm list command accepts no arguments")?;
    let client = session.timed_client()?;
    let response = session.rpc("Maintenance/Alarm", client.alarm_list())?;
    session.print(&CommandOutput::Alarm(&response))
}

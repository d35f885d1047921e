//! The command `lease`: grant, revoke, timetolive, list, keep-alive.

use crate::command_output::CommandOutput;
use crate::exit::{BAD_CONNECTION, ERROR, Exit};
use crate::output;
use crate::session::Session;

pub(crate) fn grant(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "lease grant command needs TTL argument")?;
    let ttl = gotext::parse_int(&session.arg(0), 10)
        .map_err(|reason| Exit::arguments(format!("bad TTL ({reason})")))?;
    let client = session.timed_client()?;
    let response = session
        .rpc("Lease/LeaseGrant", client.lease_grant(ttl))
        .map_err(|error| Exit::new(ERROR, format!("failed to grant lease ({error})")))?;
    session.print(&CommandOutput::Grant(&response))
}

pub(crate) fn revoke(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "lease revoke command needs 1 argument")?;
    let id = id(&session.arg(0))?;
    let client = session.timed_client()?;
    let response = session
        .rpc("Lease/LeaseRevoke", client.lease_revoke(id))
        .map_err(|error| Exit::new(ERROR, format!("failed to revoke lease ({error})")))?;
    session.print(&CommandOutput::Revoke(id, &response))
}

pub(crate) fn time_to_live(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "lease timetolive command needs lease ID as argument")?;
    let keys = session.input.bool("keys");
    // As in upstream etcdctl, the client is made before the ID is checked.
    let client = session.client()?;
    let id = id(&session.arg(0))?;
    let response = session
        .rpc("Lease/LeaseTimeToLive", client.lease_time_to_live(id, keys))
        .map_err(|error| Exit::new(BAD_CONNECTION, error))?;
    session.print(&CommandOutput::TimeToLive { response: &response, with_keys: keys })
}

pub(crate) fn list(session: &mut Session) -> Result<(), Exit> {
    session.input.absorb_surplus(0);
    let client = session.client()?;
    let response = session
        .rpc("Lease/LeaseLeases", client.leases())
        .map_err(|error| Exit::new(BAD_CONNECTION, error))?;
    session.print(&CommandOutput::Leases(&response))
}

pub(crate) fn keep_alive(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "lease keep-alive command needs lease ID as argument")?;
    let id = id(&session.arg(0))?;
    let client = session.client()?;
    if session.input.bool("once") {
        let response = session
            .wait(client.lease_keep_alive_once(id))
            .map_err(|error| Exit::new(BAD_CONNECTION, error))?;
        return session.print(&CommandOutput::KeepAlive(&response));
    }
    let reason = session.wait(async {
        let mut keep_alives = client.lease_keep_alive(id);
        // Whatever ends the keep-alives, the lease is not kept alive any more.
        loop {
            match keep_alives.next().await.unwrap_or(Err(client::Error::KeepAliveHalted)) {
                Ok(response) => session.print(&CommandOutput::KeepAlive(&response))?,
                Err(reason) => return Ok::<_, Exit>(reason),
            }
        }
    })?;
    if session.is_simple() {
        output::line(&format!("lease {id:016x} expired or revoked."));
    }
    // DIFF(etcd): etcd exits with 0, so neither a script nor systemd learns of the loss.
    Err(Exit::new(ERROR, format!("lease {id:016x} is no longer kept alive ({reason})")))
}

fn id(text: &str) -> Result<i64, Exit> {
    gotext::parse_int(text, 16).map_err(|reason| {
        Exit::arguments(format!("bad lease ID arg ({reason}), expecting ID in Hex"))
    })
}

//! The command `ui`: serves a web UI for the cluster on this machine, until it is interrupted.
//!
//! Upstream etcdctl does not have this command.

use std::io::ErrorKind;

use ::ui::{Options, Server};
use client::{Client, Code};
use cobra::{Flag, Kind};

use super::concurrency::Stop;
use crate::exit::{ERROR, Exit};
use crate::output;
use crate::printable::escape;
use crate::session::Session;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    Flag::new("port", Kind::Int, "0", "port of the web UI on 127.0.0.1 (0 picks a free one)"),
    Flag::switch("write", "allow the web UI to change keys, revoke leases, compact, defragment and disarm alarms"),
    Flag::switch("manage-users", "with --write, also allow the web UI to change users and roles"),
];

pub(crate) fn run(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "ui command accepts no arguments")?;
    let port = u16::try_from(session.input.int("port"))
        .map_err(|_| Exit::arguments("--port must be between 0 and 65535"))?;
    let write = session.input.bool("write");
    let manage_users = session.input.bool("manage-users");
    if manage_users && !write {
        return Err(Exit::arguments("--manage-users needs --write"));
    }
    let client = session.client()?;
    if manage_users && session.access().has_opaque_token() {
        return Err(Exit::arguments(
            "--manage-users must know the page's own user, so that it cannot lock you out, and this token names none. Log in with --user",
        ));
    }
    let report = |outcome: &str| output::stderr(&format!("{outcome}\n"));
    let options = Options {
        port,
        write,
        manage_users,
        user: session.user_name(),
        timeout: session.timeout(),
        report,
    };
    session.wait(async {
        let mut stop = Stop::new()?;
        let server = Server::bind(client.clone(), options).await.map_err(|error| {
            let is_port_unavailable =
                matches!(error.kind(), ErrorKind::AddrInUse | ErrorKind::PermissionDenied);
            let advice =
                if is_port_unavailable { "; choose another --port, or leave it out" } else { "" };
            Exit::new(ERROR, format!("cannot listen on 127.0.0.1:{port}: {error}{advice}"))
        })?;
        let mode = match (write, manage_users) {
            (true, true) => "writes allowed, also to users and roles",
            (true, false) => "writes allowed",
            (false, _) => "read-only",
        };
        output::line(&format!("Open {} ({mode}; Ctrl-C stops the page)", server.link()));
        let timed = client.with_timeout(session.timeout());
        let stopped = async {
            tokio::select! {
                () = stop.wait() => {}
                () = Box::pin(warn_if_unreachable(&timed)) => stop.wait().await,
            }
        };
        Box::pin(server.run(stopped)).await;
        Ok(())
    })
}

/// The web UI is served anyway: it connects as soon as a member is up.
async fn warn_if_unreachable(client: &Client) {
    let response = client.member_list_serializable().await;
    let Err(error) = response else { return };
    if matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded) {
        let problem = format!("no member answers at {} ({error})", client.endpoints().join(","));
        let advice =
            "The page keeps trying. Check --endpoints, and --cacert, --cert and --key for TLS.";
        output::stderr(&format!("Warning: {}.\n{advice}\n", escape(&problem)));
    }
}

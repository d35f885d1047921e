//! The command `ui`: serves a web UI for the cluster on this machine, until it is interrupted.
//!
//! Upstream etcdctl does not have this command.

use std::io::ErrorKind;
use std::time::Duration;

use ::ui::{Options, Server};
use client::{Client, Code};
use cobra::{Flag, Kind};

use super::concurrency::Stop;
use crate::access::Credentials;
use crate::exit::{BAD_CONNECTION, ERROR, Exit, to_etcd_error};
use crate::output;
use crate::printable::escape;
use crate::session::Session;

/// The pause between two attempts to log in.
const LOGIN_BACKOFF: Duration = Duration::from_secs(1);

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
    session.configure(&[])?;
    if manage_users && session.access().has_opaque_token() {
        return Err(Exit::arguments(
            "--manage-users must know the page's own user, so that it cannot lock you out, and this token names none. Log in with --user",
        ));
    }
    let connect_anonymously = || session.connect_anonymously(session.endpoints());
    let (client, anonymous) = match session.access().credentials {
        Credentials::Anonymous => (connect_anonymously()?, None),
        Credentials::Token(_) => {
            (session.connect(session.endpoints())?, Some(connect_anonymously()?))
        }
        Credentials::Password { .. } => (connect_anonymously()?, Some(connect_anonymously()?)),
    };
    let is_logged_in = session.wait(log_in(session, &client, session.dial_timeout()))?;
    let report = |outcome: &str| output::stderr(&format!("{outcome}\n"));
    let options = Options {
        port,
        write,
        manage_users,
        user: session.user_name(),
        anonymous,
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
        let connecting = async {
            if is_logged_in {
                warn_if_unreachable(&client.with_timeout(session.timeout())).await;
                return Ok(());
            }
            output::stderr(
                "Warning: the login has got no answer; it needs a quorum. The page keeps trying, and shows what it can without one.\n",
            );
            while !log_in(session, &client, session.timeout()).await? {
                tokio::time::sleep(LOGIN_BACKOFF).await;
            }
            Ok(())
        };
        let mut result = Ok(());
        let stopped = async {
            tokio::select! {
                () = stop.wait() => {}
                Err(exit) = Box::pin(connecting) => result = Err(exit),
            }
        };
        Box::pin(server.run(stopped)).await;
        result
    })
}

/// Logs in, if there is a password. Returns false if the cluster does not answer.
async fn log_in(session: &Session, client: &Client, timeout: Duration) -> Result<bool, Exit> {
    let Credentials::Password { name, password } = &session.access().credentials else {
        return Ok(true);
    };
    match client.with_timeout(timeout).change_user(name, password).await {
        Ok(_) => Ok(true),
        Err(error) if is_unanswered(&error) => Ok(false),
        Err(error) => Err(Exit::new(BAD_CONNECTION, to_etcd_error(error))),
    }
}

fn is_unanswered(error: &client::Error) -> bool {
    matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded)
}

/// The web UI is served anyway: it connects as soon as a member is up.
async fn warn_if_unreachable(client: &Client) {
    let response = client.member_list_serializable().await;
    let Err(error) = response else { return };
    if is_unanswered(&error) {
        let problem = format!("no member answers at {} ({error})", client.endpoints().join(","));
        let advice =
            "The page keeps trying. Check --endpoints, and --cacert, --cert and --key for TLS.";
        output::stderr(&format!("Warning: {}.\n{advice}\n", escape(&problem)));
    }
}

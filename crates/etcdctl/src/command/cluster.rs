//! The commands `member` and `move-leader`.

use super::kv::is_serializable;
use client::Client;
use client::cluster::Member;

use crate::command_output::CommandOutput;
use crate::exit::{ERROR, Exit};
use crate::output;
use crate::session::Session;

pub(crate) fn add(session: &mut Session) -> Result<(), Exit> {
    match session.args().len() {
        0 => return Err(Exit::arguments("member name not provided")),
        1 => {}
        _ => {
            let mut message = "too many arguments".to_owned();
            for index in 0..session.args().len() {
                let arg = session.arg(index);
                if arg.to_lowercase().starts_with("http") {
                    message += &format!(", did you mean --peer-urls={arg}");
                }
            }
            return Err(Exit::arguments(message));
        }
    }
    let name = session.arg(0);
    let (urls, url_list) = peer_urls(session)?;
    let client = session.timed_client()?;
    for url in &url_list {
        check_url(url).map_err(|reason| Exit::new(ERROR, format!("{reason}: {url}")))?;
    }
    let response = if session.input.bool("learner") {
        session.rpc("Cluster/MemberAdd", client.member_add_as_learner(url_list))?
    } else {
        session.rpc("Cluster/MemberAdd", client.member_add(url_list))?
    };
    session.print(&CommandOutput::MemberAdd(&response))?;
    if !session.is_simple() {
        return Ok(());
    }
    let id = response.member.as_ref().map_or(0, |member| member.id);
    let mut initial_cluster = Vec::new();
    for member in &response.members {
        let name = if member.id == id { &name } else { &member.name };
        initial_cluster.extend(member.peer_urls.iter().map(|url| format!("{name}={url}")));
    }
    let initial_cluster = initial_cluster.join(",");
    output::line(&format!(
        "\nETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\nETCD_INITIAL_CLUSTER_STATE=\"existing\"",
        quote_value(&name),
        quote_value(&initial_cluster),
        quote_value(&urls)
    ));
    if !initial_cluster.chars().all(gotext::is_print) {
        output::stderr(
            "Warning: a name or URL has unprintable characters. The variables show them as escape sequences, which a shell does not decode. Correct them before you start the member.\n",
        );
    }
    Ok(())
}

/// Quotes the value of a variable on one line, so that a shell and systemd read it alike.
///
/// DIFF(etcd): etcd leaves `$`, backticks and `!` as they are, and a shell expands them.
fn quote_value(text: &str) -> String {
    // An interactive shell keeps a backslash before `!`, so only single quotes protect that.
    gotext::quote(text.as_bytes()).replace('$', r"\$").replace('`', r"\`").replace('!', "\"'!'\"")
}

/// The flag's value, and the URLs in it.
fn peer_urls(session: &Session) -> Result<(String, Vec<String>), Exit> {
    let urls = session.input.text("peer-urls");
    if urls.is_empty() {
        return Err(Exit::arguments("member peer urls not provided"));
    }
    let list = urls.split(',').map(str::to_owned).collect();
    Ok((urls, list))
}

/// Checks a URL as etcd's client library does before it adds a member. It does not check the URLs
/// of an update.
fn check_url(url: &str) -> Result<(), &'static str> {
    let (scheme, rest) = url.trim().split_once("://").unwrap_or(("", url));
    match scheme {
        "unix" | "unixs" => return Ok(()),
        "http" | "https" => {}
        _ => return Err("URL scheme must be http, https, unix, or unixs"),
    }
    let (address, path) = match rest.find('/') {
        Some(at) => rest.split_at(at),
        None => (rest, ""),
    };
    let host = address.rsplit_once(':').map(|(host, _)| host);
    let is_valid_host =
        |host: &str| !host.contains(':') || (host.starts_with('[') && host.ends_with(']'));
    if !host.is_some_and(is_valid_host) {
        return Err("URL address does not have the form \"host:port\"");
    }
    if path.is_empty() { Ok(()) } else { Err("URL must not contain a path") }
}

fn member_id(session: &Session) -> Result<u64, Exit> {
    session.expect_args(1, "member ID is not provided")?;
    gotext::parse_uint(&session.arg(0), 16).map_err(|reason| {
        Exit::arguments(format!("bad member ID arg ({reason}), expecting ID in Hex"))
    })
}

pub(crate) fn remove(session: &mut Session) -> Result<(), Exit> {
    let id = member_id(session)?;
    let client = session.timed_client()?;
    let response = session.rpc("Cluster/MemberRemove", client.member_remove(id))?;
    session.print(&CommandOutput::MemberRemove(id, &response))
}

pub(crate) fn update(session: &mut Session) -> Result<(), Exit> {
    let id = member_id(session)?;
    let (_, urls) = peer_urls(session)?;
    let client = session.timed_client()?;
    let response = session.rpc("Cluster/MemberUpdate", client.member_update(id, urls))?;
    session.print(&CommandOutput::MemberUpdate(id, &response))
}

pub(crate) fn promote(session: &mut Session) -> Result<(), Exit> {
    let id = member_id(session)?;
    let client = session.timed_client()?;
    let response = session.rpc("Cluster/MemberPromote", client.member_promote(id))?;
    session.print(&CommandOutput::MemberPromote(id, &response))
}

pub(crate) fn list(session: &mut Session) -> Result<(), Exit> {
    session.input.absorb_surplus(0);
    // In this error, upstream etcdctl prints the flag of `get`, which has its default value here.
    let serializable = is_serializable(&session.input.text("consistency"), "l")?;
    let client = session.timed_client()?;
    let response = if serializable {
        session.rpc("Cluster/MemberList", client.member_list_serializable())?
    } else {
        session.rpc("Cluster/MemberList", client.member_list())?
    };
    session.print(&CommandOutput::MemberList(&response))
}

pub(crate) fn move_leader(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(1, "move-leader command needs 1 argument")?;
    let transferee = gotext::parse_uint(&session.arg(0), 16).map_err(Exit::arguments)?;
    session.configure(&[])?;
    if session.endpoints().is_empty() {
        session.connect(&[])?;
    }
    for endpoint in session.endpoints() {
        let client = session.client_at(endpoint)?;
        let status = session.rpc("Maintenance/Status", client.status(endpoint))?;
        let member_id = status.header.map_or(0, |header| header.member_id);
        if member_id == status.leader {
            let response = session.rpc("Maintenance/MoveLeader", client.move_leader(transferee))?;
            return session.print(&CommandOutput::MoveLeader {
                from: member_id,
                to: transferee,
                response: &response,
            });
        }
    }
    let endpoints = session.endpoints().join(" ");
    Err(Exit::arguments(format!("no leader endpoint given at [{endpoints}]")))
}

/// Completes a message about a member that has client URLs, but none for [`Client::urls_of`].
pub(crate) const NO_URL: &str = "advertises no client URL of the kind of --endpoints. If those all have TLS, no login is sent without it";

/// Lists the members. If no quorum confirms the list soon, it is the local list of one member.
pub(crate) fn last_known_members(session: &Session, client: &Client) -> Result<Vec<Member>, Exit> {
    /// Enough for a linearizable read over a slow link.
    const QUORUM_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

    let timed_client = client.with_timeout(session.timeout());
    let local = session.rpc("Cluster/MemberList", timed_client.member_list_serializable());
    let local = local.map_err(|error| list_failure(&error))?;
    let timed_client = client.with_timeout(session.timeout().min(QUORUM_TIMEOUT));
    let response = session.wait(timed_client.member_list()).unwrap_or_else(|_| {
        output::stderr("Warning: no quorum has confirmed the member list, so it may be stale.\n");
        local
    });
    Ok(response.members)
}

fn list_failure(error: &client::Error) -> Exit {
    Exit::new(ERROR, format!("failed to fetch endpoints from etcd cluster member list: {error}"))
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::quote_value;

    #[test]
    fn an_ordinary_value_is_quoted_as_by_etcd() {
        let value = "größe 1=https://[::1]:2380,it's=unix://a:1";
        assert_eq!(quote_value(value), format!("\"{value}\""));
    }

    #[test]
    fn a_shell_expands_nothing_in_a_value() {
        let pieces = ["a", "$(echo b)", "`echo b`", "$0", "\\", "\"", "'", "!", " ", ";", "#"];
        let values = pieces.map(|first| pieces.map(|second| format!("{first}{second}"))).concat();
        let show = |value: &String| format!("A={}; printf '%s\\n' \"$A\"", quote_value(value));
        let script = Vec::from_iter(values.iter().map(show)).join("\n");
        for shell in ["sh", "bash"] {
            let output = testkit::process::output_of(Command::new(shell).args(["-c", &script]));
            assert_eq!(output.text().trim_end(), values.join("\n"), "{shell}");
        }
        assert_eq!(quote_value("a\nb"), r#""a\nb""#);
    }
}

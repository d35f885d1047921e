//! The `endpoint` and `defrag` commands, which send an RPC to each member separately.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::etcdserverpb::AlarmType;
use client::cluster::Member;
use client::{Client, EtcdError};

use super::cluster;
use crate::access::Credentials;
use crate::command_output::{CommandOutput, Health};
use crate::exit::{ERROR, Exit, to_etcd_error};
use crate::log;
use crate::log::NAMED_LOGGER;
use crate::output;
use crate::progress::with_spinner;
use crate::session::{Connector, Session};

/// The configured endpoints, or with `--cluster` the [`member_urls`]. There is at least one.
pub(crate) fn endpoints(session: &Session) -> Result<Vec<String>, Exit> {
    endpoints_and_members(session).map(|(endpoints, _)| endpoints)
}

/// The [`endpoints`], and with `--cluster` the member list that they come from.
fn endpoints_and_members(session: &Session) -> Result<(Vec<String>, Vec<Member>), Exit> {
    let mut members = Vec::new();
    let endpoints = if session.input.bool("cluster") {
        // DIFF(etcd): upstream etcdctl also sends the password to URLs without TLS.
        let client = session.connect(session.endpoints());
        let client = client.map_err(|exit| Exit { code: ERROR, ..exit })?;
        members = cluster::last_known_members(session, &client)?;
        urls_of(session, &members, &client)?
    } else {
        // DIFF(etcd): upstream etcdctl looks up the SRV records, and then uses `--endpoints`
        // anyway, with any blanks around them.
        session.endpoints().to_vec()
    };
    if endpoints.is_empty() {
        // DIFF(etcd): upstream etcdctl does nothing, and succeeds.
        return Err(Exit::arguments("there is no endpoint to ask; name one with --endpoints"));
    }
    Ok((endpoints, members))
}

/// Reads the configuration of a command whose arguments are endpoints. They are added to those of
/// the flag, since `--endpoints A B` means both. They replace those of the variable or the default.
///
/// DIFF(etcd): upstream etcdctl ignores them, so `--endpoints A B` succeeds without asking B.
pub(super) fn configure(session: &mut Session) -> Result<(), Exit> {
    session.input.absorb_surplus(0);
    let has_flag = session.input.changed("endpoints");
    let arguments = endpoint_arguments(session)?;
    session.configure(&[])?;
    if arguments.is_empty() {
        return Ok(());
    }
    let of_flag = if has_flag { session.endpoints() } else { &[] };
    let mut destinations = BTreeSet::new();
    let mut endpoints = [of_flag, &arguments].concat();
    endpoints.retain(|endpoint| {
        let address = endpoint.split_once("://").map_or(&**endpoint, |(_, address)| address);
        let uses_tls = session.access().peer(endpoint).uses_tls;
        !endpoint.is_empty()
            && destinations.insert((address.trim_end_matches('/').to_owned(), uses_tls))
    });
    session.replace_endpoints(endpoints)
}

/// The endpoints among the arguments. A plain word, as in `endpoint status health`, is left out.
/// Any other word may be meant as a host, a directory or a revision, so it is an error.
fn endpoint_arguments(session: &Session) -> Result<Vec<String>, Exit> {
    let list = String::from_utf8_lossy(&session.args().join(&b',')).into_owned();
    let mut endpoints = Vec::new();
    for word in list.split([',', ' ', '\t', '\n']).filter(|word| !word.is_empty()) {
        let quoted = gotext::quote(word.as_bytes());
        if word.contains(':') {
            endpoints.push(word.to_owned());
        } else if word.bytes().all(|byte| byte.is_ascii_alphabetic()) {
            output::stderr(&format!("Warning: ignoring {quoted}, which is not an endpoint\n"));
        } else {
            return Err(Exit::arguments(format!(
                "unexpected argument {quoted}; name each member by its URL, or as host:port"
            )));
        }
    }
    Ok(endpoints)
}

/// The client URLs of all members, except those that would downgrade TLS. This needs no quorum.
pub(crate) fn member_urls(session: &Session, client: &Client) -> Result<Vec<String>, Exit> {
    urls_of(session, &cluster::last_known_members(session, client)?, client)
}

fn urls_of(session: &Session, members: &[Member], client: &Client) -> Result<Vec<String>, Exit> {
    let allows_plaintext = matches!(session.access().credentials, Credentials::Anonymous)
        && session.input.bool("insecure-transport");
    let mut urls = Vec::new();
    for member in members.iter().filter(|member| !member.client_urls.is_empty()) {
        let mut member_urls = client.urls_of(member);
        // Without a login, nothing leaks to a member that has no TLS yet.
        if member_urls.is_empty() && allows_plaintext {
            member_urls.clone_from(&member.client_urls);
            member_urls.retain(|url| url.starts_with("http://"));
        }
        if member_urls.is_empty() {
            return Err(Exit::new(ERROR, format!("{} {}", member.name, cluster::NO_URL)));
        }
        urls.extend(member_urls);
    }
    Ok(urls)
}

fn format_elapsed(started_at: Instant) -> String {
    gotext::std_duration(started_at.elapsed())
}

pub(crate) fn health(session: &mut Session) -> Result<(), Exit> {
    configure(session)?;
    let (endpoints, members) = endpoints_and_members(session)?;
    let connectors = endpoints.into_iter().map(|endpoint| {
        let connector = session.connector_for(&endpoint)?;
        Ok((endpoint, connector))
    });
    let connectors = connectors.collect::<Result<Vec<_>, Exit>>()?;
    let results = session.wait(async {
        let mut tasks = tokio::task::JoinSet::new();
        for (endpoint, connector) in connectors {
            let timeout = session.timeout();
            tasks.spawn(async move { check_health(endpoint, connector, timeout).await });
        }
        // The results are in the order in which the endpoints respond.
        tasks.join_all().await
    });
    if !session.is_simple() {
        session.print(&CommandOutput::Health(&results))?;
    } else {
        for health in &results {
            session.print(&CommandOutput::Health(std::slice::from_ref(health)))?;
            if !health.error.is_empty() {
                let text = format!(
                    "{} is unhealthy: failed to commit proposal: {}",
                    health.endpoint, health.error
                );
                output::stderr(&format!("{text}\n"));
            }
        }
    }
    // DIFF(etcd): upstream etcdctl leaves such a member out silently.
    for Member { id, .. } in members.iter().filter(|m| !m.is_learner && m.client_urls.is_empty()) {
        output::stderr(&format!("Warning: the voter {id:x} has never started\n"));
    }
    if results.iter().any(|health| !health.error.is_empty()) {
        return Err(Exit::new(ERROR, "unhealthy cluster"));
    }
    Ok(())
}

/// Checks an endpoint by reading a key, which need not exist: any response shows that the cluster
/// can reach consensus.
async fn check_health(endpoint: String, connector: Connector, timeout: Duration) -> Health {
    let mut health = Health { endpoint, healthy: false, took: String::new(), error: String::new() };
    let peer = connector.peer.clone();
    let client = match connector.client(NAMED_LOGGER).await {
        Ok(client) => client.with_timeout(timeout),
        Err(error) => return Health { error: to_etcd_error(error).to_string(), ..health },
    };
    let log_failure = |method: &str, error: &client::Error| {
        log::failed_call(NAMED_LOGGER, &peer, method, error, client.last_connect_error().as_ref());
    };
    let started_at = Instant::now();
    let response = client.get("health").await;
    health.took = format_elapsed(started_at);
    if let Err(error) = response {
        log_failure("/etcdserverpb.KV/Range", &error);
        if !error.is(EtcdError::PermissionDenied) {
            health.error = to_etcd_error(error).to_string();
            return health;
        }
    }
    match client.alarm_list().await {
        Ok(response) if response.alarms.is_empty() => health.healthy = true,
        Ok(response) => {
            health.error = "Active Alarm(s): ".to_owned();
            for alarm in &response.alarms {
                health.error += match alarm.alarm() {
                    AlarmType::Nospace => "NOSPACE ",
                    AlarmType::Corrupt => "CORRUPT ",
                    AlarmType::None => "UNKNOWN ",
                };
            }
        }
        Err(error) => {
            log_failure("/etcdserverpb.Maintenance/Alarm", &error);
            health.error = "Unable to fetch the alarm list".to_owned();
        }
    }
    health
}

/// Responses with their endpoints.
type Responses<T> = Vec<(String, T)>;

/// Queries each endpoint in turn. Returns the responses and the last error; every error is printed
/// as one about `subject`.
fn query_each<T>(
    session: &Session,
    method: &str,
    subject: &str,
    call: impl AsyncFn(&Client, &str) -> client::Result<T>,
) -> Result<(Responses<T>, Option<client::Error>), Exit> {
    let mut responses = Vec::new();
    let mut last_error = None;
    for endpoint in endpoints(session)? {
        let client = session.client_at(&endpoint)?;
        let response = session.rpc_at(&endpoint, method, call(&client, &endpoint));
        match response {
            Ok(response) => responses.push((endpoint, response)),
            Err(error) => {
                let text =
                    format!("Failed to get the {subject} of endpoint {endpoint} ({error})\n");
                output::stderr(&text);
                last_error = Some(error);
            }
        }
    }
    Ok((responses, last_error))
}

pub(crate) fn status(session: &mut Session) -> Result<(), Exit> {
    configure(session)?;
    let call = async |client: &Client, endpoint: &str| client.status(endpoint).await;
    let (responses, last_error) = query_each(session, "Maintenance/Status", "status", call)?;
    session.print(&CommandOutput::Status(&responses))?;
    if last_error.is_some() { Err(Exit::silent(ERROR)) } else { Ok(()) }
}

pub(crate) fn hashkv(session: &mut Session) -> Result<(), Exit> {
    configure(session)?;
    let revision = session.input.int("rev");
    let call = async |client: &Client, endpoint: &str| client.hash_kv(endpoint, revision).await;
    let (responses, last_error) = query_each(session, "Maintenance/HashKV", "hash", call)?;
    session.print(&CommandOutput::HashKv(&responses))?;
    match last_error {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}

pub(crate) fn defrag(session: &mut Session) -> Result<(), Exit> {
    session.input.absorb_surplus(0);
    if let data_dir @ [_, ..] = session.input.bytes("data-dir") {
        session.expect_args(0, "defrag accepts no arguments; name one directory in --data-dir")?;
        return super::offline::defrag(data_dir);
    }
    configure(session)?;
    let mut failed = false;
    for endpoint in endpoints(session)? {
        let client = session.client_at(&endpoint)?;
        let started_at = Instant::now();
        let call = with_spinner(format!("defragmenting {endpoint}"), client.defragment(&endpoint));
        let result = session.rpc_at(&endpoint, "Maintenance/Defragment", call);
        let took = format_elapsed(started_at);
        match result {
            Ok(_) => output::confirmation(format!(
                "Finished defragmenting etcd member[{endpoint}]. took {took}\n"
            )),
            Err(error) => {
                failed = true;
                output::stderr(&format!(
                    "Failed to defragment etcd member[{endpoint}]. took {took}. ({error})\n"
                ));
            }
        }
    }
    if failed { Err(Exit::silent(ERROR)) } else { Ok(()) }
}

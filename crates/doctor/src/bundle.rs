//! Collects a support bundle: the doctor's report, and the status, settings, metrics and CPU
//! profile of each member. No request reads keys, and every text passes through [`redact`].

mod redact;

use std::collections::BTreeMap;
use std::time::Duration;

use client::Client;
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::state::{ClusterState, Failure, Member};
use crate::{Check, Options, checks, gather};

/// The contents of a support bundle.
#[derive(Clone, Debug, Default)]
pub struct Bundle {
    /// The files, by their relative paths.
    pub files: BTreeMap<String, Vec<u8>>,
    /// One line for each part that could not be collected, with the reason. The lines may quote a
    /// server, and are not escaped.
    pub missing: Vec<String>,
}

/// A member, or an endpoint whose member is not known.
struct Target {
    /// Its directory in the bundle.
    dir: String,
    url: String,
}

/// An HTTP page of a member.
struct Page {
    file: &'static str,
    path: String,
    /// Makes the file from the body, without its secrets.
    filter: fn(&[u8]) -> serde_json::Result<Vec<u8>>,
    /// Why a member may not have the page.
    if_not_found: &'static str,
    /// How long the member works on it.
    duration: Duration,
}

/// Collects a bundle from the members that respond, with profiles of `profile_seconds` unless that
/// is 0. This needs no quorum, and what fails is listed. This function is cancel safe.
pub async fn collect_bundle(client: &Client, timeout: Duration, profile_seconds: u64) -> Bundle {
    // A hash may take a minute for each member, and adds to the load of a cluster in trouble.
    let options = Options { skip: [Check::Hashes].into(), timeout, ..Options::default() };
    let state = Box::pin(gather::gather(client, &options)).await;
    let mut bundle = Bundle::default();
    let report = checks::run_checks(&state, &options, jiff::Timestamp::now().as_second());
    bundle.add("doctor.json", Ok(to_file(&json!(report))));
    match &state.members {
        Ok(members) => members.iter().for_each(|member| bundle.add_status(member)),
        Err(failure) => bundle.add("the members that are not endpoints", Err(failure.text.clone())),
    }
    let pages = pages(profile_seconds);
    let targets = targets(client, &state);
    let requests = targets.iter().flat_map(|target| {
        pages.iter().map(move |page| async move {
            let Target { dir, url } = target;
            let contents = page.fetch(client, url, timeout).await;
            (format!("{dir}/{}", page.file), contents.map_err(|reason| format!("{url}: {reason}")))
        })
    });
    for (path, contents) in join_all(requests).await {
        bundle.add(&path, contents);
    }
    bundle.missing.sort();
    bundle
}

impl Bundle {
    fn add(&mut self, path: &str, contents: Result<Vec<u8>, String>) {
        match contents {
            Ok(contents) => drop(self.files.insert(path.to_owned(), contents)),
            Err(reason) => self.missing.push(format!("{path}: {}", redact::text(&reason))),
        }
    }

    fn add_status(&mut self, member: &Member) {
        let dir = member_dir(member);
        let entry = &member.entry;
        let entry = json!({
            "id": format!("{:x}", entry.id),
            "name": entry.name,
            "is_learner": entry.is_learner,
            "peer_urls": entry.peer_urls,
            "client_urls": entry.client_urls,
        });
        self.add(&format!("{dir}/member.json"), Ok(to_file(&entry)));
        let status = member.observation.as_ref().map(|observation| {
            let status = &observation.last.status;
            to_file(&json!({
                "version": status.version,
                "storage_version": status.storage_version,
                "leader": format!("{:x}", status.leader),
                "raft_term": status.raft_term,
                "raft_index": status.raft_index,
                "raft_applied_index": status.raft_applied_index,
                "revision": observation.last.revision(),
                "db_size": status.db_size,
                "db_size_in_use": status.db_size_in_use,
                "db_size_quota": status.db_size_quota,
                "errors": status.errors,
            }))
        });
        self.add(&format!("{dir}/status.json"), status.map_err(|failure| failure.text.clone()));
    }
}

/// The members, or the endpoints if none has listed them. Most pages need no login, so a member
/// is asked even if it has refused its status.
fn targets(client: &Client, state: &ClusterState) -> Vec<Target> {
    let members = state.members.as_deref().unwrap_or_default();
    let mut targets = Vec::new();
    for member in members {
        let url = match &member.observation {
            Ok(observation) => Some(observation.url.clone()),
            Err(_) if member.misrouted_urls.is_empty() => client.urls_of(&member.entry).pop(),
            Err(_) => None,
        };
        targets.extend(url.map(|url| Target { dir: member_dir(member), url }));
    }
    if state.members.is_err() {
        targets.extend(state.endpoints.iter().enumerate().map(|(index, endpoint)| Target {
            dir: format!("endpoint-{}", index + 1),
            url: endpoint.url.clone(),
        }));
    }
    targets
}

/// Names come from the network, and need not be unique.
fn member_dir(member: &Member) -> String {
    let is_safe = |character: &char| character.is_ascii_alphanumeric() || *character == '-';
    let name: String = member.entry.name.chars().filter(is_safe).take(40).collect();
    format!("member-{:x}-{name}", member.entry.id)
}

fn pages(profile_seconds: u64) -> Vec<Page> {
    let page = |file, path: &str, filter| Page {
        file,
        path: path.to_owned(),
        filter,
        if_not_found: "this port does not serve it",
        duration: Duration::ZERO,
    };
    let text = |body: &[u8]| Ok(redact::text(&String::from_utf8_lossy(body)).into_bytes());
    let settings = |file, path| Page {
        if_not_found: "the member is etcd, or has --enable-debug-pages=false",
        ..page(file, path, |body| Ok(to_file(&redact::settings(&serde_json::from_slice(body)?))))
    };
    let mut pages = vec![
        page("version.json", "/version", text),
        page("metrics.txt", "/metrics", text),
        page("command-line.json", "/debug/vars", |body| {
            let arguments = gather::command_line::parse(body)?;
            Ok(to_file(&json!(redact::command_line(&arguments))))
        }),
        settings("changeable-settings.json", "/debug/settings"),
        settings("shared-settings.json", "/debug/settings?review"),
    ];
    if profile_seconds > 0 {
        let path = format!("/debug/pprof/profile?seconds={profile_seconds}");
        pages.push(Page {
            if_not_found: "the member runs without --enable-pprof",
            duration: Duration::from_secs(profile_seconds),
            ..page("cpu.pb.gz", &path, |body| Ok(body.to_vec()))
        });
    }
    pages
}

impl Page {
    async fn fetch(
        &self,
        client: &Client,
        url: &str,
        timeout: Duration,
    ) -> Result<Vec<u8>, String> {
        let client = client.with_timeout(timeout.saturating_add(self.duration));
        let response = client.http(url, &self.path, None).await;
        let response = response.map_err(|error| Failure::from(error).text)?;
        match response.status {
            // The parser's message could quote a secret.
            200 => (self.filter)(&response.body).map_err(|_| "the page is not valid".to_owned()),
            404 => Err(self.if_not_found.to_owned()),
            status => {
                let body = redact::text(&String::from_utf8_lossy(&response.body));
                let line: String = body.chars().take_while(|&c| c != '\n').take(200).collect();
                Err(format!("HTTP status {status}: {line}"))
            }
        }
    }
}

fn to_file(value: &Value) -> Vec<u8> {
    format!("{}\n", redact::text(&format!("{value:#}"))).into_bytes()
}

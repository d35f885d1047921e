//! Reads the members' hot spots from `/debug/busy`, and merges them into one report.
//!
//! Each member counts the requests and watchers that it serves, so those are added up. Every member
//! has all leases, so those are not. A member lists only its busiest names, so a sum lacks the
//! members at which the name is not listed.

pub(super) mod view;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::Member;
use super::selection::{Screen, Sort};
use crate::debug_endpoint::{self, DebugEndpoint};

const DEBUG_ENDPOINT: DebugEndpoint = DebugEndpoint {
    path: "/debug/busy",
    bytes_max: 4 << 20,
    alternative: "only the overview works with it",
};

const DISABLED: &str = "counts no requests, because it runs with --enable-hot-spots=false";

/// The length of a member's rankings. Below that rank, a merged ranking would have gaps.
const RANKING_LENGTH: usize = 20;

/// The maximum number of rows in the report's other lists.
const ROWS_MAX: usize = 1000;

/// Totals over a member's time window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
struct Load {
    requests: u64,
    bytes: u64,
    seconds: f64,
}

impl Load {
    fn add(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.seconds += other.seconds;
    }

    fn sort_value(self, sort: Sort) -> f64 {
        match sort {
            Sort::Requests => self.requests as f64,
            Sort::Bytes => self.bytes as f64,
            Sort::Time => self.seconds,
        }
    }
}

/// A key, a prefix or a client, with its load.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Entry {
    name: String,
    #[serde(flatten)]
    load: Load,
}

/// A member's busiest names in each order.
#[derive(Debug, Deserialize)]
struct Rankings {
    by_requests: Vec<Entry>,
    by_bytes: Vec<Entry>,
    by_time: Vec<Entry>,
}

#[derive(Debug, Deserialize, Serialize)]
struct SlowRequest {
    /// The member that served the request. Its response does not have this field.
    #[serde(skip_deserializing)]
    endpoint: String,
    time: String,
    seconds: f64,
    method: String,
    key: String,
    range_end: String,
    client: String,
    user: String,
    result: String,
}

#[derive(Debug, Deserialize, Serialize)]
struct Watchers {
    prefix: String,
    watchers: u64,
}

#[derive(Debug, Deserialize, Serialize)]
struct Leases {
    prefix: String,
    leases: u64,
    keys: u64,
}

/// The leases of a prefix, and their keys. They are ordered by the number of leases first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct LeaseCounts {
    leases: u64,
    keys: u64,
}

/// One member's response.
#[derive(Debug, Deserialize)]
struct Page {
    member_id: String,
    /// Whether the member counts no requests. It still counts its watchers and leases.
    #[serde(default)]
    disabled: bool,
    window_seconds: f64,
    total: Load,
    keys: Rankings,
    prefixes: Rankings,
    clients: Rankings,
    slowest: Vec<SlowRequest>,
    watchers: Vec<Watchers>,
    leases: Vec<Leases>,
}

/// An endpoint without statistics, and why.
#[derive(Debug, Serialize)]
struct Failure {
    endpoint: String,
    error: String,
}

/// The load of each name, over all members.
#[derive(Debug, Default)]
struct LoadByName(BTreeMap<String, Load>);

impl LoadByName {
    fn add(&mut self, Rankings { by_requests, by_bytes, by_time }: Rankings) {
        // An entry may be in several rankings. The statistics are compared too, since two long keys
        // may have been cut to the same name.
        let mut seen = BTreeSet::new();
        for Entry { name, load } in by_requests.into_iter().chain(by_bytes).chain(by_time) {
            if seen.insert((name.clone(), load.requests, load.bytes)) {
                self.0.entry(name).or_default().add(load);
            }
        }
    }

    /// The busiest names, largest first.
    fn ranking(&self, sort: Sort) -> Vec<Entry> {
        let mut loads: Vec<(&String, &Load)> = self.0.iter().collect();
        loads.sort_by(|(_, a), (_, b)| b.sort_value(sort).total_cmp(&a.sort_value(sort)));
        let entry = |(name, load): (&String, &Load)| Entry { name: name.clone(), load: *load };
        loads.into_iter().take(RANKING_LENGTH).map(entry).collect()
    }
}

/// The hot spots of all members. Its lists begin with the largest.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// The number of members that have responded.
    responding: usize,
    failures: Vec<Failure>,
    /// Those of the responding members that count no requests.
    disabled: Vec<Failure>,
    /// The longest window of a member.
    window_seconds: f64,
    total: Load,
    keys: LoadByName,
    prefixes: LoadByName,
    clients: LoadByName,
    slowest: Vec<SlowRequest>,
    watchers: Vec<Watchers>,
    leases: Vec<Leases>,
}

/// Queries all members.
pub(super) async fn fetch(members: &[Member]) -> Report {
    Report::merge(join_all(members.iter().cloned().map(query)).await)
}

async fn query(Member { endpoint, client, .. }: Member) -> (String, Result<Page, String>) {
    let response = match client {
        Ok(client) => DEBUG_ENDPOINT.query(&client, &endpoint, None).await,
        Err(exit) => Err(debug_endpoint::without_client(&exit)),
    };
    (endpoint, response)
}

impl Report {
    /// The number of members whose statistics a screen includes.
    pub(super) fn responding(&self, screen: Screen) -> usize {
        self.responding + self.failures.len() - self.failures(screen).len()
    }

    /// The endpoints that a screen lacks.
    fn failures(&self, screen: Screen) -> Vec<&Failure> {
        let shows_requests = !matches!(screen, Screen::Watchers | Screen::Leases);
        self.failures.iter().chain(self.disabled.iter().filter(|_| shows_requests)).collect()
    }

    fn merge(responses: Vec<(String, Result<Page, String>)>) -> Self {
        let mut report = Self::default();
        let mut member_ids = BTreeSet::new();
        let mut watchers: BTreeMap<String, u64> = BTreeMap::new();
        let mut leases: BTreeMap<String, LeaseCounts> = BTreeMap::new();
        for (endpoint, response) in responses {
            let response = match response {
                Ok(response) => response,
                Err(error) => {
                    report.failures.push(Failure { endpoint, error });
                    continue;
                }
            };
            // A member with several client URLs counts once.
            if !member_ids.insert(response.member_id) {
                continue;
            }
            if response.disabled {
                let error = DISABLED.to_owned();
                report.disabled.push(Failure { endpoint: endpoint.clone(), error });
            }
            report.window_seconds = report.window_seconds.max(response.window_seconds);
            report.total.add(response.total);
            report.keys.add(response.keys);
            report.prefixes.add(response.prefixes);
            report.clients.add(response.clients);
            for request in response.slowest.into_iter().take(ROWS_MAX) {
                report.slowest.push(SlowRequest { endpoint: endpoint.clone(), ..request });
            }
            for row in response.watchers {
                let sum = watchers.entry(row.prefix).or_default();
                *sum = sum.saturating_add(row.watchers);
            }
            for row in response.leases {
                // The members' counts differ only while one of them lags behind.
                let max_counts = leases.entry(row.prefix).or_default();
                *max_counts = (*max_counts).max(LeaseCounts { leases: row.leases, keys: row.keys });
            }
        }
        report.responding = member_ids.len();
        report.slowest.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
        report.slowest.truncate(ROWS_MAX);
        report.watchers =
            largest(watchers).map(|(prefix, watchers)| Watchers { prefix, watchers }).collect();
        report.leases = largest(leases)
            .map(|(prefix, LeaseCounts { leases, keys })| Leases { prefix, leases, keys })
            .collect();
        report
    }
}

/// The prefixes with the largest counts, largest first.
fn largest<C: Copy + Ord>(counts: BTreeMap<String, C>) -> impl Iterator<Item = (String, C)> {
    let mut counts: Vec<(String, C)> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts.into_iter().take(ROWS_MAX)
}

#[cfg(test)]
mod tests;

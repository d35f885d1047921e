//! Turns metrics in Prometheus' text format into a catalog that is the same for every member of a
//! release.

use std::collections::BTreeSet;

use metrics::text::{self, Line, Series};

use crate::command::Out;
use crate::failure::{Failure, Result};

/// The metric that appears last, after a member has probed its peers.
pub(super) const ROUND_TRIP_TIME: &str = "etcd_network_peer_round_trip_time_seconds";
const PEER: &str = "REMOTE_PEER_NODE_ID";

#[derive(Debug, Default)]
struct Family<'a> {
    name: &'a str,
    help: &'a str,
    kind: &'a str,
    grpc_codes: BTreeSet<String>,
    /// Names with labels.
    series: Vec<String>,
}

pub(super) fn write(exposition: &str, out: Out<'_>) -> Result {
    let mut families = parse(exposition);
    if families.is_empty() {
        return Err(Failure::new("the page has no metrics")
            .with_advice("A member serves them at the path /metrics."));
    }
    families.sort_by_key(|family| family.name);
    let version = families.iter().find(|family| family.name == "etcd_server_version");
    let version = version.and_then(|family| family.series.first());
    writeln!(out, "# server version: {}", version.map_or("unknown", String::as_str))?;
    for mut family in families {
        family.merge_series();
        family.write(out)?;
    }
    Ok(())
}

fn parse(exposition: &str) -> Vec<Family<'_>> {
    let mut families = Vec::new();
    // As in the upstream tool, a series ends at its first space, and the end of the response
    // becomes an empty line after its last family.
    for line in text::lines(exposition) {
        match (line, families.last_mut()) {
            (Line::Help { name, text }, _) => {
                families.push(Family { name, help: text, ..Family::default() });
            }
            (Line::Type { kind, .. }, Some(family)) => family.kind = kind,
            (Line::Sample { series: Series(line), .. } | Line::Other(line), Some(family)) => {
                family.series.extend(line.split(' ').next().map(str::to_owned));
            }
            (_, None) => {}
        }
    }
    families
}

impl Family<'_> {
    /// Merges the series that differ only in a member's ID or a gRPC code.
    fn merge_series(&mut self) {
        match self.name {
            "etcd_network_active_peers" => {
                self.replace_label("Local", "LOCAL_NODE_ID");
                self.replace_label("Remote", PEER);
            }
            "etcd_network_peer_sent_bytes_total" | ROUND_TRIP_TIME => {
                self.replace_label("To", PEER);
            }
            "etcd_network_peer_received_bytes_total" => {
                self.replace_label("From", PEER);
            }
            "grpc_server_handled_total" => {
                self.grpc_codes = self.replace_label("grpc_code", "CODE")
            }
            _ => return,
        }
        self.series.sort_unstable();
        self.series.dedup();
    }

    /// Sets a label to the placeholder in all series, and returns the values that it had.
    fn replace_label(&mut self, label: &str, placeholder: &str) -> BTreeSet<String> {
        let replace = |series: &mut String| {
            let value = Series(series).label(label)?.to_owned();
            *series = Series(series).with_label(label, placeholder);
            Some(value)
        };
        self.series.iter_mut().filter_map(replace).collect()
    }

    fn write(&self, out: Out<'_>) -> Result {
        writeln!(out)?;
        for (title, text) in [("name", self.name), ("description", self.help), ("type", self.kind)]
        {
            writeln!(out, "# {title}: {}", gotext::quote(text.as_bytes()))?;
        }
        if !self.grpc_codes.is_empty() {
            writeln!(out, "# gRPC codes: ")?;
        }
        for code in &self.grpc_codes {
            writeln!(out, "#  - {}", gotext::quote(code.as_bytes()))?;
        }
        Ok(writeln!(out, "{}", self.series.join("\n"))?)
    }
}

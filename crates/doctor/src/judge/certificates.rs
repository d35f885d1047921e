//! Certificate expiry checks.

use std::collections::BTreeMap;

use x509::Validity;

use super::{CheckResults, Cluster};
use crate::Severity::{Critical, Warning};
use crate::text::{DAY, date, span};

/// A certificate is reported when it has this little time left. For a short-lived one, which is
/// rotated automatically, the limits are a quarter and a tenth of its lifetime.
const WARNING_SECONDS: i64 = 30 * DAY;
const CRITICAL_SECONDS: i64 = 7 * DAY;

/// Our server reports each certificate that it uses, including CAs. etcd does not.
const REPORTED: &str = "etcd_tls_certificate_expiration_timestamp_seconds";

/// The certificates by their expiry and their common name.
type Uses = BTreeMap<(i64, String), Use>;

/// Where a certificate was seen.
#[derive(Default)]
struct Use {
    /// Known only if a listener presents the certificate.
    not_before: Option<i64>,
    /// Whether it is a member's leaf certificate. Others may be left over in a CA bundle after
    /// rotation.
    is_own: bool,
    places: Vec<String>,
}

pub(super) fn of_clients(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let mut uses = shown(cluster, false, results);
    let peer_ports = cluster.facts.ports.iter().filter(|port| port.is_for_peers);
    let of_peers: Vec<_> = peer_ports.filter_map(|it| it.chain.as_ref().ok()).flatten().collect();
    for seen in &cluster.seen {
        let Ok(metrics) = &seen.last.metrics else { continue };
        for (series, end) in metrics.series(REPORTED) {
            let label = |name| series.label(name).unwrap_or_default();
            let key = (end as i64, label("common_name").to_owned());
            let is_of_peers =
                of_peers.iter().any(|it| it.validity.not_after == key.0 && it.common_name == key.1);
            if uses.contains_key(&key) || !is_of_peers {
                let entry = uses.entry(key).or_default();
                entry.is_own |= label("kind") == "own";
                entry.places.push(format!("{} has it in {}", seen.name(), label("file")));
            }
        }
    }
    check_validity(uses, cluster.now, results);
}

pub(super) fn of_peers(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let uses = shown(cluster, true, results);
    check_validity(uses, cluster.now, results);
}

/// The certificates that the client or peer listeners present.
fn shown(cluster: &Cluster<'_>, is_for_peers: bool, results: &mut CheckResults) -> Uses {
    let mut uses = Uses::new();
    for port in cluster.facts.ports.iter().filter(|port| port.is_for_peers == is_for_peers) {
        let chain = port.chain.as_deref().unwrap_or_else(|failure| {
            results.fail(&format!("{}: {}", port.url, failure.text));
            &[]
        });
        for (position, certificate) in chain.iter().enumerate() {
            let Validity { not_before, not_after } = certificate.validity;
            let entry = uses.entry((not_after, certificate.common_name.clone())).or_default();
            entry.not_before = Some(not_before);
            entry.is_own |= position == 0;
            entry.places.push(format!("{} shows it", port.url));
        }
    }
    uses
}

fn check_validity(uses: Uses, now: i64, results: &mut CheckResults) {
    if uses.is_empty() {
        results.skip("no URL has TLS");
    }
    for ((not_after, name), Use { not_before, is_own, places }) in uses {
        let left = not_after.saturating_sub(now);
        let lifetime = not_before.map_or(i64::MAX, |begin| not_after.saturating_sub(begin));
        let (state, is_urgent) = match not_before {
            Some(begin) if begin > now => (format!("is not valid before {}", date(begin)), true),
            _ if left < 0 => ("has expired".to_owned(), true),
            _ if left < WARNING_SECONDS.min(lifetime / 4) => {
                (format!("expires in {}", span(left)), left < CRITICAL_SECONDS.min(lifetime / 10))
            }
            _ => continue,
        };
        let remedy = match is_own {
            true => {
                "# Replace its file and its key. Members read both again for each new connection."
            }
            false => {
                "# Add its successor to each file that has it, and take it out once nothing depends on it."
            }
        };
        results.find(
            if is_urgent && is_own { Critical } else { Warning },
            format!("the certificate {name:?} {state}"),
            std::iter::once(format!("it is valid until {}", date(not_after))).chain(places),
            [remedy, "# With kubeadm: kubeadm certs renew all"],
        );
    }
}

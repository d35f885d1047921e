//! Certificate expiry checks.

use std::collections::BTreeMap;

use x509::Validity;

use super::{CheckResults, Cluster};
use crate::Severity::{Critical, Warning};
use crate::text::{DAY, date, format_duration};

/// A certificate is reported when it has this little time left. For a short-lived one, which is
/// rotated automatically, the limits are a quarter and a tenth of its lifetime.
const WARNING_SECONDS: i64 = 30 * DAY;
const CRITICAL_SECONDS: i64 = 7 * DAY;

/// Our server reports each certificate that it uses, including CAs. etcd does not.
const EXPIRY_METRIC: &str = "etcd_tls_certificate_expiration_timestamp_seconds";

/// The certificates by their expiry and their common name.
type Inventory = BTreeMap<CertificateId, CertificateInfo>;

/// Identifies a certificate by what both a handshake and the metrics report about it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CertificateId {
    not_after: i64,
    name: String,
}

/// What is known about a certificate.
#[derive(Default)]
struct CertificateInfo {
    /// Known only if a listener presents the certificate.
    not_before: Option<i64>,
    /// Whether it is a member's leaf certificate. Others may be left over in a CA bundle after
    /// rotation.
    is_leaf: bool,
    /// One line of evidence for each listener or file in which it was found.
    sources: Vec<String>,
}

pub(super) fn check_client_certificates(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let mut inventory = presented_certificates(cluster, false, results);
    let peer_listeners =
        cluster.state.tls_listeners.iter().filter(|listener| listener.is_peer_listener);
    let peer_certs: Vec<_> =
        peer_listeners.filter_map(|listener| listener.chain.as_ref().ok()).flatten().collect();
    for node in &cluster.reachable {
        let Ok(metrics) = &node.last.metrics else { continue };
        for (series, expiry) in metrics.series(EXPIRY_METRIC) {
            let label = |name| series.label(name).unwrap_or_default();
            let key =
                CertificateId { not_after: expiry as i64, name: label("common_name").to_owned() };
            let is_peer_cert = peer_certs.iter().any(|cert| {
                cert.validity.not_after == key.not_after && cert.common_name == key.name
            });
            if inventory.contains_key(&key) || !is_peer_cert {
                let entry = inventory.entry(key).or_default();
                entry.is_leaf |= label("kind") == "own";
                entry.sources.push(format!("{} has it in {}", node.name(), label("file")));
            }
        }
    }
    check_validity(inventory, cluster.now, results);
}

pub(super) fn check_peer_certificates(cluster: &Cluster<'_>, results: &mut CheckResults) {
    let inventory = presented_certificates(cluster, true, results);
    check_validity(inventory, cluster.now, results);
}

/// The certificates that the client or peer listeners present.
fn presented_certificates(
    cluster: &Cluster<'_>,
    is_peer_listener: bool,
    results: &mut CheckResults,
) -> Inventory {
    let mut inventory = Inventory::new();
    for listener in cluster
        .state
        .tls_listeners
        .iter()
        .filter(|listener| listener.is_peer_listener == is_peer_listener)
    {
        let chain = listener.chain.as_deref().unwrap_or_else(|failure| {
            results.fail(&format!("{}: {}", listener.url, failure.text));
            &[]
        });
        for (position, certificate) in chain.iter().enumerate() {
            let Validity { not_before, not_after } = certificate.validity;
            let id = CertificateId { not_after, name: certificate.common_name.clone() };
            let entry = inventory.entry(id).or_default();
            entry.not_before = Some(not_before);
            entry.is_leaf |= position == 0;
            entry.sources.push(format!("{} shows it", listener.url));
        }
    }
    inventory
}

/// The lifetime of a certificate whose start is unknown. It shortens no warning period.
const UNBOUNDED_LIFETIME: i64 = i64::MAX;

fn check_validity(inventory: Inventory, now: i64, results: &mut CheckResults) {
    if inventory.is_empty() {
        results.skip("no URL has TLS");
    }
    for (CertificateId { not_after, name }, CertificateInfo { not_before, is_leaf, sources }) in
        inventory
    {
        let seconds_to_expiry = not_after.saturating_sub(now);
        let lifetime =
            not_before.map_or(UNBOUNDED_LIFETIME, |start| not_after.saturating_sub(start));
        let (problem, is_urgent) = match not_before {
            Some(start) if start > now => (format!("is not valid before {}", date(start)), true),
            _ if seconds_to_expiry < 0 => ("has expired".to_owned(), true),
            _ if seconds_to_expiry < WARNING_SECONDS.min(lifetime / 4) => (
                format!("expires in {}", format_duration(seconds_to_expiry)),
                seconds_to_expiry < CRITICAL_SECONDS.min(lifetime / 10),
            ),
            _ => continue,
        };
        let remedy = match is_leaf {
            true => {
                "# Replace its file and its key. Members read both again for each new connection."
            }
            false => {
                "# Add its successor to each file that has it, and take it out once nothing depends on it."
            }
        };
        results.add_finding(
            if is_urgent && is_leaf { Critical } else { Warning },
            format!("the certificate {name:?} {problem}"),
            std::iter::once(format!("it is valid until {}", date(not_after))).chain(sources),
            [remedy, "# With kubeadm: kubeadm certs renew all"],
        );
    }
}

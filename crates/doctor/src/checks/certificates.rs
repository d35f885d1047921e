//! Certificate expiry checks.

use std::collections::BTreeMap;

use x509::Validity;

use super::{CheckResults, Cluster};
use crate::Severity::{Critical, Info, Warning};
use crate::state::{Certificate, OwnCertificate};
use crate::text::{date, format_duration};
use crate::thresholds::{CERTIFICATE_CRITICAL, CERTIFICATE_WARNING};

/// Our server reports each certificate that it uses, including CAs. etcd does not.
const EXPIRY_METRIC: &str = "etcd_tls_certificate_expiration_timestamp_seconds";
const LIFETIME_METRIC: &str = "etcd_tls_certificate_lifetime_seconds";
/// The labels that tell a member's certificates apart.
const PLACE_LABELS: [&str; 3] = ["file", "kind", "position"];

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
    /// Unknown if only a member of an older release reports the certificate.
    not_before: Option<i64>,
    /// Whether it is a member's leaf certificate. Others may be left over in a CA bundle after
    /// rotation.
    is_leaf: bool,
    /// Whether the doctor presents it.
    is_doctors: bool,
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
        let lifetimes: BTreeMap<_, _> = metrics
            .series(LIFETIME_METRIC)
            .map(|(series, lifetime)| (PLACE_LABELS.map(|name| series.label(name)), lifetime))
            .collect();
        for (series, expiry) in metrics.series(EXPIRY_METRIC) {
            let label = |name| series.label(name).unwrap_or_default();
            let key =
                CertificateId { not_after: expiry as i64, name: label("common_name").to_owned() };
            let is_peer_cert = peer_certs.iter().any(|cert| {
                cert.validity.not_after == key.not_after && cert.common_name == key.name
            });
            if inventory.contains_key(&key) || !is_peer_cert {
                let lifetime = lifetimes.get(&PLACE_LABELS.map(|name| series.label(name)));
                let entry = inventory.entry(key).or_default();
                let not_before = lifetime.map(|lifetime| (expiry - lifetime) as i64);
                entry.not_before = entry.not_before.or(not_before);
                entry.is_leaf |= label("kind") == "own";
                entry.sources.push(format!("{} has it in {}", node.name(), label("file")));
            }
        }
    }
    for OwnCertificate { certificate, file, is_leaf } in &cluster.state.own_certificates {
        let entry = add(&mut inventory, certificate, format!("this client has it in {file}"));
        entry.is_leaf |= is_leaf;
        entry.is_doctors |= is_leaf;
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
            let source = format!("{} shows it", listener.url);
            add(&mut inventory, certificate, source).is_leaf |= position == 0;
        }
    }
    inventory
}

fn add<'a>(
    inventory: &'a mut Inventory,
    certificate: &Certificate,
    source: String,
) -> &'a mut CertificateInfo {
    let Validity { not_before, not_after } = certificate.validity;
    let id = CertificateId { not_after, name: certificate.common_name.clone() };
    let entry = inventory.entry(id).or_default();
    entry.not_before = Some(not_before);
    entry.sources.push(source);
    entry
}

/// The lifetime of a certificate whose start is unknown. It shortens no warning period.
const UNBOUNDED_LIFETIME: i64 = i64::MAX;

fn check_validity(inventory: Inventory, now: i64, results: &mut CheckResults) {
    if inventory.is_empty() {
        results.skip("no URL has TLS");
    }
    for (CertificateId { not_after, name }, info) in inventory {
        let CertificateInfo { not_before, is_leaf, is_doctors, sources } = info;
        let seconds_to_expiry = not_after.saturating_sub(now);
        let lifetime =
            not_before.map_or(UNBOUNDED_LIFETIME, |start| not_after.saturating_sub(start));
        let urgent = if is_leaf { Critical } else { Warning };
        let expires = format!("expires in {}", format_duration(seconds_to_expiry));
        let (severity, problem) = match not_before {
            Some(start) if start > now => (urgent, format!("is not valid before {}", date(start))),
            _ if seconds_to_expiry < 0 => (urgent, "has expired".to_owned()),
            _ if seconds_to_expiry < CERTIFICATE_CRITICAL.for_lifetime(lifetime) => {
                (urgent, expires)
            }
            _ if seconds_to_expiry < CERTIFICATE_WARNING.for_lifetime(lifetime) => {
                (Warning, expires)
            }
            // A person's certificate may be short-lived without being rotated.
            _ if is_doctors && seconds_to_expiry < CERTIFICATE_WARNING.seconds => (Info, expires),
            _ => continue,
        };
        let remedy = match is_leaf {
            true if is_doctors => "# Replace its file and its key, on each client that uses them.",
            true => {
                "# Replace its file and its key. Members read both again for each new connection."
            }
            false => {
                "# Add its successor to each file that has it, and take it out once nothing depends on it."
            }
        };
        results.add_finding(
            severity,
            format!("the certificate {name:?} {problem}"),
            std::iter::once(format!("it is valid until {}", date(not_after))).chain(sources),
            [remedy, "# With kubeadm: kubeadm certs renew all"],
        );
    }
}

//! Stands in for cert-manager: signs what a Certificate asks for.

use harness::authority::{self, Authority};
use rcgen::ExtendedKeyUsagePurpose;
use serde_json::{Value, json};

use crate::{items, text};

pub(crate) struct Issuer(Authority);

impl Issuer {
    pub(crate) fn new() -> Self {
        Self(Authority::with("issuer", |params| params.extended_key_usages.clear()))
    }

    /// The data of the secret for the `spec` of a Certificate.
    pub(crate) fn issue(&self, spec: &Value) -> Value {
        let hosts = items(&spec["dnsNames"]).chain(items(&spec["ipAddresses"]));
        let hosts: Vec<&str> = hosts.map(text).collect();
        let mut params = authority::params(spec["commonName"].as_str().unwrap_or_default(), &hosts);
        let usages = items(&spec["usages"]).filter_map(|usage| match text(usage) {
            "server auth" => Some(ExtendedKeyUsagePurpose::ServerAuth),
            "client auth" => Some(ExtendedKeyUsagePurpose::ClientAuth),
            _ => None,
        });
        params.extended_key_usages = usages.collect();
        let (certificate, key) = self.0.sign(&params);
        json!({"tls.crt": certificate, "tls.key": key, "ca.crt": self.0.pem})
    }
}

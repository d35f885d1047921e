//! Stands in for cert-manager: signs what a Certificate asks for.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};
use serde_json::{Value, json};

use crate::Result;
use crate::namespace::{items, text};

pub(crate) struct Issuer {
    issuer: rcgen::Issuer<'static, KeyPair>,
    pem: String,
}

impl Issuer {
    pub(crate) fn new() -> Result<Self> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key)?.pem();
        Ok(Self { issuer: rcgen::Issuer::new(params, key), pem })
    }

    /// The data of the secret for the `spec` of a Certificate.
    pub(crate) fn issue(&self, spec: &Value) -> Result<Value> {
        let hosts = items(&spec["dnsNames"]).chain(items(&spec["ipAddresses"]));
        let mut params =
            CertificateParams::new(hosts.map(|it| text(it).to_owned()).collect::<Vec<_>>())?;
        params.distinguished_name = DistinguishedName::new();
        if let Some(name) = spec["commonName"].as_str() {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        let usages = items(&spec["usages"]).filter_map(|usage| match text(usage) {
            "server auth" => Some(ExtendedKeyUsagePurpose::ServerAuth),
            "client auth" => Some(ExtendedKeyUsagePurpose::ClientAuth),
            _ => None,
        });
        params.extended_key_usages = usages.collect();
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(
            json!({"tls.crt": certificate.pem(), "tls.key": key.serialize_pem(), "ca.crt": self.pem}),
        )
    }
}

//! The extensions of a certificate.

use std::collections::BTreeSet;

use der::asn1::OctetStringRef;

use crate::constraints::Constraints;
use crate::names::Names;
use crate::policies::Policies;
use crate::schema::{
    AccessDescription, AuthorityKeyIdentifier, BasicConstraints, Bits, DistributionPoint,
    Extension, Oid, parse,
};
use crate::{Error, Role};

/// The bits of the key usage that are defined.
const KEY_USAGES: usize = 9;
/// The bit of the key usage that allows signing certificates.
const KEY_CERT_SIGN: usize = 5;

/// The parsed extensions of a certificate. The default has none.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extensions {
    pub(crate) is_ca: bool,
    /// The maximum number of intermediates below it.
    pub(crate) path_length: Option<u64>,
    /// Whether it lists key usages, and signing certificates is not among them.
    pub(crate) forbids_signing: bool,
    /// The extended key usages as dotted OIDs. An empty list allows all.
    extended_key_usages: Vec<String>,
    pub(crate) names: Option<Names>,
    pub(crate) constraints: Option<Constraints>,
    pub(crate) policies: Policies,
    pub(crate) subject_key_id: Vec<u8>,
    pub(crate) authority_key_id: Vec<u8>,
    /// Whether an extension is critical and not fully understood. Such a certificate is never part
    /// of a chain.
    pub(crate) has_unhandled_critical: bool,
}

impl Extensions {
    pub(crate) fn parse(list: &[Extension<'_>]) -> Result<Self, Error> {
        let mut extensions = Self::default();
        let mut seen = BTreeSet::new();
        for extension in list {
            let id = extension.id.dotted();
            if !seen.insert(extension.id.0) {
                let text = format!("certificate contains duplicate extension with OID {id:?}");
                return Err(Error::Malformed(text));
            }
            let is_critical = extension.is_critical.0 == Some(true);
            let is_understood = extensions.add(&id, is_critical, extension.value.as_bytes())?;
            extensions.has_unhandled_critical |= is_critical && !is_understood;
        }
        Ok(extensions)
    }

    /// Reads one extension. Returns whether all of it is understood.
    fn add(&mut self, id: &str, is_critical: bool, value: &[u8]) -> Result<bool, Error> {
        let never_critical = |name: &str| {
            let error = || Error::Malformed(format!("{name} incorrectly marked critical"));
            if is_critical { Err(error()) } else { Ok(()) }
        };
        match id {
            "2.5.29.14" => {
                never_critical("subject key identifier")?;
                let id: &OctetStringRef = parse(value, "invalid subject key identifier")?;
                self.subject_key_id = id.as_bytes().to_vec();
            }
            "2.5.29.15" => {
                let Bits(bits) = parse(value, "invalid key usage")?;
                self.forbids_signing = bits.bits().take(KEY_USAGES).any(|is_set| is_set)
                    && bits.get(KEY_CERT_SIGN) != Some(true);
            }
            "2.5.29.17" => return Ok(!self.names.insert(Names::parse(value)?).is_empty()),
            "2.5.29.19" => {
                let basic: BasicConstraints<'_> = parse(value, "invalid basic constraints")?;
                self.is_ca = basic.is_ca.0 == Some(true);
                let length = basic.path_length.0.map(u64::try_from).transpose();
                self.path_length =
                    length.map_err(|_| Error::malformed("invalid basic constraints"))?;
            }
            "2.5.29.30" => {
                return Ok(self.constraints.insert(Constraints::parse(value)?).is_complete);
            }
            "2.5.29.31" => {
                parse::<Vec<DistributionPoint<'_>>>(value, "invalid CRL distribution points")?;
            }
            "2.5.29.32" => self.policies.read_policies(value)?,
            "2.5.29.33" => self.policies.read_mappings(value)?,
            "2.5.29.35" => {
                never_critical("authority key identifier")?;
                let AuthorityKeyIdentifier { id, .. } =
                    parse(value, "invalid authority key identifier")?;
                self.authority_key_id = id.0.map(|id| id.0.as_bytes().to_vec()).unwrap_or_default();
            }
            "2.5.29.36" => self.policies.read_constraints(value)?,
            "2.5.29.37" => {
                let extended_key_usages: Vec<Oid<'_>> =
                    parse(value, "invalid extended key usages")?;
                self.extended_key_usages = extended_key_usages.iter().map(Oid::dotted).collect();
            }
            "2.5.29.54" => self.policies.read_inhibit_any(value)?,
            "1.3.6.1.5.5.7.1.1" => {
                never_critical("authority info access")?;
                parse::<Vec<AccessDescription<'_>>>(value, "invalid authority info access")?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Whether the extended key usages allow this role, to the certificate and to those below it.
    pub(crate) fn allows(&self, role: Role<'_>) -> bool {
        const ANY: &str = "2.5.29.37.0";
        let required = match role {
            Role::Server { .. } => "1.3.6.1.5.5.7.3.1",
            Role::Client => "1.3.6.1.5.5.7.3.2",
        };
        let fits = |usage: &String| usage == required || usage == ANY;
        self.extended_key_usages.is_empty() || self.extended_key_usages.iter().any(fits)
    }
}

//! A parsed certificate.

use std::net::IpAddr;

use der::{Tag, Tagged as _};

use crate::extensions::Extensions;
use crate::schema::{self, Encoded, TbsEnd, UniqueIds, Value, unsigned};
use crate::signature::SignatureAlgorithm;
use crate::{Error, PublicKey, RSA_BITS_MIN, Validity};

/// A certificate whose fields are all valid. That says nothing about whether it is trusted.
#[derive(Clone, Debug)]
pub struct Certificate {
    pub(crate) der: Vec<u8>,
    /// Where the signed part is in `der`.
    signed: std::ops::Range<usize>,
    signature_algorithm: SignatureAlgorithm,
    signature: Vec<u8>,
    /// Versions 1 and 2 have no extensions, and so cannot say whether they are CAs.
    is_version_3: bool,
    pub(crate) serial: Vec<u8>,
    pub(crate) issuer: Vec<u8>,
    subject: Vec<u8>,
    common_name: String,
    organization: Option<String>,
    validity: Validity,
    key: PublicKey,
    pub(crate) extensions: Extensions,
}

impl Certificate {
    /// Parses a certificate in DER.
    ///
    /// # Errors
    /// If Go would not parse it.
    pub fn parse(der: &[u8]) -> Result<Self, Error> {
        let Encoded { bytes, value: outer }: Encoded<'_, schema::Certificate<'_>> =
            schema::parse(der, "malformed certificate")?;
        if bytes.len() != der.len() {
            return Err(Error::malformed("trailing data"));
        }
        let signed = &outer.signed.value;
        let version = signed.version.0.as_ref().map_or(1, |field| field.0.saturating_add(1));
        if !(1..=3).contains(&version) {
            return Err(Error::malformed("invalid version"));
        }
        let serial =
            unsigned(signed.serial).ok_or_else(|| Error::malformed("negative serial number"))?;
        if signed.algorithm.bytes != outer.algorithm.bytes {
            let text = "inner and outer signature algorithm identifiers don't match";
            return Err(Error::malformed(text));
        }
        Name::parse(&signed.issuer.value)?;
        let Name { common_name, organization } = Name::parse(&signed.subject.value)?;
        let mut extensions = Extensions::default();
        if version >= 2 {
            let UniqueIds { end, .. } = signed.end.fields("malformed unique identifiers")?;
            if version == 3
                && let Some(field) = end.fields::<TbsEnd<'_>>("malformed extensions")?.extensions.0
            {
                extensions = Extensions::parse(&field.0.list)?;
            }
        }
        let start = outer.signed.bytes.as_ptr().addr() - der.as_ptr().addr();
        Ok(Self {
            der: der.to_vec(),
            signed: start..start + outer.signed.bytes.len(),
            signature_algorithm: SignatureAlgorithm::parse(&signed.algorithm.value),
            signature: outer.signature.right_aligned(),
            is_version_3: version == 3,
            serial: serial.to_vec(),
            issuer: signed.issuer.bytes.to_vec(),
            subject: signed.subject.bytes.to_vec(),
            common_name,
            organization,
            validity: Validity::parse(&signed.validity)?,
            key: PublicKey::parse(&signed.key.value, signed.key.bytes)?,
            extensions,
        })
    }

    /// The common name: the last one if there are several, and empty if there is none.
    #[must_use]
    pub fn common_name(&self) -> &str {
        &self.common_name
    }

    /// The name used in error messages: the common name, or else the organization, or else the
    /// serial number.
    #[must_use]
    pub fn name(&self) -> String {
        match &self.organization {
            _ if !self.common_name.is_empty() => self.common_name.clone(),
            Some(organization) => organization.clone(),
            None => format!("serial:{}", self.serial_in_hex()),
        }
    }

    /// The serial number, with two digits for each byte.
    #[must_use]
    pub fn serial_in_hex(&self) -> String {
        self.serial.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The subject, in DER.
    #[must_use]
    pub fn subject(&self) -> &[u8] {
        &self.subject
    }

    /// The DNS names for which it is valid, which may have wildcards.
    #[must_use]
    pub fn dns_names(&self) -> &[String] {
        self.extensions.names.as_ref().map_or(&[], |names| &names.dns)
    }

    /// The addresses for which it is valid.
    #[must_use]
    pub fn addresses(&self) -> &[IpAddr] {
        self.extensions.names.as_ref().map_or(&[], |names| &names.addresses)
    }

    /// The validity period.
    #[must_use]
    pub fn validity(&self) -> Validity {
        self.validity
    }

    /// Its key.
    #[must_use]
    pub fn key(&self) -> &PublicKey {
        &self.key
    }

    /// Its key as a `SubjectPublicKeyInfo`, in DER.
    #[must_use]
    pub fn key_info(&self) -> &[u8] {
        &self.key.der
    }

    /// Go's name for the algorithm of its signature, if that uses SHA-1 or MD5.
    #[must_use]
    pub fn insecure_algorithm(&self) -> Option<&'static str> {
        if let SignatureAlgorithm::Insecure(name) = self.signature_algorithm {
            Some(name)
        } else {
            None
        }
    }

    /// Whether its issuer and subject are the same.
    #[must_use]
    pub fn is_self_issued(&self) -> bool {
        self.issuer == self.subject
    }

    /// Checks that its key is long enough.
    ///
    /// # Errors
    /// If it is an RSA key below [`RSA_BITS_MIN`].
    pub fn check_key_size(&self) -> Result<(), Error> {
        match self.key.rsa_bits() {
            Some(bits @ ..RSA_BITS_MIN) => Err(Error::ShortKey { name: self.name(), bits }),
            _ => Ok(()),
        }
    }

    /// Checks that it may sign other certificates.
    pub(crate) fn check_may_sign(&self) -> Result<(), Error> {
        let is_ca = self.extensions.is_ca || !self.is_version_3;
        if is_ca && !self.extensions.forbids_signing {
            return Ok(());
        }
        Err(Error::invalid(
            "invalid signature: parent certificate cannot sign this kind of certificate",
        ))
    }

    /// Checks that it was signed with the key of `issuer`.
    pub(crate) fn check_signed_by(&self, issuer: &Self) -> Result<(), Error> {
        let algorithm = self.signature_algorithm.accepted()?;
        issuer.check_key_size()?;
        issuer.key.verify(algorithm, &self.der[self.signed.clone()], &self.signature)
    }
}

/// The subject attributes that are used.
#[derive(Default)]
struct Name {
    common_name: String,
    organization: Option<String>,
}

impl Name {
    /// Reads a name, all of whose attributes must be valid strings.
    fn parse(name: &schema::Name<'_>) -> Result<Self, Error> {
        let mut parsed = Self::default();
        for attribute in name.iter().flat_map(|set| &set.0) {
            let text = text(attribute.value)
                .ok_or_else(|| Error::malformed("invalid RDNSequence: invalid attribute value"))?;
            match attribute.id.dotted().as_str() {
                "2.5.4.3" => parsed.common_name = text,
                "2.5.4.10" if parsed.organization.is_none() => parsed.organization = Some(text),
                _ => {}
            }
        }
        Ok(parsed)
    }
}

/// The text of an attribute, if its type allows all of its characters.
fn text(value: Value<'_>) -> Option<String> {
    let bytes = value.0.value();
    let decode_if_all = |is_allowed: fn(u8) -> bool| {
        bytes.iter().map(|&byte| is_allowed(byte).then_some(char::from(byte))).collect()
    };
    match value.tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        // The standard lacks `*` and `&`, which CAs use nevertheless.
        Tag::PrintableString => {
            decode_if_all(|byte| byte.is_ascii_alphanumeric() || b" &'()*+,-./:=?".contains(&byte))
        }
        Tag::Ia5String => decode_if_all(|byte| byte.is_ascii()),
        Tag::NumericString => decode_if_all(|byte| byte.is_ascii_digit() || byte == b' '),
        // Read as Latin-1.
        Tag::TeletexString => decode_if_all(|_| true),
        Tag::BmpString => {
            let character = |pair: &[u8]| match u16::from_be_bytes(pair.try_into().ok()?) {
                0xfdd0..=0xfdef | 0xfffe.. => None,
                unit => char::from_u32(unit.into()),
            };
            bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).chunks(2).map(character).collect()
        }
        _ => None,
    }
}

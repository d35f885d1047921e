//! Translates connection errors into the messages of Go's crypto/tls, which users of etcd search
//! for.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};
use x509::Error as VerifyError;
use x509::Validity;

use crate::authorities::Authorities;
use crate::failure::{Failure, TranslatedError};
use crate::sessions::seconds;

/// Go's prefix for errors about certificates.
const VERIFY_ERROR_PREFIX: &str = "tls: failed to verify certificate: ";
pub(crate) const NO_HANDSHAKE: &str = "tls: first record does not look like a TLS handshake";

/// The error of a server that rejects a client's certificate, for which it sends Go's alert.
pub(crate) fn reject_client(error: &VerifyError, authorities: &Authorities) -> Error {
    let at = |seconds: i64| {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds.max(0).unsigned_abs()))
    };
    match *error {
        VerifyError::Malformed(_) => {
            reject(format!("tls: failed to parse client certificate: {error}"))
        }
        VerifyError::UnknownAuthority => CertificateError::UnknownIssuer.into(),
        // DIFF(etcd): Go sends this alert for the other causes, too. rustls has no error for it
        // that keeps a message.
        VerifyError::RefusedAuthority { ref cause, .. }
            if matches!(**cause, VerifyError::WrongSignature(_)) =>
        {
            CertificateError::UnknownIssuer.into()
        }
        VerifyError::Expired { now, validity: Validity { not_before, .. } } if now < not_before => {
            CertificateError::NotValidYetContext { time: at(now), not_before: at(not_before) }
                .into()
        }
        VerifyError::Expired { now, validity: Validity { not_after, .. } } => {
            CertificateError::ExpiredContext { time: at(now), not_after: at(not_after) }.into()
        }
        _ => reject_with_advice(error, authorities),
    }
}

/// The error of a client that rejects a server's certificate. It sends "bad certificate" for any
/// reason.
pub(crate) fn reject_server(error: &VerifyError, authorities: &Authorities) -> Error {
    match error {
        VerifyError::Malformed(_) => {
            reject(format!("tls: failed to parse certificate from server: {error}"))
        }
        _ => reject_with_advice(error, authorities),
    }
}

/// Says what to do about short keys and insecure signatures, and names the bundle if the key is
/// there.
fn reject_with_advice(error: &VerifyError, authorities: &Authorities) -> Error {
    let is_trusted = || {
        let mut roots = authorities.roots.certificates().iter();
        roots.any(|root| root.check_key_size().as_ref() == Err(error))
    };
    let advice = match (error, &authorities.file) {
        (VerifyError::ShortKey { .. }, Some(file)) if is_trusted() => {
            format!("; replace that authority in {}", file.display())
        }
        (VerifyError::ShortKey { .. }, _) => "; the other side needs a new key and certificate".to_owned(),
        (VerifyError::RefusedAuthority { cause, .. }, _) if matches!(**cause, VerifyError::InsecureAlgorithm(_)) => {
            "; signatures with SHA-1 or MD5 are refused, so have the certificate signed again with SHA-256".to_owned()
        }
        _ => String::new(),
    };
    let failure = match error {
        VerifyError::UnknownAuthority | VerifyError::RefusedAuthority { .. } => {
            Failure::UnknownAuthority
        }
        VerifyError::Expired { .. } => Failure::Expired,
        VerifyError::WrongHost(_) => Failure::WrongHost,
        _ => Failure::InvalidCertificate,
    };
    reject_as(marker_name(failure), format!("{VERIFY_ERROR_PREFIX}{error}{advice}"))
}

/// An error with this message, for which the remote peer gets the alert "bad certificate".
pub(crate) fn reject(text: String) -> Error {
    reject_as(Ipv4Addr::BROADCAST.into(), text)
}

/// rustls has no error with the alert "bad certificate" that keeps a message and a cause. So both
/// are stored in the fields of its error for wrong names, which does not occur otherwise, because
/// this crate compares the names itself.
fn reject_as(marker_name: ServerName<'static>, text: String) -> Error {
    CertificateError::NotValidForNameContext { expected: marker_name, presented: vec![text] }.into()
}

/// The name that stands for a cause in an error of [`reject_as`].
fn marker_name(failure: Failure) -> ServerName<'static> {
    Ipv4Addr::from_bits(failure as u32).into()
}

/// Replaces a connection error's message with Go's, and adds its cause; the kind stays.
pub(crate) fn translate(error: io::Error) -> io::Error {
    let translated = match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error) => TranslatedError { text: message(error), failure: failure(error) },
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            TranslatedError { text: "EOF".to_owned(), failure: Some(Failure::Closed) }
        }
        None => return error,
    };
    io::Error::new(error.kind(), translated)
}

fn failure(error: &Error) -> Option<Failure> {
    use Failure as F;
    match error {
        Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            expected, ..
        }) => {
            let marked = [F::UnknownAuthority, F::Expired, F::WrongHost, F::InvalidCertificate];
            marked.into_iter().find(|failure| marker_name(*failure) == *expected)
        }
        Error::AlertReceived(AlertDescription::CertificateRequired) => Some(F::CertificateRequired),
        Error::AlertReceived(AlertDescription::NoApplicationProtocol) => {
            Some(F::NoApplicationProtocol)
        }
        Error::AlertReceived(_) => Some(F::Alert),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => Some(F::NotTls),
        _ => None,
    }
}

fn message(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented, ..
        }) => presented.concat(),
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            format!("{VERIFY_ERROR_PREFIX}{}", VerifyError::UnknownAuthority)
        }
        Error::InvalidCertificate(CertificateError::ExpiredContext { time, not_after }) => {
            expired(*time, Validity { not_after: seconds(*not_after), ..Validity::ALWAYS })
        }
        Error::InvalidCertificate(CertificateError::NotValidYetContext { time, not_before }) => {
            expired(*time, Validity { not_before: seconds(*not_before), ..Validity::ALWAYS })
        }
        Error::InvalidCertificate(CertificateError::BadSignature) => {
            "tls: invalid signature by the certificate: verification error".to_owned()
        }
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".to_owned(),
        Error::AlertReceived(alert) => format!("remote error: {}", alert_message(*alert)),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => NO_HANDSHAKE.to_owned(),
        Error::InvalidMessage(InvalidMessage::MessageTooLarge) => {
            "tls: oversized record received".to_owned()
        }
        Error::DecryptError => "tls: bad record MAC".to_owned(),
        Error::NoApplicationProtocol => {
            "tls: client requested unsupported application protocols".to_owned()
        }
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon | PeerIncompatible::NoKxGroupsInCommon,
        ) => "tls: no cipher suite supported by both client and server".to_owned(),
        Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::Tls13RequiredForQuic
            | PeerIncompatible::SupportedVersionsExtensionRequired
            // Clients with versions before 1.2 do not send it.
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired,
        ) => "tls: client offered only unsupported versions".to_owned(),
        error => format!("tls: {error}"),
    }
}

fn expired(now: UnixTime, validity: Validity) -> String {
    format!("{VERIFY_ERROR_PREFIX}{}", VerifyError::Expired { now: seconds(now), validity })
}

/// Go's messages for alerts.
fn alert_message(alert: AlertDescription) -> String {
    use AlertDescription as A;
    let text = match alert {
        A::CloseNotify => "close notify",
        A::UnexpectedMessage => "unexpected message",
        A::BadRecordMac => "bad record MAC",
        A::DecryptionFailed => "decryption failed",
        A::RecordOverflow => "record overflow",
        A::DecompressionFailure => "decompression failure",
        A::HandshakeFailure => "handshake failure",
        A::BadCertificate => "bad certificate",
        A::UnsupportedCertificate => "unsupported certificate",
        A::CertificateRevoked => "revoked certificate",
        A::CertificateExpired => "expired certificate",
        A::CertificateUnknown => "unknown certificate",
        A::IllegalParameter => "illegal parameter",
        A::UnknownCA => "unknown certificate authority",
        A::AccessDenied => "access denied",
        A::DecodeError => "error decoding message",
        A::DecryptError => "error decrypting message",
        A::ExportRestriction => "export restriction",
        A::ProtocolVersion => "protocol version not supported",
        A::InsufficientSecurity => "insufficient security level",
        A::InternalError => "internal error",
        A::InappropriateFallback => "inappropriate fallback",
        A::UserCanceled => "user canceled",
        A::NoRenegotiation => "no renegotiation",
        A::MissingExtension => "missing extension",
        A::UnsupportedExtension => "unsupported extension",
        A::CertificateUnobtainable => "certificate unobtainable",
        A::UnrecognisedName => "unrecognized name",
        A::BadCertificateStatusResponse => "bad certificate status response",
        A::BadCertificateHashValue => "bad certificate hash value",
        A::UnknownPSKIdentity => "unknown PSK identity",
        A::CertificateRequired => "certificate required",
        A::NoApplicationProtocol => "no application protocol",
        A::EncryptedClientHelloRequired => "encrypted client hello required",
        other => return format!("tls: alert({})", u8::from(other)),
    };
    format!("tls: {text}")
}

//! Decides how long the sessions of a configuration may be resumed.
//!
//! A resumed handshake verifies no certificate, so a session must not outlive any certificate in
//! its chain. rustls keeps no dates with a session. Instead, a configuration is replaced, with all
//! its sessions, when the first chain that it has verified expires. The remote peer then performs a
//! full handshake, in which it can present a renewed certificate.

use parking_lot::Mutex;
use rustls::pki_types::UnixTime;
use x509::Validity;

/// The period in which all chains that one configuration has verified are valid.
#[derive(Debug)]
pub(crate) struct SessionValidity(Mutex<Validity>);

impl Default for SessionValidity {
    fn default() -> Self {
        Self(Mutex::new(Validity::ALWAYS))
    }
}

impl SessionValidity {
    /// Records a chain that a full handshake has verified.
    pub(crate) fn add(&self, chain_validity: Validity) {
        let mut validity = self.0.lock();
        *validity = validity.intersect(chain_validity);
    }

    pub(crate) fn may_resume(&self, now: UnixTime) -> bool {
        self.0.lock().contains(seconds(now))
    }
}

pub(crate) fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use rcgen::{
        BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd,
    };
    use tokio::net::UnixStream;

    use super::*;
    use crate::{Acceptor, Connector, Options};

    /// Options with a root, an intermediate and a leaf, of which the one at `first` expires in the
    /// year 3000.
    fn options(dir: &std::path::Path, first: usize) -> Options {
        let mut issuer = None;
        let mut pems = Vec::new();
        let mut leaf_key = String::new();
        for depth in 0..3 {
            let mut params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
            params.distinguished_name.push(DnType::CommonName, depth.to_string());
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.not_after = date_time_ymd(if depth == first { 3000 } else { 4000 }, 1, 1);
            let key = KeyPair::generate().expect("a key");
            let cert_pem = match &issuer {
                Some(issuer) => params.signed_by(&key, issuer),
                None => params.self_signed(&key),
            };
            pems.push(cert_pem.expect("a certificate").pem());
            leaf_key = key.serialize_pem();
            issuer = Some(Issuer::new(params, key));
        }
        let write = |name: &str, text: &str| {
            std::fs::write(dir.join(name), text).expect("a file");
            Some(dir.join(name))
        };
        Options {
            trusted_ca: write("ca", &pems[0]),
            cert: write("cert", &format!("{}{}", pems[2], pems[1])),
            key: write("key", &leaf_key),
            ..Options::default()
        }
    }

    #[tokio::test]
    async fn sessions_end_with_any_certificate_of_their_path() {
        let end = date_time_ymd(3000, 1, 1).unix_timestamp().unsigned_abs();
        let [last, after] = [end, end + 1].map(Duration::from_secs).map(UnixTime::since_unix_epoch);
        for first in 0..3 {
            let dir = tempfile::tempdir().expect("a folder");
            let options = options(dir.path(), first);
            let server = Acceptor::new(&options, &[]).expect("a server");
            let client = Connector::new(&options, &[]).expect("a client");
            let (server_socket, client_socket) = UnixStream::pair().expect("sockets");
            let both = tokio::join!(
                server.accept(server_socket),
                client.connect("localhost", client_socket)
            );
            assert!(both.0.is_ok() && both.1.is_ok(), "{both:?}");

            let configs = |now| (server.config_at(now), client.config_at(now));
            let [before, at_last, later] = [UnixTime::now(), last, after].map(configs);
            assert!(Arc::ptr_eq(&before.0, &at_last.0) && Arc::ptr_eq(&before.1, &at_last.1));
            assert!(!Arc::ptr_eq(&before.0, &later.0), "the server, certificate {first}");
            assert!(!Arc::ptr_eq(&before.1, &later.1), "the client, certificate {first}");
        }
    }
}

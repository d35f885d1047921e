//! Client SAN verification: checks that a client's source address matches its certificate, as etcd
//! requires of peers.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;
use x509::Certificate;

/// Forward and reverse DNS lookups.
pub(super) trait Lookup {
    fn names(&self, address: IpAddr) -> impl Future<Output = io::Result<Vec<String>>> + Send;
    fn addresses(&self, name: &str) -> impl Future<Output = io::Result<Vec<IpAddr>>> + Send;
}

/// The resolver of the process.
pub(super) struct SystemResolver {
    /// The handshake deadline.
    pub(super) deadline: Instant,
}

impl SystemResolver {
    fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

impl Lookup for SystemResolver {
    async fn names(&self, address: IpAddr) -> io::Result<Vec<String>> {
        Ok(dial::names_of(address, self.time_left()).await?)
    }

    async fn addresses(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        let resolved = dial::resolve_host(name, 0, self.time_left()).await?;
        Ok(resolved.iter().map(|address| address.ip()).collect())
    }
}

/// Checks that the source address matches one of the certificate's IP or DNS SANs. A certificate
/// without any may be used from anywhere.
///
/// # Errors
/// etcd's error, if the certificate is valid only for other addresses.
pub(super) async fn check(
    certificate: &Certificate,
    source_ip: IpAddr,
    lookup: &(impl Lookup + Sync),
) -> Result<(), String> {
    let addresses = certificate.addresses();
    let names = certificate.dns_names();
    if !addresses.is_empty() {
        match certificate.verify_host(&source_ip.to_string()) {
            Err(error) if names.is_empty() => return Err(error.to_string()),
            Err(_) => {}
            Ok(()) => return Ok(()),
        }
    }
    if names.is_empty() {
        return Ok(());
    }
    let mut reason = String::new();
    match lookup.names(source_ip).await {
        Ok(resolved) if resolved.iter().any(|name| matches_san(names, name)) => return Ok(()),
        Ok(_) => {}
        Err(error) => reason = format!(" ({error})"),
    }
    for name in names.iter().filter(|name| !name.starts_with("*.")) {
        match lookup.addresses(name).await {
            Ok(resolved) if resolved.iter().any(|address| address.to_canonical() == source_ip) => {
                return Ok(());
            }
            Ok(_) => {}
            Err(error) => reason = format!(" ({error})"),
        }
    }
    let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    let names = names.join(" ");
    Err(format!("tls: \"{source_ip}\" does not match any of DNSNames [{names}]{reason}"))
}

/// Whether `resolved` is among the certificate's names. As in etcd, an asterisk matches any number
/// of labels here.
fn matches_san(names: &[String], resolved: &str) -> bool {
    names.iter().any(|name| match name.strip_prefix('*') {
        Some(domain) if domain.starts_with('.') => resolved.ends_with(domain),
        _ => name == resolved,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pairs of a name and its address, for lookups in both directions.
    struct Table(&'static [(&'static str, [u8; 4])]);

    impl Lookup for Table {
        async fn names(&self, address: IpAddr) -> io::Result<Vec<String>> {
            let resolved = self.0.iter().filter(|(_, at)| IpAddr::from(*at) == address);
            Ok(resolved.map(|(name, _)| (*name).to_owned()).collect())
        }

        async fn addresses(&self, name: &str) -> io::Result<Vec<IpAddr>> {
            let resolved = self.0.iter().filter(|(entry_name, _)| *entry_name == name);
            let resolved: Vec<IpAddr> = resolved.map(|(_, at)| IpAddr::from(*at)).collect();
            let unknown = io::Error::other(format!("lookup {name}: no such host"));
            if resolved.is_empty() { Err(unknown) } else { Ok(resolved) }
        }
    }

    fn check_sans(names: &[&str], addresses: &[[u8; 4]]) -> Result<(), String> {
        let addresses = addresses.iter().map(|address| IpAddr::from(*address).to_string());
        let names: Vec<String> =
            names.iter().map(|&name| name.to_owned()).chain(addresses).collect();
        let cert_pem = rcgen::generate_simple_self_signed(names).expect("a certificate");
        let certificate = Certificate::parse(cert_pem.cert.der()).expect("a certificate");
        let table = Table(&[("b.etcd.test", [10, 0, 0, 2]), ("c.test", [10, 0, 0, 3])]);
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        runtime.block_on(check(&certificate, [10, 0, 0, 2].into(), &table))
    }

    #[test]
    fn a_client_address_must_match_its_certificate() {
        for (names, addresses) in [
            (&[][..], &[][..]),
            (&[], &[[10, 0, 0, 2]]),
            (&["b.etcd.test"], &[]),
            (&["*.etcd.test"], &[]),
            (&["*.test"], &[]),
            (&["c.test", "b.etcd.test"], &[[10, 0, 0, 9]]),
        ] {
            assert_eq!(check_sans(names, addresses), Ok(()), "{names:?} {addresses:?}");
        }
        assert_eq!(
            check_sans(&[], &[[10, 0, 0, 9]]),
            Err("x509: certificate is valid for 10.0.0.9, not 10.0.0.2".to_owned())
        );
        assert_eq!(
            check_sans(&["c.test", "*.other.test"], &[[10, 0, 0, 9]]),
            Err("tls: \"10.0.0.2\" does not match any of DNSNames [\"c.test\" \"*.other.test\"]"
                .to_owned())
        );
        assert_eq!(
            check_sans(&["d.test"], &[]),
            Err("tls: \"10.0.0.2\" does not match any of DNSNames [\"d.test\"] (lookup d.test: no such host)".to_owned())
        );
    }
}

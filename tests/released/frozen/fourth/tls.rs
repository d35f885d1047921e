//! A program that keeps its certificates in memory, and tells the causes of failed connections apart.

use std::{fs, io};

use server::tls::{Acceptor, Connector, Failure, Options};

methods! { Failure {
    of: fn(&io::Error) -> Option<Self>;
} }
const _: [Failure; 9] = [
    Failure::Closed,
    Failure::NotTls,
    Failure::UnknownAuthority,
    Failure::Expired,
    Failure::WrongHost,
    Failure::InvalidCertificate,
    Failure::CertificateRequired,
    Failure::NoApplicationProtocol,
    Failure::Alert,
];
const _: fn(Options, &str, String) -> Options =
    |options, cert, key| options.with_cert_pem(cert, key).with_trusted_ca_pem(cert);
const _: () = {
    const fn is_value<T: Copy + Eq>() {}
    is_value::<Failure>();
};
shared!(Failure);

#[test]
fn certificates_come_from_memory() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let files = Options::self_signed(folder.path(), &["localhost:2379"], 1)?;
    let cert = fs::read(files.cert.as_ref().expect("a certificate"))?;
    let key = fs::read(files.key.as_ref().expect("a key"))?;
    folder.close()?;

    let options = Options::default().with_cert_pem(cert.clone(), key).with_trusted_ca_pem(cert);
    Acceptor::new(&options, &[])?;
    Connector::new(&options, &[])?;
    assert_eq!(Failure::of(&io::ErrorKind::TimedOut.into()), None);
    Ok(())
}

//! A program that checks its certificates, and watches when they expire.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use server::tls::{Acceptor, CipherSuite, Connector, Error, Expiry, InUse, Options};

methods! { Options {
    check_dates: fn(&Self, &Path) -> Result<(), Error>;
    check_crl: fn(&Self) -> Result<(), Error>;
    share_pipes_with: fn(&mut Self, &Self);
    read_file: fn(&Self, &Path) -> Result<Vec<u8>, Error>;
} }
methods! { CipherSuite {
    parse_list: fn(&[String]) -> Result<(Vec<Self>, Option<String>), Error>;
    name_of: fn(u16) -> Option<String>;
} }
methods! { Connector {
    weak_signature: fn(&Self) -> Option<String>;
} }
methods! { InUse {
    clone: fn(&Self) -> Self;
    with_acceptor: fn(Self, Option<&Acceptor>) -> Self;
    with_connector: fn(Self, Option<&Connector>) -> Self;
    expiries: fn(&Self) -> Vec<Expiry>;
    check: fn(&Self);
} }
methods! { Expiry {
    clone: fn(&Self) -> Self;
    is_soon: fn(&Self) -> bool;
} }
const _: fn(Expiry) -> (PathBuf, usize, &'static str, String, i64) =
    |it| (it.file, it.position, it.kind, it.common_name, it.not_after);
const _: Duration = InUse::CHECK_INTERVAL;
shared!(Expiry, InUse);

#[test]
fn a_new_certificate_does_not_expire_soon() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let mut options = Options::self_signed(folder.path(), &["localhost:2379"], 1)?;
    options.share_pipes_with(&Options::default());
    let cert = options.cert.clone().expect("a certificate");
    options.check_dates(&cert)?;
    options.check_crl()?;
    assert_eq!(options.read_file(&cert)?, fs::read(&cert)?);

    let acceptor = Acceptor::new(&options, &[])?;
    let connector = Connector::new(&options, &[])?;
    assert_eq!(connector.weak_signature(), None);
    let in_use = InUse::default().with_acceptor(Some(&acceptor)).with_connector(Some(&connector));
    in_use.check();
    let expiries: BTreeSet<Expiry> = in_use.expiries().into_iter().collect();
    let seen: Vec<_> = expiries.iter().map(|it| (&it.file, it.kind, it.is_soon())).collect();
    assert_eq!(seen, [(&cert, "own", false)]);

    let name = CipherSuite::name_of(0x1301).expect("a name");
    assert_eq!(CipherSuite::parse_list(&[&name])?, (vec![CipherSuite::parse(&name)?], None));
    Ok(())
}

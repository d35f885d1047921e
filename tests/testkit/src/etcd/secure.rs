//! Certificates, and clients that use TLS.

use std::fs;
use std::io;
use std::path::PathBuf;

use rcgen::{
    CertificateRevocationListParams, KeyIdMethod, KeyUsagePurpose, RevokedCertParams, date_time_ymd,
};
use tls::{Connector, Options};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Client, Launch};
use crate::{Scratch, authority};

/// A certificate authority with its files: `ca.crt`, and the certificates and keys that it has made, by name.
#[derive(Debug)]
pub struct Authority {
    folder: PathBuf,
    ca: authority::Authority,
}

impl Authority {
    pub fn new(scratch: &Scratch) -> Self {
        let usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let ca = authority::Authority::with("CA", |params| params.key_usages = usages);
        let folder = scratch.path().to_owned();
        fs::write(folder.join("ca.crt"), &ca.pem).expect("a file");
        Self { folder, ca }
    }

    pub fn path(&self, name: &str) -> String {
        self.folder.join(name).to_str().expect("UTF-8").to_owned()
    }

    /// Writes `name.crt` and `name.key` for this machine, with this common name and serial number.
    pub fn sign(&self, name: &str, serial: u8) {
        self.sign_for(name, serial, "127.0.0.1");
    }

    /// Like [`Authority::sign`], for one more address of this machine.
    pub fn sign_for(&self, name: &str, serial: u8, host: &str) {
        let mut params = authority::params(name, &["localhost", "127.0.0.1", host]);
        params.serial_number = Some(vec![serial].into());
        self.write(name, &params);
    }

    /// Like [`Authority::sign`], for a certificate that expires when this year begins.
    pub fn sign_until(&self, name: &str, year: i32) {
        let mut params = authority::params(name, authority::HERE);
        params.not_after = date_time_ymd(year, 1, 1);
        self.write(name, &params);
    }

    fn write(&self, name: &str, params: &rcgen::CertificateParams) {
        let (certificate, key) = self.ca.sign(params);
        fs::write(self.path(&format!("{name}.crt")), certificate).expect("a file");
        fs::write(self.path(&format!("{name}.key")), key).expect("a file");
    }

    /// Writes the revocation list `revoked.crl` with these serial numbers.
    pub fn revoke(&self, serials: &[u8]) {
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: vec![*serial].into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: vec![1].into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.ca.issuer).expect("a list");
        fs::write(self.path("revoked.crl"), list.der().as_ref()).expect("a file");
    }

    /// The flags of a server that presents `server.crt` and trusts this authority. `prefix` is
    /// `peer-` for members.
    pub fn flags(&self, prefix: &str) -> Vec<String> {
        let flag = |name: &str, file: &str| format!("--{prefix}{name}={}", self.path(file));
        vec![
            flag("cert-file", "server.crt"),
            flag("key-file", "server.key"),
            flag("trusted-ca-file", "ca.crt"),
            format!("--{prefix}client-cert-auth"),
        ]
    }

    /// A client that presents the certificate `name`, and speaks `protocol`.
    pub fn client(&self, name: Option<&str>, protocol: &str) -> TlsClient {
        let mut options = Options::default();
        options.trusted_ca = Some(self.path("ca.crt").into());
        if let Some(name) = name {
            options.cert = Some(self.path(&format!("{name}.crt")).into());
            options.key = Some(self.path(&format!("{name}.key")).into());
        }
        TlsClient(Connector::new(&options, &[protocol]).expect("a client"))
    }
}

/// Adds flags such as those of [`Authority::flags`].
pub fn with(launch: Launch, flags: &[String]) -> Launch {
    launch.flags(&flags.iter().map(String::as_str).collect::<Vec<_>>())
}

/// A client over TLS, which resumes its sessions.
#[derive(Debug)]
pub struct TlsClient(pub Connector);

impl TlsClient {
    /// Opens a connection for calls and pages over HTTP/2.
    pub fn connect(&self, address: &str) -> io::Result<Client> {
        Client::over(async {
            self.0.connect("127.0.0.1", TcpStream::connect(address).await?).await
        })
    }

    /// The answer to a request over HTTP/1.1, or the error.
    pub fn get(&self, address: &str, path: &str) -> Result<String, String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let answer = runtime.expect("a runtime").block_on(async {
            let socket = TcpStream::connect(address).await?;
            let mut stream = self.0.connect("127.0.0.1", socket).await?;
            let request = format!("GET {path} HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await?;
            Ok::<_, io::Error>(answer)
        });
        answer.map_err(|error| error.to_string())
    }

    /// Whether a port answers this client.
    pub fn is_served(&self, address: &str, path: &str) -> bool {
        self.get(address, path).is_ok_and(|answer| answer.starts_with("HTTP/1.1 "))
    }
}

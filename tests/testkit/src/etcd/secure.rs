//! Certificates, and clients that use TLS.

use std::fs;
use std::io;

use rcgen::{KeyUsagePurpose, SerialNumber, date_time_ymd};
use tls::{Connector, Options};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Client, Launch};
use crate::authority::{self, PemFolder};
use crate::{Scratch, in_time};

/// A certificate authority with its files: `ca.crt`, and the certificates and keys that it has
/// made, by name.
#[derive(Debug)]
pub struct Authority {
    dir: PemFolder,
    ca: authority::Authority,
}

impl Authority {
    pub fn new(scratch: &Scratch) -> Self {
        let usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let ca = authority::Authority::with("CA", |params| params.key_usages = usages);
        let dir = PemFolder::create(scratch.path()).expect("a folder");
        fs::write(dir.crt("ca"), &ca.pem).expect("a file");
        Self { dir, ca }
    }

    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).to_str().expect("UTF-8").to_owned()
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
        self.dir.write(name, self.ca.sign(params)).expect("two files");
    }

    /// Writes the revocation list `revoked.crl` with these serial numbers.
    pub fn revoke(&self, serials: &[u8]) {
        let serials = serials.iter().map(|serial| SerialNumber::from(vec![*serial]));
        let list = self.ca.revoke(serials, 2021).expect("a list");
        self.dir.write_revoked(&list).expect("a file");
    }

    /// The flags of a server that presents `server.crt` and trusts this CA. `prefix` is `peer-` for
    /// peer TLS.
    pub fn flags(&self, prefix: &str) -> Vec<String> {
        self.dir.flags(prefix)
    }

    /// A client that presents the certificate `name`, and speaks `protocol`.
    pub fn client(&self, name: Option<&str>, protocol: &str) -> TlsClient {
        let mut options = Options::default();
        options.trusted_ca = Some(self.dir.crt("ca"));
        if let Some(name) = name {
            options.cert = Some(self.dir.crt(name));
            options.key = Some(self.dir.key(name));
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
    /// Opens a connection for RPCs and plain requests over HTTP/2.
    pub fn connect(&self, address: &str) -> io::Result<Client> {
        Client::over(async {
            self.0.connect("127.0.0.1", TcpStream::connect(address).await?).await
        })
    }

    /// The response to a request over HTTP/1.1, or the error.
    pub fn get(&self, address: &str, path: &str) -> Result<String, String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let what = format!("the response to GET {path}");
        let response = runtime.expect("a runtime").block_on(in_time(&what, async {
            let socket = TcpStream::connect(address).await?;
            let mut stream = self.0.connect("127.0.0.1", socket).await?;
            let request = format!("GET {path} HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await?;
            Ok::<_, io::Error>(response)
        }));
        response.map_err(|error| error.to_string())
    }

    /// Whether a port answers this client.
    pub fn is_served(&self, address: &str, path: &str) -> bool {
        self.get(address, path).is_ok_and(|response| response.starts_with("HTTP/1.1 "))
    }
}

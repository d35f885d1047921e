//! A client and a server that perform a handshake.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rcgen::CertificateParams;
use testkit::Scratch;
use testkit::authority::Authority;
use tls::{Acceptor, Connector, Options, Refused, Stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A temporary directory, which is deleted when the test ends.
pub(crate) struct TestDir(Scratch);

impl TestDir {
    pub(crate) fn new() -> Self {
        Self(Scratch::new("tls"))
    }

    pub(crate) fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, content).expect("a file");
        path
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

/// Options with a certificate and a CA bundle.
pub(crate) fn options(cert: &Path, key: &Path, trusted: &Path) -> Options {
    let mut options = Options::default();
    options.cert = Some(cert.to_owned());
    options.key = Some(key.to_owned());
    options.trusted_ca = Some(trusted.to_owned());
    options
}

/// Options of a side whose certificate is signed by `authority`, and which trusts `trusted`.
pub(crate) fn issue_options(
    dir: &TestDir,
    name: &str,
    params: &CertificateParams,
    authority: &Authority,
    trusted: &Authority,
) -> Options {
    let (cert, key) = authority.sign(params);
    options(
        &dir.write(&format!("{name}.crt"), cert),
        &dir.write(&format!("{name}.key"), key),
        &dir.write(&format!("{name}-ca.crt"), &trusted.pem),
    )
}

/// The results of both sides, after a handshake and a few bytes in each direction.
pub(crate) struct HandshakeResult {
    /// The client's common name, or why the server refused it.
    pub(crate) server: Result<Option<String>, Refused>,
    pub(crate) client: io::Result<()>,
}

impl HandshakeResult {
    pub(crate) fn server_text(&self) -> String {
        match &self.server {
            Ok(name) => format!("served {}", name.as_deref().unwrap_or("nobody")),
            Err(refused) => refused.error.to_string(),
        }
    }

    pub(crate) fn client_text(&self) -> String {
        match &self.client {
            Ok(()) => "served".to_owned(),
            Err(error) => error.to_string(),
        }
    }
}

pub(crate) fn run<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime").block_on(testkit::in_time("the handshakes", future))
}

/// Makes a server and a client from their options, and connects them.
pub(crate) fn handshake(server: &Options, client: &Options, host: &str) -> HandshakeResult {
    let server = Acceptor::new(server, &["h2", "http/1.1"]).expect("a server");
    let client = Connector::new(client, &["h2"]).expect("a client");
    run(exchange(&server, &client, host))
}

pub(crate) async fn exchange(server: &Acceptor, client: &Connector, host: &str) -> HandshakeResult {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let serving = async {
        let (socket, _) = listener.accept().await.expect("a client");
        let mut stream = server.accept(socket).await?;
        let name = stream.common_name().map(str::to_owned);
        let _ = respond(&mut stream).await;
        Ok(name)
    };
    let client_task = async {
        let socket = TcpStream::connect(address).await?;
        let mut stream = client.connect(host, socket).await?;
        assert_eq!(stream.protocol(), Some(b"h2".as_slice()));
        stream.write_all(b"ping").await?;
        let mut bytes = [0; 4];
        stream.read_exact(&mut bytes).await?;
        assert_eq!(&bytes, b"pong");
        Ok(())
    };
    let (server, client) = tokio::join!(serving, client_task);
    HandshakeResult { server, client }
}

async fn respond(stream: &mut Stream<TcpStream>) -> io::Result<()> {
    let mut bytes = [0; 4];
    stream.read_exact(&mut bytes).await?;
    assert_eq!(&bytes, b"ping");
    stream.write_all(b"pong").await?;
    stream.shutdown().await
}

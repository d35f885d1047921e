//! Hints that may help with an error. They follow the error on a terminal. etcd's commands print
//! them only with `--debug`, so that scripts get the same output as from upstream etcdctl.

use std::io::{self, IsTerminal};
use std::time::Duration;

use api::http::PeerEndpoint;
use client::{ConnectError, ConnectErrorKind, TlsFailure};
use dial::proxy::{Destination, Protocol, Proxies};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::log::{Peer, authority};
use crate::session::Session;
use crate::terminal::{Colorizer, Style};
use crate::{advice, output};

/// A probe has `--dial-timeout` to connect, and again for the response, but at least this long.
const PROBE_TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// Number of endpoints that are probed; the first few are enough to find the problem.
const PROBED_MAX: usize = 3;

/// Parts of etcd's error messages, and the hints for them.
#[rustfmt::skip]
const HINTS: [(&str, &str); 7] = [
    ("database space exceeded", "if `etcdctl alarm list` shows NOSPACE: `etcdctl doctor` prints the commands that end it; otherwise `etcdctl usage` shows the prefix that is full"),
    ("user name is empty", "authentication is on: give --user NAME[:PASSWORD]"),
    ("permission denied", "`etcdctl user get NAME` and `etcdctl role get ROLE` show the permissions"),
    ("not supported for learner", "ask a voter; at a standby, use `etcdctl member list --consistency=s`, and --endpoints instead of --cluster"),
    ("no leader", "`etcdctl doctor` shows which members are up; a majority is required"),
    ("revision has been compacted", "older revisions are gone: `etcdctl get any-key -w fields` shows the current one"),
    ("no available endpoints", "name one with --endpoints, such as 127.0.0.1:2379"),
];

/// Substrings of the Go and gRPC error messages for an RPC that got no response.
const NO_RESPONSE: [&str; 4] = ["deadline exceeded", "connection", "Unavailable", "transport"];

/// What a probe has found at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProbeResult {
    /// A server that requires TLS.
    Tls,
    /// A member's client port, without TLS.
    ClientPort,
    /// A member's peer port, without TLS.
    PeerPort,
    WebServer,
    /// A port that accepts connections, but sends no recognisable response.
    NoResponse,
}

/// Queries the members for the cause if the error is "database space exceeded", and prints it.
fn write_space_causes(message: &str, session: &Session) {
    if !message.contains(client::EtcdError::NoSpace.message()) {
        return;
    }
    let Some(client) = session.last_client() else { return };
    let client = client.with_timeout(session.timeout());
    for cause in session.wait(doctor::no_space_causes(&client)) {
        output::stderr(&format!("Cause: {}\n", crate::printable::escape(&cause)));
    }
}

/// Writes the cause of a lack of space, and the hint for an error if standard error is a terminal.
pub(crate) fn write(message: &str, session: &Session) {
    write_space_causes(message, session);
    if !io::stderr().is_terminal() {
        return;
    }
    let cause = session.connect_error();
    let probe_timeout = session.dial_timeout().max(PROBE_TIMEOUT_MIN);
    for line in
        hints(message, &session.timeout_reason(), cause.as_ref(), &session.peers(), probe_timeout)
    {
        let line = advice::complete(&session.input, &line);
        let line = Colorizer::stderr().on(Style::Faint, &format!("Hint: {line}"));
        output::stderr(&format!("{line}\n"));
    }
}

/// `reason` is what the message omits, `cause` the last failure to connect, and `probe_timeout` the
/// timeout of a probe's steps.
fn hints(
    message: &str,
    reason: &str,
    cause: Option<&ConnectError>,
    peers: &[Peer],
    probe_timeout: Duration,
) -> Vec<String> {
    let mentions = |text: &str| message.contains(text) || reason.contains(text);
    // A command may continue after a failure to connect, and end with another error.
    let cause = cause.filter(|cause| mentions(&cause.to_string()));
    let known_hint = HINTS.iter().find(|(text, _)| mentions(text)).map(|(_, hint)| *hint);
    if let Some(hint) = known_hint.or_else(|| tls_hint(cause?.tls_failure()?)) {
        return vec![hint.to_owned()];
    }
    let wants_tls = cause.is_some_and(|cause| cause.kind() == ConnectErrorKind::WantsTls);
    if !wants_tls && !NO_RESPONSE.iter().any(|text| message.contains(text)) {
        return Vec::new();
    }
    peers
        .iter()
        .take(PROBED_MAX)
        .filter(|peer| !peer.endpoint.starts_with("unix"))
        .map(|peer| describe_endpoint(peer, probe_timeout))
        .collect()
}

fn tls_hint(failure: TlsFailure) -> Option<&'static str> {
    Some(match failure {
        TlsFailure::NotTls => {
            "the server speaks no TLS there: --endpoints http://HOST:PORT, without --cacert, --cert and --key"
        }
        TlsFailure::UnknownAuthority => {
            "give the CA bundle that the server's certificate was signed with: --cacert FILE"
        }
        TlsFailure::Expired => {
            "the server's certificate is not valid now: check it and the clocks of both machines"
        }
        TlsFailure::WrongHost | TlsFailure::InvalidCertificate => {
            "the certificate is for other names: use one of them in --endpoints"
        }
        TlsFailure::CertificateRequired => "the server wants a certificate: --cert FILE --key FILE",
        TlsFailure::NoApplicationProtocol => {
            "the server has no gRPC there: is it the port for clients, that of --listen-client-urls, and not the one for peers?"
        }
        TlsFailure::Alert => "the server rejects the certificate of --cert: its log says why",
        _ => return None,
    })
}

/// Probes an endpoint, and describes what is listening there.
fn describe_endpoint(peer: &Peer, probe_timeout: Duration) -> String {
    let address = authority(&peer.endpoint);
    let runtime = Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(probe(address, probe_timeout))) {
        Ok(result) => format!("{address} {}", result.hint(peer.uses_tls)),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            format!(
                "nothing listens at {address}: is the server running, and is this the address? See --endpoints"
            )
        }
        Err(error) => format!("{address} cannot be reached: {error}"),
    }
}

/// Determines the kind of server with plain HTTP requests.
async fn probe(address: &str, probe_timeout: Duration) -> io::Result<ProbeResult> {
    let result = get(address, PeerEndpoint::Version.path(), probe_timeout)
        .await?
        .map_or(ProbeResult::NoResponse, |response| classify(&response));
    if result != ProbeResult::ClientPort {
        return Ok(result);
    }
    // Both ports of a member serve `/version`, but only the peer port serves this path.
    let response =
        get(address, PeerEndpoint::Probe.path(), probe_timeout).await?.unwrap_or_default();
    let status = response.split(|byte| *byte == b' ').nth(1);
    Ok(if status == Some(b"200") { ProbeResult::PeerPort } else { ProbeResult::ClientPort })
}

/// The beginning of the response to a request, as far as it arrives in time. It is empty if the
/// server has closed the connection instead, and `None` if nothing has happened.
async fn get(address: &str, path: &str, probe_timeout: Duration) -> io::Result<Option<Vec<u8>>> {
    let proxies = Proxies::system();
    let stream = proxies.connect(Destination::new(Protocol::Grpc, address, probe_timeout)).await;
    let mut stream = stream.map_err(|error| proxies.explain(Protocol::Grpc, address, error))?;
    let mut bytes = Vec::new();
    let exchange = async {
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
        stream.take(1 << 10).read_to_end(&mut bytes).await
    };
    let has_ended = timeout(probe_timeout, exchange).await.is_ok();
    Ok((has_ended || !bytes.is_empty()).then_some(bytes))
}

/// Determines the kind of server from its response to a `/version` request.
fn classify(response: &[u8]) -> ProbeResult {
    /// The first byte of a TLS alert record.
    const TLS_ALERT: u8 = 21;
    let text = String::from_utf8_lossy(response);
    // A member's port with TLS closes the connection without a response.
    if matches!(response.first(), None | Some(&TLS_ALERT)) || text.contains("HTTPS server") {
        ProbeResult::Tls
    } else if text.contains("etcdserver") {
        ProbeResult::ClientPort
    } else if text.starts_with("HTTP/") {
        ProbeResult::WebServer
    } else {
        ProbeResult::NoResponse
    }
}

impl ProbeResult {
    /// The part of the hint after the address. `used_tls` is how the failed RPC has connected.
    fn hint(self, used_tls: bool) -> &'static str {
        match self {
            Self::Tls if used_tls => {
                "speaks TLS, and did not answer in time: is it the port for clients, and does the cluster have a leader? See `etcdctl endpoint status`, --command-timeout"
            }
            Self::Tls => {
                "speaks TLS: --endpoints https://HOST:PORT --cacert FILE, and --cert and --key if it asks for them"
            }
            Self::ClientPort if used_tls => {
                "speaks no TLS: --endpoints http://HOST:PORT, without --cacert, --cert and --key"
            }
            Self::ClientPort => {
                "is a member, and did not answer in time: does the cluster have a leader? See `etcdctl endpoint status`, --command-timeout"
            }
            Self::PeerPort => {
                "is a member's port for peers: use that of its --listen-client-urls, which is 2379 by default"
            }
            Self::WebServer => "is a web server, not a cluster member",
            Self::NoResponse => {
                "accepts connections, and does not answer. A member does that from its start until its cluster has a leader: start a majority of the members, and look for \"cluster ID mismatch\" in their logs. If it is no member, correct --endpoints"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Peer, ProbeResult, classify, hints};
    use std::io::{Read, Write};
    use std::net::TcpListener;
    use std::time::Duration;

    use client::{Client, Config, ConnectError};
    use testkit::{PATIENCE, in_time};
    use tls::{Acceptor, Options};

    fn plaintext_peer(endpoint: &str) -> [Peer; 1] {
        [Peer { endpoint: endpoint.to_owned(), uses_tls: false }]
    }

    /// The connection error for an untrusted server certificate.
    #[tokio::main(flavor = "current_thread")]
    async fn untrusted_certificate_error() -> ConnectError {
        let scratch = testkit::Scratch::new("hint");
        let server_options =
            Options::self_signed(&scratch.join("tls"), &["127.0.0.1:1"], 1).expect("files");
        let acceptor = Acceptor::new(&server_options, &["h2"]).expect("good files");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = format!("https://{}", listener.local_addr().expect("an address"));
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let _ = acceptor.accept(socket).await;
            }
        });
        let config = Config::new([endpoint]).first_connection_timeout(Duration::MAX);
        let client = Client::connect(config).await.expect("a client");
        let get = in_time("the rejection of the certificate", client.get("k").into_future());
        get.await.expect_err("a stranger");
        client.last_connect_error().expect("a cause")
    }

    #[test]
    fn probe_responses_identify_the_kind_of_server() {
        for (response, expected) in [
            (&b"\x15\x03\x01\0\x02\x02\x46"[..], ProbeResult::Tls),
            (b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n", ProbeResult::Tls),
            (b"HTTP/1.0 200 OK\r\n\r\n{\"etcdserver\":\"3.7.5\"}", ProbeResult::ClientPort),
            (b"HTTP/1.0 404 Not Found\r\n\r\n", ProbeResult::WebServer),
            (b"", ProbeResult::Tls),
            (b"SSH-2.0", ProbeResult::NoResponse),
        ] {
            assert_eq!(classify(response), expected, "{response:?}");
        }
    }

    #[test]
    fn errors_say_what_to_do() {
        let full = hints("etcdserver: mvcc: database space exceeded", "", None, &[], PATIENCE);
        assert!(full.iter().any(|hint| hint.contains("etcdctl doctor")), "{full:?}");
        let closed = testkit::Port::reserve();
        let peers = plaintext_peer(&closed.address());
        assert!(hints("key not found", "", None, &peers, PATIENCE).is_empty());
        let cause = untrusted_certificate_error();
        let reason = cause.to_string();
        let unknown_host = hints("context deadline exceeded", &reason, Some(&cause), &[], PATIENCE);
        assert!(
            unknown_host.len() == 1 && unknown_host[0].contains("--cacert"),
            "{unknown_host:?}"
        );
        assert!(hints("key not found", "", Some(&cause), &[], PATIENCE).is_empty());
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                if stream.read(&mut [0; 100]).is_ok_and(|read| read > 0) {
                    let _ = stream.write_all(b"\x15\x03\x01\0\x02\x02\x46");
                }
            }
        });
        let peers = plaintext_peer(&format!("http://{address}"));
        let result = hints("context deadline exceeded", "", None, &peers, PATIENCE);
        assert_eq!(result, [format!("{address} {}", ProbeResult::Tls.hint(false))]);
        let address = closed.address();
        let result =
            hints("context deadline exceeded", "", None, &plaintext_peer(&address), PATIENCE);
        assert_eq!(result.len(), 1);
        assert!(result[0].starts_with(&format!("nothing listens at {address}")), "{result:?}");
    }
}

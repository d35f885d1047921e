//! Hints that may help with an error. They follow etcd's own error text, and only on a terminal, so that programs get
//! the same output as from etcd's tool.

use std::io::{self, IsTerminal};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::log::authority;
use crate::output;
use crate::terminal::{Paint, Style};

/// Time limit for connecting to an endpoint that is probed, and for its answer.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Number of endpoints that are probed; the first few are enough to find the problem.
const PROBED_MAX: usize = 3;

/// Parts of error texts or of their reasons, and the hints for them.
#[rustfmt::skip]
const KNOWN: [(&str, &str); 13] = [
    ("database space exceeded", "the quota is used up: `etcdctl compaction REVISION`, `etcdctl defrag`, then `etcdctl alarm disarm`"),
    ("user name is empty", "authentication is on: give --user NAME[:PASSWORD]"),
    ("permission denied", "`etcdctl user get NAME` and `etcdctl role get ROLE` show the permissions"),
    ("no leader", "`etcdctl endpoint status --cluster` shows which members are up; a majority is required"),
    ("revision has been compacted", "older revisions are gone: `etcdctl get KEY -w fields` shows the current one"),
    ("no available endpoints", "name one with --endpoints, such as 127.0.0.1:2379"),
    ("wants TLS", SPEAKS_TLS),
    ("look like a TLS handshake", "the server speaks no TLS there: --endpoints http://HOST:PORT, without --cacert, --cert and --key"),
    ("unknown authority", "give the CA bundle that the server's certificate was signed with: --cacert FILE"),
    ("has expired or is not yet valid", "the server's certificate is not valid now: check it and the clocks of both machines"),
    ("failed to verify certificate", "the certificate is for other names: use one of them in --endpoints"),
    ("certificate required", "the server wants a certificate: --cert FILE --key FILE"),
    ("remote error: tls", "the server rejects the certificate of --cert: its log says why"),
];

const SPEAKS_TLS: &str = "the server speaks TLS: --endpoints https://HOST:PORT --cacert FILE, and --cert and --key if it asks for them";

/// Writes the hint for an error, if standard error is a terminal.
pub(crate) fn write(message: &str, reason: &str, endpoints: &[String]) {
    if !io::stderr().is_terminal() {
        return;
    }
    for line in hints(message, reason, endpoints) {
        let line = Paint::stderr().on(Style::Faint, &format!("Hint: {line}"));
        output::stderr(&format!("{line}\n"));
    }
}

fn hints(message: &str, reason: &str, endpoints: &[String]) -> Vec<String> {
    let known = KNOWN.iter().find(|(text, _)| message.contains(text) || reason.contains(text));
    if let Some((_, hint)) = known {
        return vec![(*hint).to_owned()];
    }
    let is_unreachable = ["deadline exceeded", "connection", "Unavailable", "transport"];
    if !is_unreachable.iter().any(|text| message.contains(text)) {
        return Vec::new();
    }
    let probed = endpoints.iter().take(PROBED_MAX).filter(|name| !name.starts_with("unix"));
    probed.map(|endpoint| look_at(authority(endpoint))).collect()
}

/// Probes an address with a simple HTTP request.
fn look_at(address: &str) -> String {
    let runtime = Builder::new_current_thread().enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(probe(address))) {
        Ok(bytes) => format!("{address} {}", judge(&bytes)),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            format!(
                "nothing listens at {address}: is the server running, and is this the address? See --endpoints"
            )
        }
        Err(error) => format!("{address} cannot be reached: {error}"),
    }
}

async fn probe(address: &str) -> io::Result<Vec<u8>> {
    let mut stream = dial::connect(address, PROBE_TIMEOUT).await?;
    stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await?;
    let mut bytes = Vec::new();
    // On a timeout, the bytes received so far are enough.
    let _ = timeout(PROBE_TIMEOUT, stream.take(1 << 10).read_to_end(&mut bytes)).await;
    Ok(bytes)
}

/// Determines the kind of server from its answer to a plain HTTP request.
fn judge(answer: &[u8]) -> &'static str {
    /// The first byte of a TLS alert record.
    const TLS_ALERT: u8 = 21;
    let text = String::from_utf8_lossy(answer);
    if answer.first() == Some(&TLS_ALERT) || text.contains("HTTPS server") {
        "speaks TLS: --endpoints https://HOST:PORT --cacert FILE, and --cert and --key if it asks for them"
    } else if text.contains("etcdserver") {
        "is a member, and did not answer in time: does the cluster have a leader? See `etcdctl endpoint status`, --command-timeout"
    } else if text.starts_with("HTTP/") {
        "is a web server, not a cluster member"
    } else {
        "accepts connections, and does not answer: is it the port for clients?"
    }
}

#[cfg(test)]
mod tests {
    use super::{hints, judge};
    use std::io::{Read, Write};
    use std::net::TcpListener;

    #[test]
    fn probe_responses_identify_the_kind_of_server() {
        for (answer, expected) in [
            (&b"\x15\x03\x01\0\x02\x02\x46"[..], "speaks TLS"),
            (b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n", "speaks TLS"),
            (b"HTTP/1.0 200 OK\r\n\r\n{\"etcdserver\":\"3.7.4\"}", "is a member"),
            (b"HTTP/1.0 404 Not Found\r\n\r\n", "is a web server"),
            (b"", "accepts connections"),
        ] {
            assert!(judge(answer).starts_with(expected), "{answer:?}");
        }
    }

    #[test]
    fn errors_say_what_to_do() {
        let full = hints("etcdserver: mvcc: database space exceeded", "", &[]);
        assert!(full.iter().any(|hint| hint.contains("alarm disarm")), "{full:?}");
        assert!(hints("key not found", "", &["127.0.0.1:1".to_owned()]).is_empty());
        let why = "a:1: authentication handshake failed: tls: failed to verify certificate: x509: certificate signed by unknown authority";
        let stranger = hints("context deadline exceeded", why, &["a:1".to_owned()]);
        assert!(stranger.len() == 1 && stranger[0].contains("--cacert"), "{stranger:?}");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                if stream.read(&mut [0; 100]).is_ok_and(|read| read > 0) {
                    let _ = stream.write_all(b"\x15\x03\x01\0\x02\x02\x46");
                }
            }
        });
        // On a busy machine, the answer may come after the probe has given up.
        testkit::eventually("the hint for TLS", || {
            let found = hints("context deadline exceeded", "", &[format!("http://{address}")]);
            (found == [format!("{address} {}", judge(b"\x15"))]).then_some(())
        });
        let closed = testkit::Port::reserve();
        let address = closed.address();
        let found = hints("context deadline exceeded", "", std::slice::from_ref(&address));
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with(&format!("nothing listens at {address}")), "{found:?}");
    }
}

//! Log lines in the form of etcd's client library, which writes them to standard error.

use std::io::{self, IsTerminal};

use client::{Code, ConnectError, ConnectErrorKind, Error};
use dial::proxy::Proxies;
use gotext::json::{self, Style};
use gotext::zap::{Field, Line};
use gotext::{log_time, quote};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use stdio::events;
use tracing::Metadata;

use crate::exit::to_etcd_error;
use crate::{output, printable};

/// The logger name of etcd's client library.
pub(crate) const CLIENT_LOGGER: &str = "etcd-client";
/// The logger name for commands in which upstream etcdctl sets one.
pub(crate) const NAMED_LOGGER: &str = "client";

/// The location in etcd's source that a log line names; scripts may depend on it.
const UNARY_RETRY_CALLER: &str = "v3@v3.7.5/retry_interceptor.go:68";
const STREAM_RETRY_CALLER: &str = "v3@v3.7.5/retry_interceptor.go:134";

/// A log line that is not written yet.
pub(crate) struct Record<'a>(Line<'a>);

impl<'a> Record<'a> {
    /// Adds a string.
    pub(crate) fn text(self, name: &'a str, value: &str) -> Self {
        self.with(Field::raw(name, json::to_string(value, Style::Plain)))
    }

    fn with(mut self, field: Field<'a>) -> Self {
        self.0.fields.push(field);
        self
    }
}

/// A log line without its additional fields. `logger` may be empty.
pub(crate) fn record<'a>(
    level: &'a str,
    logger: &'a str,
    caller: &'a str,
    message: &'a str,
) -> Record<'a> {
    let time = log_time(Timestamp::now(), &TimeZone::UTC);
    let logger = if logger.is_empty() { None } else { Some(logger) };
    Record(Line { level, time, logger, caller, message, fields: Vec::new() })
}

/// Writes a log line. It may quote a server, so a terminal gets it with more escapes than JSON
/// requires.
pub(crate) fn write(record: Record<'_>) {
    if record.0.logger == Some(CLIENT_LOGGER) && is_below_client_level(record.0.level) {
        return;
    }
    let line = record.0.to_json();
    let line = if io::stderr().is_terminal() { printable::escape_json(&line) } else { line };
    output::stderr(&(line + "\n"));
}

/// Begins to log the warnings about forward proxies, if there is one. etcdctl shows no other events
/// of its libraries.
pub(crate) fn enable_proxy_warnings() {
    if Proxies::system().is_empty() {
        return;
    }
    let is_enabled = |event: &Metadata<'_>| event.target().starts_with("dial::proxy");
    let subscriber = events::subscriber(is_enabled, |_, line| {
        let mut record = record("warn", CLIENT_LOGGER, "dial/proxy.rs", &line.message);
        for (name, value) in &line.fields {
            record = record.with(Field::raw(name, json::to_string(value, Style::Plain)));
        }
        write(record);
    });
    // Nothing else sets a subscriber.
    let _ = tracing::subscriber::set_global_default(subscriber);
}

/// `ETCD_CLIENT_DEBUG` sets the level of clientv3's log, so scripts can silence its warnings.
fn is_below_client_level(level: &str) -> bool {
    const LEVELS: [&str; 6] = ["info", "warn", "error", "dpanic", "panic", "fatal"];
    let rank = |name: &str| LEVELS.iter().position(|level| level.eq_ignore_ascii_case(name));
    std::env::var("ETCD_CLIENT_DEBUG").is_ok_and(|lowest| rank(level) < rank(&lowest))
}

/// The server to which an RPC was sent.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) endpoint: String,
    pub(crate) uses_tls: bool,
}

/// Logs a failed RPC. `cause` is its client's last failure to connect.
pub(crate) fn failed_call(
    logger: &str,
    peer: &Peer,
    method: &str,
    error: &Error,
    cause: Option<&ConnectError>,
) {
    let address = authority(&peer.endpoint);
    let (peer, status) = match (connection_failure(error), error) {
        (Some(reason), _) => (
            "Peer{Addr: <nil>, LocalAddr: <nil>, AuthInfo: <nil>}".to_owned(),
            balancer_error(reason, cause),
        ),
        (None, error) => {
            let numeric = address.replace("localhost:", "127.0.0.1:");
            let kind = if peer.uses_tls { "tls" } else { "insecure" };
            let peer =
                format!("Peer{{Addr: '{numeric}', LocalAddr: '127.0.0.1:0', AuthInfo: '{kind}'}}");
            (peer, message(error))
        }
    };
    let code =
        if connection_failure(error).is_some() { Code::DeadlineExceeded } else { error.code() };
    let status = format!("rpc error: code = {code} desc = {status}");
    let record = record("warn", logger, UNARY_RETRY_CALLER, "retrying of unary invoker failed")
        .text("target", &format!("etcd-endpoints://0xc000000000/{address}"))
        .text("peer", &peer)
        .text("method", method)
        .with(Field::new("attempt", &0))
        .text("error", &status);
    write(record);
}

/// Why there is no connection to an endpoint, if that made the RPC fail.
fn connection_failure(error: &Error) -> Option<&str> {
    let Error::DeadlineExceeded { connection: Some(reason) } = error else { return None };
    // Otherwise, the message is the error of an attempt that reached a server.
    let is_server_error = reason.starts_with("etcdserver: ") || reason.starts_with("rpc error: ");
    if is_server_error { None } else { Some(reason) }
}

/// gRPC's error message for a missing connection, with the reason.
fn balancer_error(reason: &str, cause: Option<&ConnectError>) -> String {
    let go_message = cause.and_then(|cause| {
        // The client adds a note to the cause if the RPC may have taken effect.
        let suffix = reason.strip_prefix(&cause.to_string())?;
        let network = if cause.is_unix_socket() { "unix" } else { "tcp" };
        let detail = format!("{}{suffix}", cause.cause());
        let message = connection_error(cause.kind(), network, cause.address(), &detail)?;
        Some(match cause.proxy_failure() {
            Some(failure) => format!("{message} ({failure})"),
            None => message,
        })
    });
    let reason = quote(go_message.unwrap_or_else(|| format!("transport: {reason}")).as_bytes());
    format!("latest balancer error: connection error: desc = {reason}")
}

/// Whether a server returned this error, rather than the connection having failed.
pub(crate) fn is_server_error(error: &Error) -> bool {
    matches!(error, Error::Etcd(_) | Error::Status(_))
}

/// Logs that a stream could not be opened.
pub(crate) fn failed_stream(logger: &str, error: &Error, cause: Option<&ConnectError>) {
    let Some(reason) = connection_failure(error) else { return };
    let status =
        format!("rpc error: code = DeadlineExceeded desc = {}", balancer_error(reason, cause));
    let message = "streamer failed to create ClientStream";
    write(record("error", logger, STREAM_RETRY_CALLER, message).text("error", &status));
}

/// The status in gRPC's text form.
pub(crate) fn status(error: &Error) -> String {
    format!("rpc error: code = {} desc = {}", error.code(), message(error))
}

/// The server's message, without the status code.
fn message(error: &Error) -> String {
    match error {
        Error::Status(status) | Error::NotSent(status) => status.message.to_string(),
        Error::Etcd(error) => error.message().to_owned(),
        error => to_etcd_error(error.clone()).to_string(),
    }
}

/// The message that Go's libraries give for a connection failure; `None` if it is not known.
fn connection_error(
    kind: ConnectErrorKind,
    network: &str,
    address: &str,
    detail: &str,
) -> Option<String> {
    use ConnectErrorKind as K;
    const DIALING: &str = "transport: Error while dialing: dial";
    Some(match kind {
        K::InvalidAddress if !address.is_empty() => {
            format!("{DIALING} tcp: address {address}: {detail}")
        }
        K::InvalidAddress | K::Lookup => format!("{DIALING} tcp: {detail}"),
        K::Dial => {
            let detail = gotext::os_error(&io::Error::other(detail));
            format!("{DIALING} {network} {address}: connect: {detail}")
        }
        K::Handshake => format!("transport: authentication handshake failed: {detail}"),
        K::Preface => format!("error reading server preface: {detail}"),
        K::ClosedAtOnce => "error reading server preface: EOF".to_owned(),
        _ => return None,
    })
}

/// Host and port of an endpoint; for a Unix socket, the name of its file.
pub(crate) fn authority(endpoint: &str) -> &str {
    if let Some(path) = endpoint.strip_prefix("unix:") {
        return path.rsplit('/').next().unwrap_or(path);
    }
    let rest = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    rest.split('/').next().unwrap_or(rest)
}

#[cfg(test)]
mod tests {
    use client::ConnectErrorKind as K;

    use super::{authority, connection_error};

    #[test]
    fn logged_reasons_match_go() {
        let go_message = |kind, network, address, detail| {
            connection_error(kind, network, address, detail).expect("Go's words")
        };
        assert_eq!(
            go_message(K::Dial, "tcp", "127.0.0.1:1", "Connection refused (os error 111)"),
            "transport: Error while dialing: dial tcp 127.0.0.1:1: connect: connection refused"
        );
        assert_eq!(
            go_message(K::Dial, "unix", "a/b", "No such file or directory (os error 2)"),
            "transport: Error while dialing: dial unix a/b: connect: no such file or directory"
        );
        assert_eq!(
            go_message(K::Lookup, "tcp", "a:1", "lookup a on 127.0.0.1:53: no such host"),
            "transport: Error while dialing: dial tcp: lookup a on 127.0.0.1:53: no such host"
        );
        assert_eq!(
            go_message(K::InvalidAddress, "tcp", "a", "missing port in address"),
            "transport: Error while dialing: dial tcp: address a: missing port in address"
        );
        assert_eq!(
            go_message(K::Handshake, "tcp", "a:1", "EOF"),
            "transport: authentication handshake failed: EOF"
        );
        assert_eq!(
            go_message(K::Preface, "tcp", "a:1", "remote error: tls: certificate required"),
            "error reading server preface: remote error: tls: certificate required"
        );
        assert_eq!(authority("unix://a/b"), "b");
        assert_eq!(authority("http://[::1]:2379/x"), "[::1]:2379");
        assert_eq!(authority("10.0.0.1:2379"), "10.0.0.1:2379");
    }
}

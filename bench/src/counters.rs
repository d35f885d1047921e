//! Reads a member's metrics.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use harness::grpc::Address;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use workload::PATIENCE;

use crate::rounds::Result;

pub(crate) const WAL_FSYNCS: &str = "etcd_disk_wal_fsync_duration_seconds_count";

/// The page `/metrics` at one moment.
pub(crate) struct Counters(String);

impl Counters {
    /// Asks a member that serves its clients over TLS.
    pub(crate) fn read(address: &Address) -> Result<Self> {
        let mut config = ClientConfig::clone(address.tls.as_ref().ok_or("no TLS")?.config());
        config.alpn_protocols.clear();
        let socket = TcpStream::connect(&address.place)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        let connection = ClientConnection::new(Arc::new(config), socket.peer_addr()?.ip().into())?;
        let mut stream = StreamOwned::new(connection, socket);
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        let mut page = Vec::new();
        match stream.read_to_end(&mut page) {
            Err(err) if err.kind() != ErrorKind::UnexpectedEof => Err(err.into()),
            _ => Ok(Self(String::from_utf8(page)?)),
        }
    }

    /// How much a metric has grown since `earlier`, summed over its labels. NaN if it is missing.
    pub(crate) fn since(&self, earlier: &Self, name: &str) -> f64 {
        self.sum(name).unwrap_or(f64::NAN) - earlier.sum(name).unwrap_or(0.0)
    }

    fn sum(&self, name: &str) -> Option<f64> {
        let series = self.0.lines().filter_map(|line| line.strip_prefix(name));
        let series = series.filter(|rest| rest.starts_with([' ', '{']));
        series.filter_map(|rest| rest.rsplit(' ').next()?.parse().ok()).reduce(|a: f64, b| a + b)
    }
}

#[cfg(test)]
mod tests {
    use super::Counters;

    #[test]
    fn a_metric_is_summed_over_its_labels_and_not_over_longer_names() {
        let earlier = Counters("sent{To=\"a\"} 5\n".to_owned());
        let later =
            Counters("sent{To=\"a\"} 7\nsent{To=\"b\"} 1e+03\nsent_failures 9\n".to_owned());
        assert_eq!(later.since(&earlier, "sent"), 1002.0);
        assert!(later.since(&earlier, "received").is_nan());
    }
}

//! A name server on the loopback interface, for tests of programs that look up names.

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::thread;

use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::{PTR, SRV};
use hickory_resolver::proto::rr::{self, Name, RData};

use crate::srv::Record;

/// A record with priority and weight 0.
#[must_use]
pub fn record(target: &str, port: u16) -> Record {
    Record { target: target.to_owned(), port, priority: 0, weight: 0 }
}

/// Serves records under their names until the process exits. Returns the value for
/// [`crate::srv::SERVERS_VARIABLE`].
///
/// # Errors
/// If a name is too long, or no port can be opened.
pub fn serve<'a>(records: impl IntoIterator<Item = (&'a str, Record)>) -> io::Result<String> {
    let mut zone = Vec::new();
    for (owner, Record { target, port, priority, weight }) in records {
        zone.push((name(owner)?, RData::SRV(SRV::new(priority, weight, port, name(&target)?))));
    }
    let ports = on_free_port(|| Ports::bind((Ipv4Addr::LOCALHOST, 0).into()))?;
    let address = ports.address;
    ports.serve(move |query, is_udp| vec![encode(query, &response(query, &zone), is_udp)]);
    Ok(address.to_string())
}

/// Serves the addresses of hosts, and the names of these addresses, at `address` until the process
/// exits.
///
/// # Errors
/// If a name is too long, or the port can't be opened.
pub fn serve_hosts(address: SocketAddr, hosts: &[(String, IpAddr)]) -> io::Result<()> {
    let mut zone = Vec::new();
    for &(ref host, ip) in hosts {
        zone.extend([(name(host)?, RData::from(ip)), (ip.into(), RData::PTR(PTR(name(host)?)))]);
    }
    let ports = Ports::bind(address)?;
    ports.serve(move |query, is_udp| vec![encode(query, &response(query, &zone), is_udp)]);
    Ok(())
}

/// Takes any characters, so that tests can serve invalid names.
pub(crate) fn name(text: &str) -> io::Result<Name> {
    let labels = text.split('.').filter(|label| !label.is_empty()).map(str::as_bytes);
    Name::from_labels(labels).map_err(io::Error::other)
}

/// What a recursive server answers if it knows these records.
pub(crate) fn response(query: &Message, zone: &[(Name, RData)]) -> Message {
    let mut response = Message::response(query.id, query.op_code);
    response.queries.clone_from(&query.queries);
    response.metadata.recursion_available = true;
    response.metadata.response_code = ResponseCode::NXDomain;
    for question in &query.queries {
        for (name, data) in zone.iter().filter(|(name, _)| *name == question.name) {
            response.metadata.response_code = ResponseCode::NoError;
            if data.record_type() == question.query_type {
                response.add_answer(rr::Record::from_rdata(name.clone(), 60, data.clone()));
            }
        }
    }
    response
}

/// Encodes a response. One that is too long for the client's datagrams is truncated, even within a
/// record.
pub(crate) fn encode(query: &Message, response: &Message, is_udp: bool) -> Vec<u8> {
    let size_max = usize::from(if is_udp { query.max_payload() } else { u16::MAX });
    let mut response = response.clone();
    response.metadata.truncation |= response.to_vec().is_ok_and(|bytes| bytes.len() > size_max);
    let mut bytes = response.to_vec().unwrap_or_default();
    bytes.truncate(size_max);
    bytes
}

/// Calls `bind` until the port that the kernel picks for its first socket is free for its others,
/// too.
pub(crate) fn on_free_port<T>(bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    const ATTEMPTS: usize = 100;
    for _ in 1..ATTEMPTS {
        match bind() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            result => return result,
        }
    }
    bind()
}

/// The same port for UDP and TCP.
pub(crate) struct Ports {
    pub(crate) address: SocketAddr,
    udp: UdpSocket,
    tcp: TcpListener,
}

impl Ports {
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        let tcp = TcpListener::bind(address)?;
        let address = tcp.local_addr()?;
        Ok(Self { address, udp: UdpSocket::bind(address)?, tcp })
    }

    /// Responds to each query with the messages from `reply`, which gets the query and whether it
    /// arrived over UDP.
    pub(crate) fn serve(
        self,
        reply: impl Fn(&Message, bool) -> Vec<Vec<u8>> + Send + Sync + 'static,
    ) {
        let reply = Arc::new(move |query: &[u8], is_udp| {
            Message::from_vec(query).map(|query| reply(&query, is_udp)).unwrap_or_default()
        });
        let tcp_reply = Arc::clone(&reply);
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((len, client)) = self.udp.recv_from(&mut query) {
                for message in reply(&query[..len], true) {
                    let _ = self.udp.send_to(&message, client);
                }
            }
        });
        thread::spawn(move || {
            for stream in self.tcp.incoming().flatten() {
                let _ = serve_stream(stream, |query| tcp_reply(query, false));
            }
        });
    }
}

fn serve_stream(mut stream: TcpStream, reply: impl Fn(&[u8]) -> Vec<Vec<u8>>) -> io::Result<()> {
    let mut len = [0; 2];
    stream.read_exact(&mut len)?;
    let mut query = vec![0; usize::from(u16::from_be_bytes(len))];
    stream.read_exact(&mut query)?;
    for message in reply(&query) {
        let len = u16::try_from(message.len()).map_err(io::Error::other)?;
        stream.write_all(&[&len.to_be_bytes(), &message[..]].concat())?;
    }
    Ok(())
}

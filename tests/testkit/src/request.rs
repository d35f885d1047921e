//! Requests over HTTP/1.1, written by hand.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use crate::PATIENCE;

/// Sends the text of a request, and reads the response until the server closes the connection.
pub fn exchange(
    address: impl ToSocketAddrs,
    request: &str,
    timeout: Duration,
) -> io::Result<String> {
    let address = address.to_socket_addrs()?.next().ok_or(io::ErrorKind::InvalidInput)?;
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(request.as_bytes())?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

/// Sends a request without a body, such as `GET /health`, and returns the response's status and
/// body.
pub fn http(address: impl ToSocketAddrs, request: &str) -> (u16, String) {
    http_with(address, request, "", "")
}

/// Like [`http()`], with more header lines and a body.
pub fn http_with(
    address: impl ToSocketAddrs,
    request: &str,
    headers: &str,
    body: &str,
) -> (u16, String) {
    let head =
        format!("Host: etcd\r\nConnection: close\r\n{headers}Content-Length: {}", body.len());
    let text = exchange(address, &format!("{request} HTTP/1.1\r\n{head}\r\n\r\n{body}"), PATIENCE);
    let text = text.unwrap_or_else(|error| panic!("no response to {request}: {error}"));
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), body.to_owned())
}

//! Requests over HTTP/1.1, written by hand.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};

use crate::PATIENCE;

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
    let mut stream = TcpStream::connect(address).expect("connect");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
    let head =
        format!("Host: etcd\r\nConnection: close\r\n{headers}Content-Length: {}", body.len());
    write!(stream, "{request} HTTP/1.1\r\n{head}\r\n\r\n{body}").expect("send");
    let mut text = String::new();
    if let Err(error) = stream.read_to_string(&mut text) {
        panic!("waited in vain for the response to {request}: {error}");
    }
    let (head, body) = text.split_once("\r\n\r\n").expect("a head");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), body.to_owned())
}

//! Asks an HTTP proxy for a tunnel.
//!
//! No error quotes a response, since a proxy may repeat the request with its password.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

const HEAD_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 100;

/// Asks a proxy for a tunnel to `address`.
pub(super) async fn connect(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    address: &str,
    authorization: Option<&str>,
) -> io::Result<()> {
    match request(stream, address, authorization).await? {
        200..300 => Ok(()),
        // Some proxies use 401 for a wrong password.
        status @ (401 | 407) => Err(io::Error::other(format!(
            "status {status}: the user or password is missing or wrong"
        ))),
        status => Err(io::Error::other(format!("status {status} in response to CONNECT"))),
    }
}

/// Sends `CONNECT`, and returns the status of the response.
async fn request(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    host: &str,
    authorization: Option<&str>,
) -> io::Result<u16> {
    let authorization = authorization.map(|value| format!("Proxy-Authorization: {value}\r\n"));
    let request = format!(
        "CONNECT {host} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: quorate/{}\r\n{}\r\n",
        env!("CARGO_PKG_VERSION"),
        authorization.unwrap_or_default()
    );
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    // The head is read byte by byte, because what follows it belongs to the caller.
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        head.push(stream.read_u8().await?);
        if head.len() > HEAD_BYTES_MAX || head.iter().zip(b"HTTP/").any(|(a, b)| a != b) {
            return Err(not_http());
        }
    }
    status(&head).ok_or_else(not_http)
}

fn status(head: &[u8]) -> Option<u16> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let mut parser = httparse::ParserConfig::default();
    parser.allow_multiple_spaces_in_response_status_delimiters(true);
    parser.ignore_invalid_headers_in_responses(true).parse_response(&mut response, head).ok()?;
    response.code
}

fn not_http() -> io::Error {
    io::Error::other("the response is not valid HTTP/1")
}

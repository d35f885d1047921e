//! The HTTP/1.1 exchanges that come before the caller's own use of a connection.
//!
//! No error quotes a response, since a proxy may repeat the request with its password.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

const HEAD_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 100;
const BODY_BYTES_MAX: u64 = 4 << 10;

/// The response to [`Route::probe`](super::Route::probe).
#[non_exhaustive]
pub struct ProbeResponse {
    /// The status code.
    pub status: u16,
    /// The beginning of the body, with its transfer coding.
    pub body: Vec<u8>,
    /// Whether the connection can carry another request.
    pub is_reusable: bool,
}

impl std::fmt::Debug for ProbeResponse {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProbeResponse").field("status", &self.status).finish_non_exhaustive()
    }
}

struct Head {
    status: u16,
    content_length: Option<u64>,
    closes: bool,
}

/// Asks a proxy for a tunnel to `address`.
pub(super) async fn connect(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    address: &str,
    authorization: Option<&str>,
) -> io::Result<()> {
    match request(stream, &format!("CONNECT {address}"), address, authorization).await?.status {
        200..300 => Ok(()),
        // Some proxies use 401 for a wrong password.
        status @ (401 | 407) => Err(io::Error::other(format!(
            "status {status}: the user or password is missing or wrong"
        ))),
        status => Err(io::Error::other(format!("status {status} in response to CONNECT"))),
    }
}

pub(super) async fn get(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    target: &str,
    address: &str,
    authorization: Option<&str>,
) -> io::Result<ProbeResponse> {
    let head = request(stream, &format!("GET {target}"), address, authorization).await?;
    let mut body = Vec::new();
    if let Some(length) = head.content_length {
        stream.take(length.min(BODY_BYTES_MAX)).read_to_end(&mut body).await?;
    } else {
        body.reserve(1 << 10);
        stream.take(BODY_BYTES_MAX).read_buf(&mut body).await?;
    }
    let is_reusable = !head.closes && head.content_length == Some(body.len() as u64);
    Ok(ProbeResponse { status: head.status, body, is_reusable })
}

async fn request(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    method_and_target: &str,
    host: &str,
    authorization: Option<&str>,
) -> io::Result<Head> {
    let authorization = authorization.map(|value| format!("Proxy-Authorization: {value}\r\n"));
    let request = format!(
        "{method_and_target} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: quorate/{}\r\n{}\r\n",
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
    parse(&head).ok_or_else(not_http)
}

fn parse(head: &[u8]) -> Option<Head> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let mut parser = httparse::ParserConfig::default();
    parser.allow_multiple_spaces_in_response_status_delimiters(true);
    parser.ignore_invalid_headers_in_responses(true).parse_response(&mut response, head).ok()?;
    let header = |name: &str| {
        let header = response.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        str::from_utf8(header?.value).ok()
    };
    Some(Head {
        status: response.code?,
        content_length: header("content-length").and_then(|length| length.parse().ok()),
        closes: response.version == Some(0)
            || header("connection").is_some_and(|value| value.eq_ignore_ascii_case("close")),
    })
}

fn not_http() -> io::Error {
    io::Error::other("the response is not valid HTTP/1")
}

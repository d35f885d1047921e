//! gofail's HTTP interface, which lists, sets and removes the terms of failpoints.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use crate::names::names;
use crate::point::{RESPONSE_LOCK, SetError, Status, parse_list, set, status, unset};

/// Limits on the headers and the body of a request, in bytes.
const HEAD_MAX: usize = 16 << 10;
const BODY_MAX: usize = 1 << 20;

/// How long a read from a client may wait for data.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Listens on `address` and serves requests on threads of its own until the process exits.
pub(crate) fn serve(address: &str) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    thread::Builder::new().name("failpoints".to_owned()).spawn(move || {
        for stream in listener.incoming().flatten() {
            // Each connection has a thread, so that a slow client does not delay others.
            drop(thread::Builder::new().spawn(move || drop(serve_connection(stream))));
        }
    })?;
    Ok(())
}

/// Reads one request and responds to it. Each connection serves one request.
fn serve_connection(mut stream: TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    let Some(request) = Request::read(&mut stream)? else {
        return stream.write_all(Response::text(400, "malformed request").to_bytes().as_slice());
    };
    // A `panic` failpoint waits for this lock before it terminates the process, so that the
    // response is sent first.
    let _guard = RESPONSE_LOCK.lock();
    let response = handle(&request);
    stream.write_all(&response.to_bytes())?;
    stream.flush()?;
    stream.shutdown(Shutdown::Write)
}

#[derive(Debug)]
struct Request {
    method: String,
    target: String,
    body: String,
}

impl Request {
    /// Reads a request; `None` if it is malformed or too long.
    fn read(stream: &mut impl Read) -> io::Result<Option<Self>> {
        let mut bytes = Vec::new();
        loop {
            let mut headers = [httparse::EMPTY_HEADER; 32];
            let mut head = httparse::Request::new(&mut headers);
            match head.parse(&bytes) {
                Ok(httparse::Status::Complete(head_len)) => {
                    let method = head.method.unwrap_or("");
                    let target = head.path.unwrap_or("");
                    let method = method.to_owned();
                    let target = target.to_owned();
                    let Some(body_len) = body_len(head.headers) else { return Ok(None) };
                    let Some(body) = read_body(stream, bytes.split_off(head_len), body_len)? else {
                        return Ok(None);
                    };
                    return Ok(Some(Self { method, target, body }));
                }
                Ok(httparse::Status::Partial) if bytes.len() < HEAD_MAX => {
                    if read_some(stream, &mut bytes)? == 0 {
                        return Ok(None);
                    }
                }
                Ok(httparse::Status::Partial) | Err(_) => return Ok(None),
            }
        }
    }
}

/// The length of the request's body; `None` if it is chunked, malformed or too long.
fn body_len(headers: &[httparse::Header<'_>]) -> Option<usize> {
    let find = |name: &str| headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
    if find("transfer-encoding").is_some() {
        return None;
    }
    let Some(header) = find("content-length") else { return Some(0) };
    let len: usize = std::str::from_utf8(header.value).ok()?.trim().parse().ok()?;
    if len <= BODY_MAX { Some(len) } else { None }
}

fn read_body(stream: &mut impl Read, mut body: Vec<u8>, len: usize) -> io::Result<Option<String>> {
    while body.len() < len {
        if read_some(stream, &mut body)? == 0 {
            return Ok(None);
        }
    }
    body.truncate(len);
    Ok(String::from_utf8(body).ok())
}

fn read_some(stream: &mut impl Read, bytes: &mut Vec<u8>) -> io::Result<usize> {
    let mut chunk = [0; 4096];
    let read = stream.read(&mut chunk)?;
    bytes.extend_from_slice(chunk.get(..read).unwrap_or_default());
    Ok(read)
}

#[derive(Debug, PartialEq, Eq)]
struct Response {
    status: u16,
    body: String,
}

impl Response {
    fn text(status: u16, text: impl std::fmt::Display) -> Self {
        Self { status, body: format!("{text}\n") }
    }

    fn no_content() -> Self {
        Self { status: 204, body: String::new() }
    }

    fn to_bytes(&self) -> Vec<u8> {
        let reason = match self.status {
            200 => "OK",
            204 => "No Content",
            400 => "Bad Request",
            404 => "Not Found",
            405 => "Method Not Allowed",
            _ => "Internal Server Error",
        };
        let allow = if self.status == 405 { "Allow: PUT\r\n" } else { "" };
        let length = match self.status {
            204 => String::new(),
            _ => format!(
                "Content-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n",
                self.body.len()
            ),
        };
        let status = self.status;
        let body = &self.body;
        format!("HTTP/1.1 {status} {reason}\r\n{allow}{length}Connection: close\r\n\r\n{body}")
            .into_bytes()
    }
}

fn handle(request: &Request) -> Response {
    let Some(key) = request.target.strip_prefix('/') else {
        return Response::text(400, "malformed request URI");
    };
    match request.method.as_str() {
        "PUT" => put(key, &request.body),
        "GET" if key.is_empty() => {
            let line = |name| {
                let terms = status(name).map(|status| status.terms).unwrap_or_default();
                format!("{name}={terms}\n")
            };
            Response { status: 200, body: names().map(line).collect() }
        }
        "GET" => match key.strip_suffix("/count") {
            Some(name) => count(name),
            None => match status(key) {
                Ok(Status { terms, .. }) => Response::text(200, terms),
                Err(err) => Response::text(404, format_args!("failed to GET: {err}")),
            },
        },
        "DELETE" => match unset(key) {
            Ok(()) => Response::no_content(),
            Err(err) => Response::text(400, format_args!("failed to delete failpoint {err}")),
        },
        _ => Response::text(405, "Method not allowed"),
    }
}

fn count(name: &str) -> Response {
    match status(name) {
        Ok(Status { executions, .. }) => Response { status: 200, body: executions.to_string() },
        Err(err @ SetError::NoSuchPoint) => {
            Response::text(404, format_args!("failed to GET: {err}"))
        }
        Err(err) => Response::text(500, format_args!("failed to GET: {err}")),
    }
}

/// Sets one failpoint, or several if the name is `failpoints`.
fn put(key: &str, body: &str) -> Response {
    let points = if key.eq_ignore_ascii_case("failpoints") {
        match parse_list(body) {
            Ok(points) => points,
            Err(err) => return Response::text(400, format_args!("fail to parse failpoint: {err}")),
        }
    } else {
        vec![(key.to_owned(), body.to_owned())]
    };
    for (name, terms) in points {
        if let Err(err) = set(&name, &terms) {
            return Response::text(400, format_args!("fail to set failpoint: {err}"));
        }
    }
    Response::no_content()
}

//! Reads the `ClientHello`, even if rustls rejects its server name (SNI).
//!
//! Go's server accepts any bytes as the server name, and clients send `host:port`, the name of a
//! Unix socket, or a host name such as `node.1`. rustls ends the handshake unless the name is a DNS
//! name or an address, and has no option for this.
//!
//! The server name is not used here, so such a `ClientHello` is given to rustls again, with the
//! type of the name's extension swapped for one that rustls ignores. [`super::transcript`] swaps it
//! back wherever the `ClientHello` is hashed, so both sides still authenticate the bytes that were
//! sent. Other handshakes use none of this.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::server::Accepted;
use rustls::{HandshakeKind, NamedGroup, PeerMisbehaved, ServerConfig, ServerConnection};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, ReadBuf};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor};

use super::{HANDSHAKE_RECORD_TYPE, Socket};

/// The type of a `ClientHello` among the handshake messages.
const CLIENT_HELLO: u8 = 1;
/// The type of the extension with the server name, and a type from the range for private use.
const SNI_EXTENSION: [u8; 2] = [0, 0];
const IGNORED_EXTENSION: [u8; 2] = [0xff, 0x5e];
/// The type of the extension with the groups for the key exchange.
const GROUPS_EXTENSION: [u8; 2] = [0, 10];
/// The limits of rustls for a `ClientHello` and for the contents of a record.
const HELLO_BYTES_MAX: usize = 1 << 16;
const RECORD_BYTES_MAX: usize = 1 << 14;
/// The longest part of a server name that is logged.
const NAME_BYTES_MAX: usize = 255;

/// A client's first message.
pub(super) enum Hello {
    Valid(Box<Accepted>),
    /// rustls rejects the server name. These are all bytes that were read.
    InvalidSni(Vec<u8>),
}

/// Reads the `ClientHello`. If it is invalid, the client gets an alert.
pub(super) async fn read(socket: &mut impl Socket) -> io::Result<Hello> {
    let mut duplex =
        tokio::io::join(Recorder { socket: &mut *socket, bytes: Vec::new() }, Vec::new());
    let error = match LazyConfigAcceptor::new(Default::default(), &mut duplex).await {
        Ok(start) => return Ok(Hello::Valid(Box::new(start.accepted))),
        Err(error) => error,
    };
    let (Recorder { bytes, .. }, alert) = duplex.into_inner();
    let invalid_sni = rustls::Error::from(PeerMisbehaved::ServerNameMustContainOneHostName);
    if error.get_ref().and_then(|cause| cause.downcast_ref()) == Some(&invalid_sni) {
        return Ok(Hello::InvalidSni(bytes));
    }
    // The client may have disconnected already.
    let _ = socket.write_all(&alert).await;
    Err(error)
}

/// The groups that the client offers in the bytes of [`Hello::InvalidSni`].
pub(super) async fn offered_groups(mut received: &[u8]) -> Option<Vec<NamedGroup>> {
    let mut hello = Vec::new();
    while !is_complete(&hello) {
        hello.extend(read_record(&mut received).await.ok()?.1);
    }
    let mut all = extensions(&hello)?.into_iter().filter_map(|extension| hello.get(extension));
    // The list follows the type and two lengths.
    let list = all.find(|extension| extension.starts_with(&GROUPS_EXTENSION))?.get(6..)?;
    Some(list.as_chunks().0.iter().map(|group| u16::from_be_bytes(*group).into()).collect())
}

/// Performs the handshake that began with the bytes of [`Hello::InvalidSni`]. `config` must be one
/// of [`super::transcript`].
pub(super) async fn accept_invalid_sni<S: Socket>(
    mut socket: S,
    mut received: &[u8],
    config: Arc<ServerConfig>,
    server_name: &mut String,
) -> io::Result<TlsStream<S>> {
    let mut connection = ServerConnection::new(Arc::clone(&config)).map_err(io::Error::other)?;
    // A client sends a second `ClientHello` after a `HelloRetryRequest`.
    for _ in 0..2 {
        let mut hello = Vec::new();
        while !is_complete(&hello) {
            let (header, body) = read_record(&mut (&mut received).chain(&mut socket)).await?;
            if header[0] != HANDSHAKE_RECORD_TYPE {
                feed(&mut connection, &[&header[..], &body].concat(), &mut socket).await?;
            } else if body.is_empty() || hello.len() + body.len() > HELLO_BYTES_MAX {
                return Err(io::Error::other("tls: invalid length of the client's hello"));
            } else {
                hello.extend(body);
            }
        }
        *server_name = name(&hello).unwrap_or_default();
        swap_sni_extension_type(&mut hello);
        for part in hello.chunks(RECORD_BYTES_MAX) {
            let length = u16::try_from(part.len()).unwrap_or(u16::MAX).to_be_bytes();
            let record = [&[HANDSHAKE_RECORD_TYPE, 3, 3][..], &length, part].concat();
            feed(&mut connection, &record, &mut socket).await?;
        }
        if connection.handshake_kind() != Some(HandshakeKind::FullWithHelloRetryRequest) {
            break;
        }
    }
    feed(&mut connection, received, &mut socket).await?;
    TlsAcceptor::from(config).accept_with(socket, |new| *new = connection).await
}

async fn read_record(source: &mut (impl AsyncRead + Unpin)) -> io::Result<([u8; 5], Vec<u8>)> {
    let mut header = [0; 5];
    source.read_exact(&mut header).await?;
    let mut body = vec![0; from_big_endian(&header[3..])];
    source.read_exact(&mut body).await?;
    Ok((header, body))
}

/// Feeds bytes to rustls, and sends its response or alert.
async fn feed(
    connection: &mut ServerConnection,
    mut bytes: &[u8],
    socket: &mut impl Socket,
) -> io::Result<()> {
    while !bytes.is_empty() {
        if connection.read_tls(&mut bytes)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let processed = connection.process_new_packets();
        let mut response = Vec::new();
        while connection.wants_write() {
            connection.write_tls(&mut response)?;
        }
        let sent = socket.write_all(&response).await;
        processed.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        sent?;
    }
    Ok(())
}

/// Swaps the types [`SNI_EXTENSION`] and [`IGNORED_EXTENSION`] among the extensions, if `messages`
/// begin with a `ClientHello`. A second call restores the bytes, whatever they are.
pub(super) fn swap_sni_extension_type(messages: &mut [u8]) {
    for extension in extensions(messages).unwrap_or_default() {
        match messages.get_mut(extension).and_then(<[u8]>::first_chunk_mut) {
            Some(kind @ &mut SNI_EXTENSION) => *kind = IGNORED_EXTENSION,
            Some(kind @ &mut IGNORED_EXTENSION) => *kind = SNI_EXTENSION,
            _ => {}
        }
    }
}

fn name(hello: &[u8]) -> Option<String> {
    let mut all = extensions(hello)?.into_iter().filter_map(|extension| hello.get(extension));
    // The name follows the type, two lengths, the kind of name, and its own length.
    let name = all.find(|extension| extension.starts_with(&SNI_EXTENSION))?.get(9..)?;
    Some(String::from_utf8_lossy(name.get(..NAME_BYTES_MAX).unwrap_or(name)).into_owned())
}

/// Where the extensions of a `ClientHello` are, each with its type and length; `None` if it is
/// another message or malformed.
fn extensions(messages: &[u8]) -> Option<Vec<Range<usize>>> {
    // Returns the end of a field that begins with a length of `width` bytes.
    let end_of_field = |offset: usize, width: usize| {
        Some(offset + width + from_big_endian(messages.get(offset..offset + width)?))
    };
    if messages.first() != Some(&CLIENT_HELLO) {
        return None;
    }
    // The header, the version and the random number take 38 bytes. Session ID, suites and
    // compression follow.
    let extensions_start = end_of_field(end_of_field(end_of_field(38, 1)?, 2)?, 1)?;
    let mut offset = extensions_start + 2;
    let end = end_of_field(extensions_start, 2)?;
    let mut ranges = Vec::new();
    while offset < end {
        let next = end_of_field(offset + 2, 2)?;
        ranges.push(offset..next);
        offset = next;
    }
    Some(ranges)
}

fn is_complete(message: &[u8]) -> bool {
    message.get(1..4).is_some_and(|length| message.len() >= 4 + from_big_endian(length))
}

fn from_big_endian(big_endian: &[u8]) -> usize {
    big_endian.iter().fold(0, |from_big_endian, byte| from_big_endian << 8 | usize::from(*byte))
}

/// Keeps a copy of what is read. rustls stops reading at its limit for a `ClientHello`, which also
/// bounds the copy.
struct Recorder<'a, S> {
    socket: &'a mut S,
    bytes: Vec<u8>,
}

impl<S: Socket> AsyncRead for Recorder<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut *self.socket).poll_read(cx, buffer))?;
        self.bytes.extend_from_slice(buffer.filled().get(before..).unwrap_or_default());
        Poll::Ready(Ok(()))
    }
}

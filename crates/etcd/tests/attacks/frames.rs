//! HTTP/2 frames as bytes, for clients that break its rules.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use prost::Message;
use testkit::PATIENCE;

pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const PRIORITY: u8 = 2;
const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;

pub(crate) const ACK: u8 = 1;
pub(crate) const END_STREAM: u8 = 1;
pub(crate) const END_HEADERS: u8 = 4;
pub(crate) const PADDED: u8 = 8;

pub(crate) const INITIAL_WINDOW_SIZE: u16 = 4;
/// How long to go on writing to a server that does not read.
const WRITE_TIMEOUT: Duration = Duration::from_millis(300);

pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("small").to_be_bytes();
    let mut bytes = length[1..].to_vec();
    bytes.extend([kind, flags]);
    bytes.extend(stream.to_be_bytes());
    bytes.extend(payload);
    bytes
}

pub(crate) fn settings(parameters: &[(u16, u32)]) -> Vec<u8> {
    let parameter =
        |(key, value): &(u16, u32)| [&key.to_be_bytes()[..], &value.to_be_bytes()].concat();
    frame(SETTINGS, 0, 0, &parameters.iter().flat_map(parameter).collect::<Vec<u8>>())
}

pub(crate) fn window_update(stream: u32, by: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &by.to_be_bytes())
}

pub(crate) fn reset(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes())
}

/// A header block of literals that are not added to the table.
pub(crate) fn block(fields: &[(&str, &[u8])]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        block.push(0);
        for text in [name.as_bytes(), *value] {
            // Writes a length that may need more than its first seven bits.
            match text.len().checked_sub(127) {
                None => block.push(text.len() as u8),
                Some(mut rest) => {
                    block.push(127);
                    while rest >= 128 {
                        block.push(rest as u8 | 128);
                        rest >>= 7;
                    }
                    block.push(rest as u8);
                }
            }
            block.extend(text);
        }
    }
    block
}

/// The header block of an RPC, with additional fields.
pub(crate) fn head(method: &str, more: &[(&str, &[u8])]) -> Vec<u8> {
    let path = format!("/etcdserverpb.{method}");
    let fields: [(&str, &[u8]); 6] = [
        (":method", b"POST"),
        (":scheme", b"http"),
        (":authority", b"etcd"),
        (":path", path.as_bytes()),
        ("content-type", b"application/grpc"),
        ("te", b"trailers"),
    ];
    [block(&fields), block(more)].concat()
}

/// Starts an RPC.
pub(crate) fn call(stream: u32, method: &str) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, stream, &head(method, &[]))
}

/// A DATA frame with a gRPC message.
pub(crate) fn message(stream: u32, message: &impl Message, flags: u8) -> Vec<u8> {
    let message = message.encode_to_vec();
    let length = u32::try_from(message.len()).expect("small").to_be_bytes();
    frame(DATA, flags, stream, &[&[0], &length[..], &message].concat())
}

/// What a server has sent on a connection.
#[derive(Debug, Default)]
pub(crate) struct Received {
    /// The error code and debug data of its GOAWAY.
    pub(crate) go_away: Option<(u32, String)>,
    /// The different codes of its RST_STREAM frames.
    pub(crate) resets: Vec<u32>,
    /// The number of bytes in its DATA frames.
    pub(crate) data: usize,
}

impl Received {
    fn take(&mut self, kind: u8, payload: &[u8]) {
        let number =
            |at: usize| u32::from_be_bytes(payload[at..at + 4].try_into().expect("four bytes"));
        match kind {
            DATA => self.data += payload.len(),
            RST_STREAM if !self.resets.contains(&number(0)) => self.resets.push(number(0)),
            GOAWAY if self.go_away.is_none() => {
                let text = String::from_utf8_lossy(&payload[8..]).into_owned();
                self.go_away = Some((number(4), text));
            }
            _ => {}
        }
    }

    /// Reads everything until the server closes the connection.
    fn listen(mut socket: impl Read) -> Self {
        let mut received = Self::default();
        let mut bytes = Vec::new();
        let mut buffer = [0; 16 << 10];
        while let Ok(read @ 1..) = socket.read(&mut buffer) {
            bytes.extend(&buffer[..read]);
            let mut rest = &bytes[..];
            while let Some((head, after)) = rest.split_at_checked(9) {
                let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
                let Some((payload, after)) = after.split_at_checked(length) else { break };
                received.take(head[3], payload);
                rest = after;
            }
            let used = bytes.len() - rest.len();
            bytes.drain(..used);
        }
        received
    }
}

/// A connection of a hostile client.
pub(crate) struct Attacker {
    socket: TcpStream,
    listener: Option<JoinHandle<Received>>,
    /// Whether the server accepts no more bytes.
    pub(crate) has_ended: bool,
    pub(crate) frames: u64,
    pub(crate) bytes: u64,
}

impl Attacker {
    /// Connects and sends nothing.
    pub(crate) fn without_preface(address: &str) -> Self {
        let socket = TcpStream::connect(address).expect("connect");
        socket.set_nodelay(true).expect("TCP");
        socket.set_write_timeout(Some(WRITE_TIMEOUT)).expect("a timeout");
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        Self { socket, listener: None, has_ended: false, frames: 0, bytes: 0 }
    }

    /// Connects, sends these settings, and reads all responses.
    pub(crate) fn with_preface(address: &str, parameters: &[(u16, u32)]) -> Self {
        let mut attacker = Self::without_reading(address, parameters);
        attacker.listen();
        attacker
    }

    /// Like [`Attacker::with_preface`], but reads nothing.
    pub(crate) fn without_reading(address: &str, parameters: &[(u16, u32)]) -> Self {
        let mut attacker = Self::without_preface(address);
        attacker.send(&[PREFACE, &settings(parameters)].concat());
        attacker
    }

    /// Waits even if the server does not read for a while, so that everything arrives.
    pub(crate) fn extend_timeout(&self) {
        self.socket.set_write_timeout(Some(PATIENCE)).expect("a timeout");
    }

    fn listen(&mut self) {
        let socket = self.socket.try_clone().expect("a descriptor");
        self.listener = Some(thread::spawn(move || Received::listen(socket)));
    }

    /// Sends one frame, or a few.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        if !self.has_ended {
            self.has_ended = self.socket.write_all(bytes).is_err();
            self.bytes += bytes.len() as u64;
            self.frames += 1;
        }
    }

    /// Sends frames again and again, up to this many times or until the server accepts no more.
    pub(crate) fn flood(&mut self, times: u32, mut bytes: impl FnMut(u32) -> Vec<u8>) {
        const AT_ONCE: u32 = 64;
        for start in (0..times).step_by(AT_ONCE as usize) {
            let end = times.min(start + AT_ONCE);
            let batch: Vec<Vec<u8>> = (start..end).map(&mut bytes).collect();
            self.send(&batch.concat());
            self.frames += u64::from(end - start - 1);
            if self.has_ended {
                return;
            }
        }
    }

    pub(crate) fn read_exact(&mut self, buffer: &mut [u8]) {
        self.socket.read_exact(buffer).expect("something to read");
    }

    /// Reads the next frame of the server: kind, stream and payload.
    pub(crate) fn next_frame(&mut self) -> (u8, u32, Vec<u8>) {
        let mut head = [0; 9];
        self.read_exact(&mut head);
        let [l0, l1, l2, kind, _, stream @ ..] = head;
        let mut payload = vec![0; u32::from_be_bytes([0, l0, l1, l2]) as usize];
        self.read_exact(&mut payload);
        (kind, u32::from_be_bytes(stream), payload)
    }

    /// Closes the sending side of the connection.
    pub(crate) fn end_input(&self) {
        let _ = self.socket.shutdown(Shutdown::Write);
    }

    /// Closes the connection gracefully, and returns what the server has sent.
    pub(crate) fn close(mut self) -> Received {
        if self.listener.is_none() {
            self.listen();
        }
        self.end_input();
        self.listener.take().expect("set above").join().expect("the listener")
    }
}

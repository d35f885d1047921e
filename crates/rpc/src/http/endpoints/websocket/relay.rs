//! Passes messages between an open WebSocket and the gateway.

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::http::endpoints::io::Buffers;
use crate::http::gateway::error_line;
use crate::task::reservation::TOO_MANY_INCOMPLETE;

const READ_BYTES: usize = 4096;
/// The header of a client's ping, pong or close.
const CONTROL_HEADER_BYTES: usize = 6;
/// The buffers that may hold a message: the library's buffer, the relay itself, and the queue to
/// the gateway.
const MESSAGE_COPIES: usize = 3;

/// Sends each message of the client to `requests` as a line, and each of `responses` to the client,
/// until either side has ended. A message of more than `max_message_bytes` bytes is an error.
pub(super) async fn run(
    io: impl AsyncRead + AsyncWrite + Unpin,
    max_message_bytes: usize,
    buffers: &Buffers,
    requests: mpsc::Sender<Bytes>,
    responses: mpsc::Receiver<Bytes>,
) -> Result<(), Error> {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BYTES)
        .max_frame_size(Some(max_message_bytes))
        .max_message_size(Some(max_message_bytes));
    let mut socket = WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await;
    tokio::select! {
        biased;
        () = buffers.input_revoked() => {}
        result = relay_messages(&mut socket, buffers, requests, responses) => return result,
    }
    // The caller drops this future if the socket does not take the message at once.
    socket.send(Message::text(error_line(&TOO_MANY_INCOMPLETE).trim_end())).await
}

async fn relay_messages(
    socket: &mut WebSocketStream<impl AsyncRead + AsyncWrite + Unpin>,
    buffers: &Buffers,
    requests: mpsc::Sender<Bytes>,
    mut responses: mpsc::Receiver<Bytes>,
) -> Result<(), Error> {
    let mut pending_line: Option<Bytes> = None;
    loop {
        tokio::select! {
            permit = requests.reserve(), if pending_line.is_some() => {
                // An error means that the gateway has stopped reading, but its response may still
                // be to come.
                if let (Ok(permit), Some(line)) = (permit, pending_line.take()) {
                    permit.send(line);
                }
            }
            line = responses.recv() => match line {
                Some(line) => socket.send(Message::Text(line.try_into()?)).await?,
                None => return Ok(()),
            },
            message = socket.next(), if pending_line.is_none() => match message.transpose()? {
                Some(message @ (Message::Text(_) | Message::Binary(_))) => {
                    buffers.on_consumed(MESSAGE_COPIES);
                    pending_line = Some([&message.into_data()[..], b"\n"].concat().into());
                }
                // The library queues the response to a ping or a close. The flush keeps responses
                // from piling up.
                Some(control) => {
                    buffers.on_dropped(CONTROL_HEADER_BYTES + control.len());
                    socket.flush().await?;
                }
                None => return Ok(()),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio_tungstenite::tungstenite::error::ProtocolError;

    use super::*;

    /// Encodes a frame as a client does, with a mask.
    fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
        const MASK: [u8; 4] = [1, 2, 3, 4];
        let mut frame = vec![first, 0xff];
        frame.extend((payload.len() as u64).to_be_bytes());
        frame.extend(MASK);
        frame.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        frame
    }

    struct Relayed {
        result: Result<(), Error>,
        to_gateway: Vec<Bytes>,
        to_client: Vec<u8>,
    }

    fn relay(input: &[u8], max: usize) -> Relayed {
        let (requests, mut lines) = mpsc::channel(100);
        let (_gateway, responses) = mpsc::channel(1);
        let mut to_client = Vec::new();
        let io = tokio::io::join(input, &mut to_client);
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().build().expect("a runtime");
        let buffers = Buffers::new(&mpsc::unbounded_channel().0);
        let relaying = run(io, max, &buffers, requests, responses);
        let result = runtime.block_on(testkit::in_time("the relay to end", relaying));
        let to_gateway = std::iter::from_fn(|| lines.try_recv().ok()).collect();
        Relayed { result, to_gateway, to_client }
    }

    #[test]
    fn fragments_are_joined_and_control_frames_are_answered() {
        let input = [
            masked(0x81, b"hello"),
            masked(0x01, b"a"),
            masked(0x89, b"ping"),
            masked(0x80, b"b"),
            masked(0x8a, b""),
            masked(0x88, b"\x03\xe8"),
        ];
        let relayed = relay(&input.concat(), 10);
        relayed.result.expect("a clean end");
        assert_eq!(relayed.to_gateway, ["hello\n", "ab\n"]);
        assert_eq!(relayed.to_client, b"\x8a\x04ping\x88\x02\x03\xe8");
    }

    #[test]
    fn frames_that_break_the_rules_are_rejected() {
        use tokio_tungstenite::tungstenite::protocol::frame::coding::Data;
        let nested = [masked(0x01, b"1"), masked(0x81, b"2")].concat();
        for (input, expected) in [
            (b"\x81\x01x".to_vec(), ProtocolError::UnmaskedFrameFromClient),
            (masked(0xc1, b"x"), ProtocolError::NonZeroReservedBits),
            (masked(0x83, b"x"), ProtocolError::InvalidOpcode(3)),
            (masked(0x80, b"x"), ProtocolError::UnexpectedContinueFrame),
            (masked(0x09, b"x"), ProtocolError::FragmentedControlFrame),
            (masked(0x89, &[0; 126]), ProtocolError::ControlFrameTooBig),
            (nested, ProtocolError::ExpectedFragment(Data::Text)),
        ] {
            let result = relay(&input, 1000).result;
            assert!(matches!(&result, Err(Error::Protocol(e)) if *e == expected), "{result:?}");
        }
    }

    #[test]
    fn long_messages_are_rejected() {
        let chunks = [masked(0x01, b"123456"), masked(0x80, b"12345")].concat();
        let endless = [&[0x81][..], &[0xff; 13]].concat();
        for input in [masked(0x81, &[b'x'; 11]), chunks, endless] {
            let result = relay(&input, 10).result;
            assert!(matches!(result, Err(Error::Capacity(_))), "{result:?}");
        }
    }

    proptest! {
        #[test]
        fn a_message_at_the_limit_arrives(payload in prop::collection::vec(any::<u8>(), 0..70_000)) {
            let relayed = relay(&masked(0x82, &payload), payload.len());
            prop_assert_eq!(relayed.to_gateway, [[&payload[..], b"\n"].concat()]);
        }

        #[test]
        fn arbitrary_bytes_never_exceed_the_limit(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(relay(&bytes, 100).to_gateway.iter().all(|line| line.len() <= 101));
        }
    }
}

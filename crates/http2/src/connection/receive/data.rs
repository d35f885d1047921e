//! DATA frames. Their content is delivered as it arrives, and counts against the windows.

use super::{FrameEvent, FrameResult, RECEIVED_FRAME_REFUND, protocol_error};
use crate::{
    Error, ErrorCode,
    connection::{Connection, Side},
    frame::{FrameHeader, flag},
    streams::CloseCause,
};

#[derive(Clone, Copy, Debug)]
pub(super) struct DataFrame {
    stream: u32,
    /// Bytes of the payload that have not arrived yet, including padding.
    remaining: usize,
    padding: usize,
    /// The byte with the padding's length has not arrived yet.
    awaits_pad_length: bool,
    /// The end of the stream has not been reported yet.
    end: bool,
    /// The data is dropped, because its stream is closed or was just reset.
    discard: bool,
}

/// The result of one step in reading a DATA frame.
pub(super) enum DataStep<'i> {
    Event(FrameEvent<'i>),
    Continue,
    NeedInput,
}

#[expect(private_bounds, reason = "sealed: the two sides are in this crate")]
impl<H: Side> Connection<H> {
    /// Handles the header of a DATA frame. The whole frame is charged to the windows at once.
    pub(super) fn start_data(&mut self, header: &FrameHeader) -> Result<(), Error> {
        let id = header.stream;
        if id.is_multiple_of(2) || id > self.last_stream_id {
            return Err(protocol_error("DATA on a stream that is not open"));
        }
        let padded = header.has(flag::PADDED);
        let end = header.has(flag::END_STREAM);
        if padded && header.length == 0 {
            return Err(Error::new(ErrorCode::FRAME_SIZE_ERROR, "DATA frame too short"));
        }
        self.recv_window.consume(header.length).map_err(|_| {
            Error::new(ErrorCode::FLOW_CONTROL_ERROR, "DATA exceeds the connection's window")
        })?;
        let error_code = match self.streams.find(id).map(|slot| self.streams.at(slot)) {
            Some(stream) if !stream.receiving => Some(ErrorCode::STREAM_CLOSED),
            Some(stream) if !stream.headers_received => Some(ErrorCode::PROTOCOL_ERROR),
            Some(stream) => match stream.recv_window.consume(header.length) {
                Ok(()) => None,
                Err(_) => Some(ErrorCode::FLOW_CONTROL_ERROR),
            },
            None => Some(self.closed_stream_error(id)),
        };
        match error_code {
            None if header.length == 0 && !end => self.charge_non_data_frames(1)?,
            None => self.non_data_frame_tokens.refund(RECEIVED_FRAME_REFUND),
            Some(ErrorCode::NO_ERROR) => self.charge_non_data_frames(1)?,
            Some(code) => self.fail_stream(id, code)?,
        }
        self.inbound.data = Some(DataFrame {
            stream: id,
            remaining: header.length,
            padding: 0,
            awaits_pad_length: padded,
            end,
            discard: error_code.is_some(),
        });
        Ok(())
    }

    /// The error for DATA on a closed stream. NO_ERROR if this side ended the stream, since the
    /// data was then in flight.
    fn closed_stream_error(&self, id: u32) -> ErrorCode {
        match H::close_cause(self, id) {
            CloseCause::Local => ErrorCode::NO_ERROR,
            CloseCause::Remote | CloseCause::Unknown => ErrorCode::STREAM_CLOSED,
        }
    }

    /// Delivers as much of the DATA frame as has arrived.
    pub(super) fn continue_data<'i>(
        &mut self,
        input: &mut &'i [u8],
    ) -> Result<DataStep<'i>, Error> {
        let Some(mut frame) = self.inbound.data else { return Ok(DataStep::Continue) };
        if frame.awaits_pad_length {
            let Some((&padding, rest)) = input.split_first() else {
                return Ok(DataStep::NeedInput);
            };
            *input = rest;
            self.read_padding(&mut frame, usize::from(padding))?;
        }
        let content_remaining = frame.remaining - frame.padding;
        let count = content_remaining.min(input.len());
        if content_remaining > 0 && count == 0 {
            self.inbound.data = Some(frame);
            return Ok(DataStep::NeedInput);
        }
        let (data, rest) = input.split_at(count);
        *input = rest;
        frame.remaining -= count;
        if count == content_remaining {
            let skipped = frame.padding.min(input.len());
            *input = input.split_at(skipped).1;
            frame.padding -= skipped;
            frame.remaining -= skipped;
        }
        let end = frame.end && count == content_remaining;
        frame.end &= !end;
        let done = frame.remaining == 0;
        self.inbound.data = if done { None } else { Some(frame) };
        if count == 0 && !end {
            return Ok(if done { DataStep::Continue } else { DataStep::NeedInput });
        }
        let event = self.deliver(&frame, data, end)?;
        Ok(event.map_or(DataStep::Continue, DataStep::Event))
    }

    /// Handles the length of the padding. The padding is returned to the peer's windows at once,
    /// since the application never sees it.
    fn read_padding(&mut self, frame: &mut DataFrame, padding: usize) -> Result<(), Error> {
        frame.awaits_pad_length = false;
        frame.remaining -= 1;
        if padding > frame.remaining {
            return Err(protocol_error("padding longer than its frame"));
        }
        frame.padding = padding;
        if frame.remaining == padding && !frame.end {
            self.charge_non_data_frames(3)?;
        }
        if !frame.discard {
            self.release_stream(frame.stream, padding as u32 + 1);
        }
        self.release_connection(padding as u32 + 1);
        Ok(())
    }

    fn deliver<'i>(&mut self, frame: &DataFrame, data: &'i [u8], end: bool) -> FrameResult<'i> {
        let id = frame.stream;
        let length = data.len() as u32;
        let target = if frame.discard { None } else { self.streams.get_mut(id) };
        let Some(stream) = target else {
            self.release_connection(length);
            return Ok(None);
        };
        if let Some(remaining) = stream.content_length_remaining {
            let remaining = remaining.checked_sub(u64::from(length));
            stream.content_length_remaining = remaining;
            if remaining.is_none() || end && remaining != Some(0) {
                self.release_connection(length);
                return self.fail_stream(id, ErrorCode::PROTOCOL_ERROR).map(|()| None);
            }
        }
        stream.receiving = !end;
        let lingers = stream.lingers;
        if lingers {
            self.release_connection(length);
        } else if stream.manual_release {
            stream.held_bytes += length;
        } else {
            self.release_stream(id, length);
            self.release_connection(length);
        }
        if end {
            H::on_end_received(self, id);
        }
        Ok(if lingers { None } else { Some(FrameEvent::Data { stream: id, data, end }) })
    }
}

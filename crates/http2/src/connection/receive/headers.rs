//! Header blocks: HEADERS and CONTINUATION frames, and their decoding.

use super::{FrameEvent, FrameResult, Inbound, protocol_error};
use crate::{
    Error, ErrorCode,
    connection::{Connection, Side},
    frame::{self, FRAME_SIZE_DEFAULT, FrameHeader, flag},
    header_list::{ListBuilder, ListError, ListKind},
    streams::CloseCause,
};

/// Longer blocks are not remembered, because they rarely repeat.
const CACHED_BLOCK_MAX: usize = 1024;

#[derive(Clone, Copy, Debug)]
pub(super) struct Continuation {
    pub(super) stream: u32,
    end: bool,
}

impl Inbound {
    /// Decodes a block into the headers or the trailers. Every block must be decoded, even if its
    /// stream is closed, because it can change the HPACK table.
    fn decode(
        &mut self,
        kind: ListKind,
        block: &[u8],
        list_max: usize,
    ) -> Result<Result<(), ListError>, Error> {
        let generation = self.decoder.generation();
        let is_head = kind != ListKind::Trailers;
        if is_head && self.cached_generation == Some(generation) && self.cached_block == block {
            return Ok(Ok(()));
        }
        let head = if is_head { &mut self.head } else { &mut self.trailers };
        let mut builder = ListBuilder::new(head, kind, list_max);
        self.decoder
            .decode(block, |field| builder.add(field))
            .map_err(|error| Error::new(ErrorCode::COMPRESSION_ERROR, error.0))?;
        let validity = builder.finish();
        if is_head {
            self.cached_generation = None;
            if validity.is_ok() && block.len() <= CACHED_BLOCK_MAX {
                self.cached_block.clear();
                self.cached_block.extend_from_slice(block);
                // If the block itself changed the table, this generation never returns, and the
                // next block is decoded.
                self.cached_generation = Some(generation);
            }
        }
        Ok(validity)
    }
}

#[expect(private_bounds, reason = "sealed: the two sides are in this crate")]
impl<H: Side> Connection<H> {
    pub(super) fn handle_headers<'i>(
        &mut self,
        header: &FrameHeader,
        payload: &[u8],
    ) -> FrameResult<'i> {
        if header.stream.is_multiple_of(2) {
            return Err(protocol_error("HEADERS on a stream that is not the client's"));
        }
        let fragment = frame::header_fragment(header, payload)?;
        let end = header.has(flag::END_STREAM);
        if header.has(flag::END_HEADERS) {
            return H::on_header_block(self, header.stream, end, fragment);
        }
        self.inbound.block.clear();
        self.inbound.block.extend_from_slice(fragment);
        self.inbound.continuation = Some(Continuation { stream: header.stream, end });
        Ok(None)
    }

    pub(super) fn handle_continuation<'i>(
        &mut self,
        header: &FrameHeader,
        payload: &[u8],
    ) -> FrameResult<'i> {
        self.charge_non_data_frames(1)?;
        // As in grpc-go, a block far beyond the limit on header lists is rejected before all of it
        // has arrived.
        let block_max = (self.config.max_header_list as usize).max(FRAME_SIZE_DEFAULT as usize) * 2;
        if self.inbound.block.len() + payload.len() > block_max {
            return Err(Error::new(ErrorCode::ENHANCE_YOUR_CALM, "header block too long"));
        }
        let block = &mut self.inbound.block;
        if block.len() > block_max / 8 {
            // Reallocation briefly doubles a buffer's memory, so a large one grows straight to its
            // maximum size.
            block.reserve_exact(block_max - block.len());
        }
        block.extend_from_slice(payload);
        if !header.has(flag::END_HEADERS) {
            return Ok(None);
        }
        let Some(Continuation { stream, end }) = self.inbound.continuation.take() else {
            return Err(protocol_error("CONTINUATION missing or misplaced"));
        };
        let mut block = std::mem::take(&mut self.inbound.block);
        let event = H::on_header_block(self, stream, end, &block);
        block.clear();
        block.shrink_to(FRAME_SIZE_DEFAULT as usize);
        self.inbound.block = block;
        event
    }

    /// Decodes a header block into the headers or the trailers of [`Inbound`].
    pub(crate) fn decode(
        &mut self,
        kind: ListKind,
        block: &[u8],
    ) -> Result<Result<(), ListError>, Error> {
        let list_max = self.config.header_list_max(block.len());
        self.inbound.decode(kind, block, list_max)
    }

    /// Handles a stream's trailers.
    pub(crate) fn handle_trailers<'i>(
        &mut self,
        id: u32,
        end: bool,
        block: &[u8],
    ) -> FrameResult<'i> {
        let validity = self.decode(ListKind::Trailers, block)?;
        let Some(stream) = self.streams.get_mut(id) else {
            return match H::close_cause(self, id) {
                CloseCause::Local => self.charge_non_data_frames(1).map(|()| None),
                CloseCause::Remote => {
                    Err(Error::new(ErrorCode::STREAM_CLOSED, "HEADERS on a closed stream"))
                }
                CloseCause::Unknown => Err(protocol_error("stream ids must increase")),
            };
        };
        let error_code = if !stream.receiving {
            Some(ErrorCode::STREAM_CLOSED)
        } else if !end
            || validity.is_err()
            || stream.content_length_remaining.is_some_and(|remaining| remaining > 0)
        {
            Some(ErrorCode::PROTOCOL_ERROR)
        } else {
            None
        };
        if let Some(code) = error_code {
            return self.fail_stream(id, code).map(|()| None);
        }
        stream.receiving = false;
        let lingers = stream.lingers;
        H::on_end_received(self, id);
        Ok(if lingers { None } else { Some(FrameEvent::Trailers { stream: id }) })
    }
}

//! Frames that carry no part of a request or response: RST_STREAM, PING, GOAWAY, WINDOW_UPDATE and
//! SETTINGS.

use super::{FrameEvent, FrameResult, protocol_error};
use crate::{
    Error, ErrorCode,
    connection::{Connection, Side},
    flow::WINDOW_MAX,
    frame::{self, FRAME_SIZE_DEFAULT, FRAME_SIZE_MAX, FrameHeader, flag, setting},
    streams::CloseCause,
};

#[expect(private_bounds, reason = "sealed: the two sides are in this crate")]
impl<H: Side> Connection<H> {
    pub(super) fn handle_reset<'i>(
        &mut self,
        header: &FrameHeader,
        payload: &[u8],
    ) -> FrameResult<'i> {
        let code = ErrorCode(u32::from_be_bytes(frame::fixed_payload::<4>(payload)?));
        let id = header.stream;
        if id.is_multiple_of(2) || id > self.last_stream_id {
            return Err(protocol_error("RST_STREAM on a stream that was never open"));
        }
        if self.streams.find(id).is_none() {
            return self.charge_non_data_frames(1).map(|()| None);
        }
        self.charge_reset()?;
        let lingers = self.lingers(id);
        self.close_stream(id, CloseCause::Remote);
        Ok(if lingers { None } else { Some(FrameEvent::Reset { stream: id, code }) })
    }

    pub(super) fn handle_ping<'i>(
        &mut self,
        header: &FrameHeader,
        payload: &[u8],
    ) -> FrameResult<'i> {
        let opaque = frame::fixed_payload::<8>(payload)?;
        if header.stream != 0 {
            return Err(protocol_error("PING on a stream"));
        }
        self.charge_non_data_frames(1)?;
        if !header.has(flag::ACK) {
            frame::put_ping(self.output.buffer(), flag::ACK, opaque);
            self.count_control_frame();
            return Ok(Some(FrameEvent::Ping { opaque }));
        }
        let is_internal = H::on_ping_ack(self, opaque);
        Ok(if is_internal { None } else { Some(FrameEvent::PingAck { opaque }) })
    }

    pub(super) fn handle_go_away<'i>(
        &mut self,
        header: &FrameHeader,
        payload: &[u8],
    ) -> FrameResult<'i> {
        let Some((fixed, _debug)) = payload.split_first_chunk::<8>() else {
            return Err(Error::new(ErrorCode::FRAME_SIZE_ERROR, "GOAWAY frame too short"));
        };
        if header.stream != 0 {
            return Err(protocol_error("GOAWAY on a stream"));
        }
        self.charge_non_data_frames(1)?;
        let [l0, l1, l2, l3, code @ ..] = *fixed;
        H::on_go_away(self, u32::from_be_bytes([l0 & 0x7f, l1, l2, l3]));
        Ok(Some(FrameEvent::GoAway { code: ErrorCode(u32::from_be_bytes(code)) }))
    }

    pub(super) fn handle_window_update(
        &mut self,
        header: &FrameHeader,
        payload: &[u8],
    ) -> Result<(), Error> {
        let increment =
            i64::from(u32::from_be_bytes(frame::fixed_payload::<4>(payload)?) & WINDOW_MAX);
        let id = header.stream;
        self.charge_non_data_frames(1)?;
        if id == 0 {
            if increment == 0 {
                return Err(protocol_error("WINDOW_UPDATE with a zero increment"));
            }
            return self.send_window.adjust(increment).map_err(|_| {
                Error::new(ErrorCode::FLOW_CONTROL_ERROR, "the connection's window overflows")
            });
        }
        if id.is_multiple_of(2) || id > self.last_stream_id {
            return Err(protocol_error("WINDOW_UPDATE on a stream that was never open"));
        }
        let Some(slot) = self.streams.find(id) else { return Ok(()) };
        if increment == 0 {
            return self.fail_stream(id, ErrorCode::PROTOCOL_ERROR);
        }
        if self.streams.at(slot).send_window.adjust(increment).is_err() {
            return self.fail_stream(id, ErrorCode::FLOW_CONTROL_ERROR);
        }
        self.streams.wake(slot);
        Ok(())
    }

    pub(super) fn handle_settings(
        &mut self,
        header: &FrameHeader,
        payload: &[u8],
    ) -> Result<(), Error> {
        if header.stream != 0 {
            return Err(protocol_error("SETTINGS on a stream"));
        }
        let ack = header.has(flag::ACK);
        let length_ok = if ack { payload.is_empty() } else { payload.len().is_multiple_of(6) };
        if !length_ok {
            return Err(Error::new(ErrorCode::FRAME_SIZE_ERROR, "SETTINGS of the wrong length"));
        }
        self.charge_non_data_frames(1)?;
        if ack {
            self.apply_local_settings();
            return Ok(());
        }
        self.inbound.settings_seen = true;
        let mut initial_window = self.peer.initial_window;
        for (key, value) in frame::settings(payload) {
            match key {
                setting::HEADER_TABLE_SIZE => self.encoder.set_size_limit(value),
                setting::INITIAL_WINDOW_SIZE if value > WINDOW_MAX => {
                    return Err(Error::new(
                        ErrorCode::FLOW_CONTROL_ERROR,
                        "INITIAL_WINDOW_SIZE too large",
                    ));
                }
                setting::INITIAL_WINDOW_SIZE => initial_window = value,
                setting::MAX_FRAME_SIZE => {
                    if !(FRAME_SIZE_DEFAULT..=FRAME_SIZE_MAX).contains(&value) {
                        return Err(protocol_error("MAX_FRAME_SIZE out of range"));
                    }
                    self.peer.max_frame_size = value as usize;
                }
                _ => self.side.on_setting(key, value)?,
            }
        }
        self.set_peer_window(initial_window)?;
        frame::put_settings_ack(self.output.buffer());
        self.count_control_frame();
        Ok(())
    }

    /// Changes the windows of all streams by the difference (RFC 9113 6.9.2): once per SETTINGS
    /// frame, even if the frame contains the parameter several times.
    fn set_peer_window(&mut self, initial_window: u32) -> Result<(), Error> {
        let delta = i64::from(initial_window) - i64::from(self.peer.initial_window);
        self.peer.initial_window = initial_window;
        if delta == 0 || self.streams.is_empty() {
            return Ok(());
        }
        self.charge_non_data_frames((self.streams.len() / 256) as u32)?;
        for stream in self.streams.iter_mut() {
            stream.send_window.adjust(delta).map_err(|_| {
                Error::new(ErrorCode::FLOW_CONTROL_ERROR, "a stream's window overflows")
            })?;
        }
        if delta > 0 {
            self.streams.wake_all();
        }
        Ok(())
    }

    /// Enforces this side's SETTINGS, once the peer has acknowledged them.
    fn apply_local_settings(&mut self) {
        if self.settings_acked {
            return;
        }
        let before = self.initial_recv_window();
        self.settings_acked = true;
        let delta = i64::from(self.config.initial_window) - i64::from(before);
        if delta != 0 {
            for stream in self.streams.iter_mut() {
                stream.recv_window.adjust(delta);
            }
        }
        self.inbound.decoder.set_size_limit(self.config.header_table_size);
        self.inbound.cached_generation = None;
    }
}

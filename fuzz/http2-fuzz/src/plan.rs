//! The meaning of an input's first two bytes: which half is tested, its limits, and how its
//! application behaves.

use http2::Config;

/// The half of a connection that reads the bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Half {
    Server,
    Client,
}

/// What a server's application does with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    Nothing,
    /// Responds when the request is complete.
    Answer,
    /// Responds as soon as the headers have arrived.
    Early,
    /// Resets each stream at once.
    Reset,
}

/// How an input is read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) half: Half,
    /// Whether the checker itself begins with the preface and SETTINGS.
    pub(crate) sends_preface: bool,
    /// Whether the checker also acknowledges the other side's SETTINGS.
    pub(crate) sends_ack: bool,
    pub(crate) policy: Policy,
    /// The size of the chunks into which frames are cut for our side.
    pub(crate) cut: usize,
    /// Whether received data is not released, and windows are small.
    pub(crate) holds: bool,
    pub(crate) streams: Option<u32>,
    pub(crate) table: Option<u32>,
    pub(crate) list: Option<u32>,
    /// Which of a client's requests are incomplete, one bit each.
    pub(crate) ends: u8,
}

/// The window of a stream if received data is not released.
const WINDOW: u32 = 16;
/// The number of requests that a client opens.
pub(crate) const REQUESTS: u32 = 3;

impl Plan {
    pub(crate) fn new(mode: u8, limits: u8) -> Self {
        let policy = [Policy::Nothing, Policy::Answer, Policy::Early, Policy::Reset];
        let cuts = [usize::MAX, usize::MAX, 1, 2, 5, 9, 10, 40];
        Self {
            half: if mode & 1 == 0 { Half::Server } else { Half::Client },
            sends_preface: mode & 2 != 0,
            sends_ack: mode & 4 != 0,
            policy: policy[usize::from(mode >> 3 & 3)],
            cut: cuts[usize::from(mode >> 5)],
            holds: limits & 1 != 0,
            streams: (limits & 2 != 0).then_some(2),
            table: [None, None, Some(0), Some(100)][usize::from(limits >> 2 & 3)],
            list: (limits & 16 != 0).then_some(200),
            ends: limits >> 5,
        }
    }

    /// Whether a client's request is sent to its end. The first request is 0.
    pub(crate) fn is_complete(&self, number: u32) -> bool {
        self.ends.checked_shr(number).unwrap_or(0) & 1 == 0
    }

    /// The configuration of our side. Flood protection limits do not matter here.
    pub(crate) fn config(&self) -> Config {
        let usual = Config::default();
        Config {
            max_concurrent_streams: self.streams.unwrap_or(u32::MAX),
            initial_window: if self.holds { WINDOW } else { 65_535 },
            connection_window: 65_535,
            max_header_list: self.list.unwrap_or(16 << 20),
            max_indexed_list: u32::MAX,
            header_table_size: self.table.unwrap_or(usual.header_table_size),
            idle_frame_burst: u32::MAX,
            reset_burst: u32::MAX,
            control_queue_max: u32::MAX,
            ..usual
        }
    }
}

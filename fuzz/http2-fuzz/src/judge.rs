//! Gives one input to both sides, frame by frame, and compares what they make of it.

use std::fmt;

use crate::allowed::{self, Context, RULES, Seen};
use crate::frame::{
    self, ACK, CONTINUATION, DATA, END_HEADERS, Frame, GOAWAY, HEADERS, PADDED, PREFACE,
    PRIORITIZED, PUSH_PROMISE, SETTINGS,
};
use crate::frame_result::{self, FrameResult, render_frame};
use crate::ours::Ours;
use crate::plan::{Half, Plan, Policy, REQUESTS};
use crate::theirs::{TheirClient, TheirServer};

/// Counts what has happened.
#[derive(Clone, Debug, Default)]
pub struct FuzzStats {
    /// Inputs that were checked.
    pub executions: u64,
    /// Frames that both sides read.
    pub frames: u64,
    /// Headers, body chunks, trailers and resets that both sides reported.
    pub facts: u64,
    /// Streams that both sides reset for the same error.
    pub stream_errors: u64,
    /// Connections that both sides ended with an error at the same frame.
    pub connection_errors: u64,
    /// Inputs that both sides read to their end.
    pub agreed: u64,
    /// How often each rule was needed, by its position in [`RULES`].
    pub allowed: Vec<u64>,
}

impl FuzzStats {
    /// Adds the counts of another stats.
    pub fn add(&mut self, other: &Self) {
        self.executions += other.executions;
        self.frames += other.frames;
        self.facts += other.facts;
        self.stream_errors += other.stream_errors;
        self.connection_errors += other.connection_errors;
        self.agreed += other.agreed;
        self.allowed.resize(RULES.len(), 0);
        for (sum, count) in self.allowed.iter_mut().zip(&other.allowed) {
            *sum += count;
        }
    }

    fn allow(&mut self, rule: usize) {
        self.allowed.resize(RULES.len(), 0);
        if let Some(count) = self.allowed.get_mut(rule) {
            *count += 1;
        }
    }
}

/// A difference between the two sides that no rule permits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disagreement {
    /// The number of the frame, counted from 1.
    pub frame_number: usize,
    /// The frame.
    pub frame: String,
    /// What `http2` made of the frame.
    pub ours: String,
    /// What h2 made of the frame.
    pub theirs: String,
}

impl fmt::Display for Disagreement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { frame_number, frame, ours, theirs } = self;
        write!(f, "frame {frame_number}: {frame}\n  http2: {ours}\n  h2:    {theirs}")
    }
}

enum Theirs {
    Server(TheirServer),
    Client(Box<TheirClient>),
}

impl Theirs {
    fn read(&mut self, frame: &Frame<'_>, gone: &[u32], result: &mut FrameResult) {
        match self {
            Self::Server(server) => server.read(frame, gone, result),
            Self::Client(client) => client.read(frame, gone, result),
        }
    }
}

/// The header block that is arriving. One side may report an error before its end: h2 decodes each
/// part at once, while `http2` checks the stream first.
#[derive(Default)]
struct Block {
    bytes: Vec<u8>,
    is_open: bool,
    /// Whether a block was incomplete before this frame.
    was_open: bool,
    is_continued: bool,
    /// The error that one side has reported. The other side must report one with the rest of the
    /// block.
    early: Option<(Side, FrameResult)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Ours,
    Theirs,
}

/// The comparison of one input.
struct Judge<'t> {
    plan: Plan,
    ours: Ours,
    theirs: Theirs,
    block: Block,
    seen: Seen,
    frames: usize,
    our_result: FrameResult,
    their_result: FrameResult,
    stats: &'t mut FuzzStats,
}

enum Verdict {
    GoOn,
    Over,
}

/// Gives `input` to both sides. Its first two bytes say which side of a connection reads, and how;
/// the rest is what it reads.
///
/// # Errors
/// The difference between the two sides, if no rule permits it.
pub fn judge(input: &[u8], stats: &mut FuzzStats) -> Result<(), Disagreement> {
    stats.executions += 1;
    let [mode, limits, wire @ ..] = input else { return Ok(()) };
    let plan = Plan::new(*mode, *limits);
    let theirs = match plan.half {
        Half::Server => Theirs::Server(TheirServer::new(plan)),
        Half::Client => Theirs::Client(Box::new(TheirClient::new(plan))),
    };
    let opened = if plan.half == Half::Client { REQUESTS * 2 - 1 } else { 0 };
    let mut judge = Judge {
        plan,
        ours: Ours::new(plan),
        theirs,
        block: Block::default(),
        seen: Seen { opened, ..Seen::default() },
        frames: 0,
        our_result: FrameResult::default(),
        their_result: FrameResult::default(),
        stats,
    };
    judge.run(wire)
}

impl Judge<'_> {
    fn run(&mut self, wire: &[u8]) -> Result<(), Disagreement> {
        let mut rest = wire;
        if self.plan.half == Half::Server {
            let preface = if self.plan.sends_preface {
                &PREFACE[..]
            } else {
                let (preface, after) = rest.split_at(rest.len().min(PREFACE.len()));
                rest = after;
                preface
            };
            if !self.take_preface(preface)? {
                return Ok(());
            }
        }
        if self.plan.sends_preface {
            let acknowledged = self.plan.sends_ack.then_some(ACK);
            for flags in [Some(0), acknowledged].into_iter().flatten() {
                let mut bytes = Vec::with_capacity(frame::HEADER_LEN);
                frame::put(&mut bytes, SETTINGS, flags, 0, &[]);
                if let Some(frame) = frame::next(&mut &bytes[..]) {
                    self.take(&frame)?;
                }
            }
        }
        while let Some(frame) = frame::next(&mut rest) {
            if !frame.whole {
                // The missing bytes may decide the outcome, so this only checks that neither side
                // panics.
                self.our_result.clear();
                self.ours.read(frame.bytes, &self.seen.gone, &mut self.our_result);
                self.their_result.clear();
                self.theirs.read(&frame, &self.seen.gone, &mut self.their_result);
                break;
            }
            if let Verdict::Over = self.take(&frame)? {
                return Ok(());
            }
        }
        self.stats.agreed += 1;
        Ok(())
    }

    /// Gives the preface to both sides. Returns whether the connection goes on.
    fn take_preface(&mut self, bytes: &[u8]) -> Result<bool, Disagreement> {
        self.our_result.clear();
        self.their_result.clear();
        self.ours.read(bytes, &[], &mut self.our_result);
        if let Theirs::Server(server) = &mut self.theirs {
            server.feed(bytes, &mut self.their_result);
        }
        if self.our_result.connection_error.is_some()
            == self.their_result.connection_error.is_some()
        {
            if self.our_result.connection_error.is_some() {
                self.stats.connection_errors += 1;
            }
            return Ok(self.our_result.connection_error.is_none());
        }
        Err(self.disagreement("the preface".to_owned()))
    }

    /// Gives a frame to both sides, and compares the results.
    fn take(&mut self, frame: &Frame<'_>) -> Result<Verdict, Disagreement> {
        self.frames += 1;
        self.stats.frames += 1;
        let completes = self.note_block(frame);
        let early = self.block.early.take();
        let spoke = early.as_ref().map(|(side, _)| *side);
        self.our_result.clear();
        self.their_result.clear();
        match early {
            Some((Side::Ours, result)) => self.our_result = result,
            Some((Side::Theirs, result)) => self.their_result = result,
            None => {}
        }
        if spoke != Some(Side::Ours) {
            self.ours.read(frame.bytes, &self.seen.gone, &mut self.our_result);
            if frame.kind == GOAWAY && self.plan.half == Half::Client {
                // The streams that GOAWAY rejects are gone.
                let refused = self.our_result.records().map(|(_, stream, _)| stream);
                self.seen.gone.extend(refused);
            }
        }
        // A push that `http2` rejects is not given to h2, whose result depends on much, and which
        // may fail its own assertions. A push must be an error anyway.
        let is_push = frame.kind == PUSH_PROMISE && self.our_result.connection_error.is_some();
        if spoke != Some(Side::Theirs) && !is_push {
            self.theirs.read(frame, &self.seen.gone, &mut self.their_result);
        }
        let we_err = self.our_result.is_error();
        let they_err = self.their_result.is_error();
        if we_err && they_err && spoke.is_some() {
            self.stats.connection_errors += 1;
            return Ok(Verdict::Over);
        }
        if self.block.is_open && we_err != they_err && self.rule(frame).is_none() {
            let (side, result) = if we_err {
                (Side::Ours, &mut self.our_result)
            } else {
                (Side::Theirs, &mut self.their_result)
            };
            self.block.early = Some((side, std::mem::take(result)));
            return Ok(Verdict::GoOn);
        }
        let verdict = self.compare(frame)?;
        self.learn(frame);
        if completes {
            self.block.bytes.clear();
        }
        Ok(verdict)
    }

    /// Collects the header block. Returns whether it is complete.
    fn note_block(&mut self, frame: &Frame<'_>) -> bool {
        let block = &mut self.block;
        block.was_open = block.is_open;
        match frame.kind {
            HEADERS | PUSH_PROMISE => {
                block.bytes.clear();
                block.bytes.extend_from_slice(fragment(frame));
                block.is_continued = false;
            }
            CONTINUATION => {
                block.bytes.extend_from_slice(frame.payload);
                block.is_continued = true;
            }
            _ => {
                block.bytes.clear();
                block.is_open = false;
                return true;
            }
        }
        let completes = frame.has(END_HEADERS);
        block.is_open = !completes;
        completes
    }

    fn rule(&self, frame: &Frame<'_>) -> Option<usize> {
        let context = Context {
            plan: self.plan,
            frame: *frame,
            is_first: self.frames == 1,
            block: &self.block.bytes,
            is_continued: self.block.is_continued,
            is_inside: self.block.was_open,
            seen: &self.seen,
        };
        allowed::find(&context, &self.our_result, &self.their_result)
    }

    fn compare(&mut self, frame: &Frame<'_>) -> Result<Verdict, Disagreement> {
        let parts = allowed::depends_on_itself(frame)
            && (frame.kind == HEADERS || self.their_result.is_error());
        if self.our_result.is_same(&self.their_result) && !parts {
            if self.our_result.connection_error.is_some() {
                self.stats.connection_errors += 1;
                return Ok(Verdict::Over);
            }
            self.stats.stream_errors += u64::from(self.our_result.stream_error.is_some());
            self.stats.facts += self.our_result.records().count() as u64;
            let parts = self.block.is_continued && allowed::is_nameless(&self.block.bytes);
            return Ok(if self.our_result.closed || parts { Verdict::Over } else { Verdict::GoOn });
        }
        let Some(rule) = self.rule(frame) else {
            return Err(self.disagreement(render_frame(frame)));
        };
        self.stats.allow(rule);
        Ok(Verdict::Over)
    }

    /// Records what the frame changes for later ones, and lets the application act.
    fn learn(&mut self, frame: &Frame<'_>) {
        self.seen.went_away |= frame.kind == GOAWAY;
        self.seen.released |= frame.kind == DATA
            && (!self.plan.holds || frame.has(PADDED) || self.our_result.facts.is_empty());
        if frame.kind == HEADERS && self.plan.half == Half::Server {
            self.seen.opened = self.seen.opened.max(frame.stream);
        }
        if self.plan.half == Half::Client && matches!(frame.kind, HEADERS | CONTINUATION) {
            self.seen.interim.extend(self.our_result.facts.is_empty().then_some(frame.stream));
        }
        if let Some((stream, _)) = self.our_result.stream_error {
            self.seen.gone.push(stream);
        }
        let mut act = None;
        for (what, stream, _) in self.our_result.records() {
            match what {
                frame_result::RESET => self.seen.gone.push(stream),
                frame_result::HEAD_END | frame_result::END | frame_result::TRAILERS => {
                    self.seen.ended.push(stream)
                }
                _ => {}
            }
            let is_due = match self.plan.policy {
                Policy::Nothing => false,
                Policy::Answer => matches!(
                    what,
                    frame_result::HEAD_END | frame_result::END | frame_result::TRAILERS
                ),
                Policy::Early | Policy::Reset => {
                    matches!(what, frame_result::HEAD | frame_result::HEAD_END)
                }
            };
            if is_due {
                act = Some(stream);
            }
        }
        if let Some(stream) = act
            && let Theirs::Server(theirs) = &mut self.theirs
        {
            self.ours.act(stream);
            theirs.act(stream);
            if self.plan.policy == Policy::Reset {
                self.seen.gone.push(stream);
            }
        }
    }

    fn disagreement(&self, frame: String) -> Disagreement {
        Disagreement {
            frame_number: self.frames,
            frame,
            ours: self.our_result.render(),
            theirs: self.their_result.render(),
        }
    }
}

/// The part of a header block that a frame contains.
fn fragment<'a>(frame: &Frame<'a>) -> &'a [u8] {
    let mut rest = frame.payload;
    let mut padding = 0;
    if frame.has(PADDED)
        && let Some((length, after)) = rest.split_first()
    {
        padding = usize::from(*length);
        rest = after;
    }
    let fixed = match frame.kind {
        PUSH_PROMISE => 4,
        _ if frame.has(PRIORITIZED) => 5,
        _ => 0,
    };
    let rest = rest.get(fixed..).unwrap_or_default();
    rest.get(..rest.len().saturating_sub(padding)).unwrap_or_default()
}

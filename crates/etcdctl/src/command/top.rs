//! The command `top`: a continuously updated display of the members and of their hot spots.
//!
//! Upstream etcdctl does not have this command. The screen [`overview`] has each member's state,
//! rates and latencies. The other screens show what [`busy`] reads from the members' endpoint
//! `/debug/busy`.

mod busy;
mod choice;
mod feed;
mod layout;
mod overview;

use std::time::Duration;

use client::Client;
use cobra::{Flag, Kind};
use jiff::tz::TimeZone;

use self::busy::Report;
use self::choice::{Choice, Screen, Sort};
use self::feed::Feed;
use self::layout::Canvas;
use self::overview::ClusterView;
use super::concurrency::Stop;
use super::endpoint::safe_endpoints;
use crate::exit::{BAD_FEATURE, ERROR, Exit};
use crate::printer::Format;
use crate::session::Session;
use crate::terminal::{self, FullScreen, Paint, Resizes};
use crate::{output, printable};

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    Flag::new("interval", Kind::Duration, "2s", "sampling interval for rates and latencies"),
    Flag::switch("once", "print the statistics for one interval and exit"),
    Flag::new("screen", Kind::Text, "overview", "what to show: overview, keys, prefixes, clients, slowest, watchers or leases")
        .choices(Screen::NAMES),
    Flag::new("sort", Kind::Text, "requests", "sort order of keys, prefixes and clients: requests, bytes or time")
        .choices(Sort::NAMES),
];

/// A member to sample.
#[derive(Clone)]
struct Member {
    endpoint: String,
    client: Result<Client, Exit>,
    /// The client for `/metrics`. That endpoint is unauthenticated, so it is read even if
    /// authentication has failed.
    metrics_client: Option<Client>,
}

impl Member {
    fn connect(session: &Session, endpoint: String) -> Self {
        let client = session.client_at(&endpoint);
        let metrics_client = client.clone().or_else(|_| session.anonymous_client_at(&endpoint));
        Self { endpoint, client, metrics_client: metrics_client.ok() }
    }
}

pub(crate) fn run(session: &mut Session) -> Result<(), Exit> {
    session.expect_args(0, "top command accepts no arguments")?;
    let pause = u64::try_from(session.input.nanos("interval")).unwrap_or_default();
    if pause == 0 {
        return Err(Exit::arguments("--interval must be greater than 0"));
    }
    let choice = Choice::read(&session.input)?;
    session.configure(&[])?;
    let format = session.printer.format;
    if matches!(format, Format::Fields | Format::Protobuf) {
        let what = "only simple, table and json are supported as output formats";
        return Err(Exit::new(BAD_FEATURE, what));
    }
    let endpoints = safe_endpoints(session).map_err(Exit::printable)?;
    let members = endpoints.into_iter().map(|at| Member::connect(session, at)).collect();
    let top = Top { members, pause: Duration::from_nanos(pause), zone: TimeZone::system() };
    let once = session.input.bool("once");
    let is_json = format == Format::Json;
    session.wait(async {
        let mut stop = Stop::new()?;
        let work = async {
            match (!once && !is_json).then(FullScreen::open).flatten() {
                Some(display) => top.interact(display, choice).await,
                None => top.print(choice, is_json, once).await,
            }
        };
        tokio::select! {
            () = stop.wait() => Ok(()),
            result = work => result,
        }
    })
}

/// The running command.
struct Top {
    members: Vec<Member>,
    pause: Duration,
    zone: TimeZone,
}

/// The data of a screen.
enum Sample {
    Overview(ClusterView),
    Busy(Report),
}

impl Top {
    /// Prints one screen after each interval.
    async fn print(&self, choice: Choice, is_json: bool, once: bool) -> Result<(), Exit> {
        let mut feed = match choice.screen {
            Screen::Overview => Feed::overview(&self.members, self.pause),
            _ => Feed::busy(&self.members, self.pause),
        };
        loop {
            let sample = feed.next().await;
            if matches!(&sample, Sample::Overview(picture) if !picture.has_rates()) {
                continue;
            }
            if is_json {
                output::line(&printable::escape_json(&match &sample {
                    Sample::Overview(picture) => overview::view::json(picture),
                    Sample::Busy(report) => busy::view::json(report, choice),
                }));
            } else {
                output::stdout(self.text(&sample, choice).as_bytes());
            }
            match sample {
                _ if !once => {}
                Sample::Busy(report) if report.answered == 0 => return Err(Exit::silent(ERROR)),
                _ => return Ok(()),
            }
        }
    }

    /// Fills the terminal until the user quits. The members are sampled in tasks, so that a key
    /// acts immediately even while a member does not respond.
    async fn interact(&self, mut display: FullScreen, mut choice: Choice) -> Result<(), Exit> {
        let mut resized = Resizes::new().map_err(|error| Exit::new(ERROR, error))?;
        // The overview is always sampled, since its rates need two samples. Hot spots are read only
        // while they are shown, since a member counts its watchers and leases for each request.
        let mut overview = Feed::overview(&self.members, self.pause);
        let mut busy = Feed::idle();
        let mut picture = None;
        let mut report = None;
        let mut has_shown = false;
        let mut quits = false;
        loop {
            let is_overview = choice.screen == Screen::Overview;
            if is_overview {
                busy = Feed::idle();
                report = None;
            } else if busy.is_idle() {
                busy = Feed::busy(&self.members, self.pause);
            }
            let sample = if is_overview { picture.as_ref() } else { report.as_ref() };
            has_shown |= sample.is_some();
            let text = match sample {
                Some(sample) => self.text(sample, choice),
                None => "asking the members…".to_owned(),
            };
            display.show(&text, &choice.help(Paint::stdout()));
            // Input that is typed ahead, as by a script, still gets the first sample.
            if quits && has_shown {
                return Ok(());
            }
            tokio::select! {
                sample = overview.next() => picture = Some(sample),
                sample = busy.next() => report = Some(sample),
                () = resized.next() => {}
                key = display.keys().recv(), if !quits => match key {
                    Some(b'q' | b'Q') | None => quits = true,
                    Some(key) => choice.press(key),
                },
            }
        }
    }

    fn text(&self, sample: &Sample, choice: Choice) -> String {
        let canvas = Canvas { columns: terminal::columns(), paint: Paint::stdout() };
        match sample {
            Sample::Overview(picture) => overview::view::text(picture, self.pause, canvas),
            Sample::Busy(report) => busy::view::text(report, choice, canvas, &self.zone),
        }
    }
}

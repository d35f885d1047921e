use api::etcdserverpb as pb;
use apply::{Outcome, PutOutcome, SideEffect};
use grpc::server::Head;
use http2::StreamId;
use prost::Message as _;
use serde_json::{Value, json};

use super::*;
use crate::Lines;
use crate::call::users::CredentialsId;
use crate::call::{CANCELED, ConnectionKey};
use crate::observe::KeptMessage;

const TIMEOUT: Duration = Duration::from_secs(7);
const PUT: Outcome = Outcome::Put(PutOutcome { revision: 5, prev_kv: None });

/// A logger with one call, whose put ann has submitted.
struct Fixture {
    logger: Logger,
    call: CallInfo,
    request: KeptRequest,
}

impl Fixture {
    fn new() -> Self {
        let mut logger = Logger::new(&Arc::default(), &Arc::new(State::new(1, 1, "")));
        let connection = ConnectionKey { index: 0, generation: 0 };
        let key = CallKey { connection, stream: StreamId(1) };
        let call = CallInfo::new(
            key,
            &Head::new(Rpc::KvPut),
            CredentialsId::NONE,
            crate::call::Flow::default(),
            Instant::now(),
        );
        let put = pb::PutRequest { key: "k".into(), ..Default::default() }.encode_to_vec();
        let mut request = KeptRequest::counted(KeptMessage::copy_of(&put), put.len());
        request.is_write = true;
        logger.record_write(key, Some("ann".into()));
        Self { logger, call, request }
    }

    /// Ends the call, as the recorder does it.
    fn end(&mut self, status: &Status) {
        let call = &self.call;
        let remote = &Remote::default();
        if self.logger.is_open(call.key) {
            self.logger.hold(call, remote, self.request.clone(), status);
        } else {
            let request = &self.request.borrowed();
            let result = Some(CallResult { took: Duration::ZERO, status });
            let certainty = Certainty::Known;
            self.logger.log(LoggedCall { call, remote, request, result, certainty }, None);
        }
        self.logger.on_call_ended(call.key);
    }

    /// The result, the outcome, the revision and the mark `late` of each new line.
    fn lines(&mut self) -> Value {
        let mut lines = Lines::default();
        self.logger.submit();
        self.logger.log.take(&mut lines);
        let essence = |line: &str| {
            let line: Value = serde_json::from_str(line).expect("JSON");
            assert_eq!((&line["user"], &line["key"]), (&json!("ann"), &json!("k")));
            json!([line["result"], line["outcome"], line["revision"], line["late"]])
        };
        lines.text.lines().map(essence).collect()
    }
}

#[test]
fn a_write_that_has_exceeded_the_quota_is_logged_as_applied() {
    for (side_effect, expected) in [
        (Some(SideEffect::OverQuota(PUT)), json!([["ResourceExhausted", "applied", 5, null]])),
        (None, json!([["ResourceExhausted", null, null, null]])),
    ] {
        let mut it = Fixture::new();
        let status = Error::NoSpace.into();
        if let Some(applied) = Applied::new(None, side_effect) {
            it.logger.record_outcome(it.call.key, applied);
        }
        it.logger.on_result(it.call.key, Err(&status), it.call.begun);
        it.end(&status);
        assert_eq!(it.lines(), expected);
    }
}

#[test]
fn a_write_that_has_timed_out_is_unknown_until_it_is_applied() {
    for error in TIMEOUTS {
        let mut it = Fixture::new();
        let status = Status::from(error);
        let begun = it.call.begun;
        it.logger.record_expired(9, it.call.key);
        it.logger.on_result(it.call.key, Err(&status), begun);
        it.end(&status);
        it.logger.tick(begun + TIMEOUT / 2, TIMEOUT);
        assert_eq!(it.lines(), json!([]));
        it.logger.tick(begun + TIMEOUT, TIMEOUT);
        it.logger.tick(begun + 2 * TIMEOUT, TIMEOUT);
        assert_eq!(it.lines(), json!([[status.code.name(), "unknown", null, null]]));
        it.logger.on_late_result(9, Applied::new(Some(PUT), None), &Status::OK, begun);
        it.logger.close(begun + 3 * TIMEOUT);
        assert_eq!(it.lines(), json!([["OK", null, 5, true]]));
    }
}

#[test]
fn the_end_of_a_call_does_not_decide_the_outcome_of_its_write() {
    for status in [CANCELED, Status::fixed(Code::Internal, "garbage after the request")] {
        let mut open = Fixture::new();
        open.end(&status);
        open.logger.close(open.call.begun);
        assert_eq!(open.lines(), json!([[status.code.name(), "unknown", null, null]]));

        let mut withdrawn = Fixture::new();
        withdrawn.end(&status);
        withdrawn.logger.on_withdrawn(withdrawn.call.key, withdrawn.call.begun);
        assert_eq!(withdrawn.lines(), json!([[status.code.name(), null, null, null]]));
    }
}

#[test]
fn a_write_without_an_outcome_is_not_kept_for_ever() {
    let mut it = Fixture::new();
    it.end(&CANCELED);
    it.logger.tick(it.call.begun + Duration::from_secs(60 * 60), TIMEOUT);
    assert!(!it.logger.is_open(it.call.key));
    assert_eq!(it.lines(), json!([["Canceled", "unknown", null, null]]));
}

#[test]
fn a_flood_cannot_take_the_only_line_of_a_write_that_may_have_run() {
    let ends: [fn(&mut Logger, Instant); 2] =
        [Logger::close, |logger, now| logger.tick(now + Duration::from_secs(60 * 60), TIMEOUT)];
    for end in ends {
        let mut it = Fixture::new();
        it.logger.log.charge(RateLimitClass::UnknownOutcome, 1 << 20);
        it.end(&CANCELED);
        it.logger.tick(it.call.begun + TIMEOUT, TIMEOUT);
        let mut summary = Lines::default();
        it.logger.submit();
        it.logger.log.take(&mut summary);
        let summary: Value = serde_json::from_str(&summary.text).expect("one line");
        assert_eq!(summary["method"], "AccessLog/Omitted");
        end(&mut it.logger, it.call.begun + TIMEOUT);
        assert_eq!(it.lines(), json!([["Canceled", "unknown", null, null]]));
    }
}

use api::etcdserverpb as pb;
use apply::{Outcome, PutOutcome};
use grpc::server::Head;
use http2::StreamId;
use prost::Message as _;
use serde_json::{Value, json};

use super::*;
use crate::Lines;
use crate::call::users::CredentialsId;
use crate::call::{CANCELED, ConnectionKey};
use crate::observe::RetainedMessage;

const TIMEOUT: Duration = Duration::from_secs(7);
const PUT: Outcome = Outcome::Put(PutOutcome { revision: 5, prev_kv: None });

/// A logger with one call, whose put ann has submitted.
struct Fixture {
    logger: Logger,
    call: CallInfo,
    request: RetainedRequest,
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
        let mut request = RetainedRequest::counted(RetainedMessage::copy_of(&put), put.len());
        request.is_write = true;
        logger.record_write(key, Some("ann".into()));
        Self { logger, call, request }
    }

    /// Ends the call, as the recorder does it.
    fn end(&mut self, status: &Status) {
        let call = &self.call;
        let remote = &Remote::default();
        if self.logger.is_pending(call.key) {
            self.logger.defer(call, remote, self.request.clone(), status);
        } else {
            let request = &self.request.borrowed();
            let result = Some(CallResult { latency: Duration::ZERO, status });
            let outcome_status = OutcomeStatus::Known;
            self.logger.log(LoggedCall { call, remote, request, result, outcome_status }, None);
        }
        self.logger.on_call_ended(call.key);
    }

    /// The result, the outcome, the revision and the mark `late` of each new line.
    fn lines(&mut self) -> Value {
        let mut lines = Lines::default();
        self.logger.submit();
        self.logger.log.take(&mut lines);
        let summarize = |line: &str| {
            let line: Value = serde_json::from_str(line).expect("JSON");
            assert_eq!((&line["user"], &line["key"]), (&json!("ann"), &json!("k")));
            json!([line["result"], line["outcome"], line["revision"], line["late"]])
        };
        lines.text.lines().map(summarize).collect()
    }
}

#[test]
fn a_write_that_the_quota_rejects_is_logged_without_an_outcome() {
    let mut fixture = Fixture::new();
    let status = Error::NoSpace.into();
    fixture.logger.on_result(fixture.call.key, Err(&status), fixture.call.started_at);
    fixture.end(&status);
    assert_eq!(fixture.lines(), json!([["ResourceExhausted", null, null, null]]));
}

#[test]
fn a_write_that_has_timed_out_is_unknown_until_it_is_applied() {
    for error in TIMEOUT_ERRORS {
        let mut fixture = Fixture::new();
        let status = Status::from(error);
        let started_at = fixture.call.started_at;
        fixture.logger.record_expired(9, fixture.call.key);
        fixture.logger.on_result(fixture.call.key, Err(&status), started_at);
        fixture.end(&status);
        fixture.logger.tick(started_at + TIMEOUT / 2, TIMEOUT);
        assert_eq!(fixture.lines(), json!([]));
        fixture.logger.tick(started_at + TIMEOUT, TIMEOUT);
        fixture.logger.tick(started_at + 2 * TIMEOUT, TIMEOUT);
        assert_eq!(fixture.lines(), json!([[status.code.name(), "unknown", null, null]]));
        fixture.logger.on_late_result(9, Applied::new(Some(PUT), None), &Status::OK, started_at);
        fixture.logger.close(started_at + 3 * TIMEOUT);
        assert_eq!(fixture.lines(), json!([["OK", null, 5, true]]));
    }
}

#[test]
fn the_end_of_a_call_does_not_decide_the_outcome_of_its_write() {
    for status in [CANCELED, Status::fixed(Code::Internal, "garbage after the request")] {
        let mut open = Fixture::new();
        open.end(&status);
        open.logger.close(open.call.started_at);
        assert_eq!(open.lines(), json!([[status.code.name(), "unknown", null, null]]));

        let mut withdrawn = Fixture::new();
        withdrawn.end(&status);
        withdrawn.logger.on_withdrawn(withdrawn.call.key, withdrawn.call.started_at);
        assert_eq!(withdrawn.lines(), json!([[status.code.name(), null, null, null]]));
    }
}

#[test]
fn a_write_without_an_outcome_is_not_kept_for_ever() {
    let mut fixture = Fixture::new();
    fixture.end(&CANCELED);
    fixture.logger.tick(fixture.call.started_at + Duration::from_secs(60 * 60), TIMEOUT);
    assert!(!fixture.logger.is_pending(fixture.call.key));
    assert_eq!(fixture.lines(), json!([["Canceled", "unknown", null, null]]));
}

#[test]
fn a_flood_cannot_take_the_only_line_of_a_write_that_may_have_run() {
    let ends: [fn(&mut Logger, Instant); 2] =
        [Logger::close, |logger, now| logger.tick(now + Duration::from_secs(60 * 60), TIMEOUT)];
    for end in ends {
        let mut fixture = Fixture::new();
        fixture.logger.log.charge(RateLimitClass::UnknownOutcome, 1 << 20);
        fixture.end(&CANCELED);
        fixture.logger.tick(fixture.call.started_at + TIMEOUT, TIMEOUT);
        let mut summary = Lines::default();
        fixture.logger.submit();
        fixture.logger.log.take(&mut summary);
        let summary: Value = serde_json::from_str(&summary.text).expect("one line");
        assert_eq!(summary["method"], "AccessLog/Omitted");
        end(&mut fixture.logger, fixture.call.started_at + TIMEOUT);
        assert_eq!(fixture.lines(), json!([["Canceled", "unknown", null, null]]));
    }
}

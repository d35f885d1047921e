use super::Error;
use api::{Code, Status};

#[test]
fn errors_report_whether_the_call_may_have_taken_effect() {
    let status = |code| Error::from(Status::fixed(code, "x"));
    let reason = || Some("no leader".to_owned());
    for (error, expected) in [
        (Error::from(api::Error::Timeout), true),
        (api::Error::NoSpace.into(), true),
        (api::Error::NoLeader.into(), false),
        (api::Error::LeaseNotFound.into(), false),
        (status(Code::Unavailable), true),
        (status(Code::PermissionDenied), false),
        (Error::NotSent(Status::fixed(Code::Unavailable, "x")), false),
        (Error::timed_out(None, true), true),
        (Error::timed_out(reason(), true), true),
        (Error::timed_out(reason(), false), false),
        (Error::Unreachable { reason: String::new() }, false),
    ] {
        assert_eq!(error.may_have_taken_effect(), expected, "{error}");
    }
    assert_eq!(
        Error::timed_out(reason(), true).to_string(),
        "context deadline exceeded: no leader; the call may have taken effect"
    );
}

#[test]
fn errors_are_found_by_text() {
    let status = Status::fixed(Code::Unknown, "etcdserver: too many requests");
    let error = Error::from(status);
    assert!(error.is(api::Error::TooManyRequests));
    assert_eq!(error.code(), Code::ResourceExhausted);
    assert_eq!(error.to_string(), "etcdserver: too many requests");
}

#[test]
fn other_statuses_read_as_in_go() {
    let error = Error::from(Status::fixed(Code::Unavailable, "gone"));
    assert_eq!(error.to_string(), "rpc error: code = Unavailable desc = gone");
    let error = Error::from(api::Error::RangeStreamSort);
    let expected =
        "rpc error: code = Unimplemented desc = RangeStream does not support custom sort orders";
    assert_eq!(error.to_string(), expected);
}

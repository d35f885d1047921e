use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::{Report, view};
use crate::command::top::layout::Canvas;
use crate::command::top::selection::{Screen, Selection, Sort};
use crate::printable::tests::{HOSTILE, assert_harmless};
use crate::printable::width;
use crate::terminal::Colorizer;

fn entry(name: &str, requests: u64, bytes: u64, seconds: f64) -> Value {
    json!({"name": name, "requests": requests, "bytes": bytes, "seconds": seconds})
}

/// A member's response with `name` in every field that holds a name.
fn response(id: &str, name: &str, seconds: f64) -> Value {
    let many = entry("/many", 60, 100, 0.25);
    let large = entry(name, 10, 4000, seconds);
    let ranks = json!({"by_requests": [many], "by_bytes": [large, many], "by_time": [large]});
    json!({
        "member_id": id, "window_seconds": 60.0, "total": entry("", 100, 5000, 2.0),
        "keys": ranks, "prefixes": ranks, "clients": ranks,
        "slowest": [{
            "time": "2020-12-31T11:35:07.5Z", "seconds": seconds, "method": "KV/Range", "key": name,
            "range_end": "", "client": "10.0.0.9:5555", "user": "ann", "result": "OK",
        }],
        "watchers": [{"prefix": name, "watchers": 4}, {"prefix": "", "watchers": 3}],
        "leases": [{"prefix": name, "leases": 1, "keys": 1}, {"prefix": "/l/", "leases": 2, "keys": 9}],
    })
}

fn merged(responses: impl IntoIterator<Item = (&'static str, Result<Value, String>)>) -> Report {
    let parse = |response| serde_json::from_value(response).expect("a page");
    Report::merge(
        responses.into_iter().map(|(at, response)| (at.to_owned(), response.map(parse))).collect(),
    )
}

/// Two members, the second URL of the first, and an endpoint without statistics.
fn report() -> Report {
    merged([
        ("http://a:1", Ok(response("1", "/a", 0.125))),
        ("http://b:1", Ok(response("2", "/b", 1.5))),
        ("http://a:2", Ok(response("1", "/a", 0.125))),
        ("http://c:1", Err("is down".to_owned())),
    ])
}

fn text(report: &Report, screen: Screen, sort: Sort, columns: Option<usize>) -> String {
    let canvas = Canvas { columns, colorizer: Colorizer::NONE };
    view::text(report, Selection { screen, sort }, canvas, &TimeZone::UTC)
}

fn table(screen: Screen, sort: Sort) -> String {
    let text = text(&report(), screen, sort, None);
    text.split_once("\n\n").expect("a table").1.to_owned()
}

#[test]
fn a_member_that_counts_no_requests_is_not_shown_as_idle() {
    let mut page = response("1", "/a", 0.125);
    page["disabled"] = true.into();
    let report = merged([("http://a:1", Ok(page))]);
    for screen in [Screen::Keys, Screen::Prefixes, Screen::Clients, Screen::Slowest] {
        let text = text(&report, screen, Sort::Requests, None);
        assert!(text.contains("from 0 of 1 members"), "{text}");
        assert!(text.ends_with("--enable-hot-spots=false\n"), "{text}");
    }
    let text = text(&report, Screen::Watchers, Sort::Requests, None);
    assert!(text.contains("from 1 of 1 members") && text.contains("/a"), "{text}");
}

#[test]
fn loads_are_added_up_once_for_each_member() {
    let expected = "\
busiest keys by requests, from 2 of 3 members
total of the last 60s: 200 requests, 10 kB, 4.0s
http://c:1: is down

REQUESTS   BYTES   TIME  SHARE  KEY
     120   200 B  500ms    60%  /many
      10  4.0 kB  125ms     5%  /a
      10  4.0 kB   1.5s     5%  /b
";
    assert_eq!(text(&report(), Screen::Keys, Sort::Requests, Some(80)), expected);
}

#[test]
fn each_order_has_its_own_ranking() {
    for screen in [Screen::Keys, Screen::Prefixes, Screen::Clients] {
        for (sort, expected) in
            [(Sort::Bytes, ["/a", "/b", "/many"]), (Sort::Time, ["/b", "/many", "/a"])]
        {
            let table = table(screen, sort);
            let names = table.lines().skip(1).filter_map(|line| line.rsplit(' ').next());
            assert_eq!(names.collect::<Vec<_>>(), expected, "{table}");
        }
    }
}

#[test]
fn the_slowest_requests_are_merged() {
    let expected = " TOOK  AT        MEMBER  METHOD  RESULT  CLIENT        KEY
 1.5s  11:35:07  b:1     Range   OK      ann@10.0.0.9  /b
125ms  11:35:07  a:1     Range   OK      ann@10.0.0.9  /a
";
    assert_eq!(table(Screen::Slowest, Sort::Requests), expected);
}

#[test]
fn watchers_are_added_up_and_leases_are_not() {
    assert_eq!(
        table(Screen::Watchers, Sort::Requests),
        "WATCHERS  PREFIX\n       6  (no prefix)\n       4  /a\n       4  /b\n"
    );
    assert_eq!(
        table(Screen::Leases, Sort::Requests),
        "LEASES  KEYS  PREFIX\n     2     9  /l/\n     1     1  /a\n     1     1  /b\n"
    );
}

#[test]
fn json_has_the_rows_of_the_screen_and_the_errors() {
    let parsed = |screen, sort| -> Value {
        serde_json::from_str(&view::json(&report(), Selection { screen, sort })).expect("JSON")
    };
    let clients = parsed(Screen::Clients, Sort::Time);
    assert_eq!((&clients["members"], &clients["sort"]), (&json!(2), &json!("time")));
    assert_eq!(clients["total"]["requests"], 200);
    assert_eq!(clients["clients"][1], entry("/many", 120, 200, 0.5));
    assert_eq!(clients["errors"], json!([{"endpoint": "http://c:1", "error": "is down"}]));
    let slowest = &parsed(Screen::Slowest, Sort::Requests)["slowest"][0];
    assert_eq!(slowest["endpoint"], "http://b:1");
    assert_eq!(slowest["client"], "10.0.0.9:5555");
}

/// Two members that have this string in every field that is shown.
fn filled_with(text: &str) -> Report {
    let response = |id: &str| {
        let mut response = response(id, text, 12.0);
        for field in ["time", "method", "range_end", "client", "user", "result"] {
            response["slowest"][0][field] = json!(text);
        }
        Ok(response)
    };
    let failure = ("c:1".to_owned(), Err(format!("{HOSTILE} {}", "and advice ".repeat(20))));
    let parse = |id| response(id).map(|response| serde_json::from_value(response).expect("a page"));
    Report::merge(vec![(text.to_owned(), parse("1")), ("b:1".to_owned(), parse("2")), failure])
}

#[test]
fn no_screen_passes_on_control_characters() {
    let report = filled_with(HOSTILE);
    for &screen in &Screen::ALL[1..] {
        for columns in [None, Some(80), Some(1)] {
            assert_harmless(&text(&report, screen, Sort::Bytes, columns));
        }
    }
}

#[test]
fn long_names_fit_the_terminal_beside_their_numbers() {
    for name in ["k".repeat(100_000) + "end", "鍵".repeat(256) + "end"] {
        let mut report = filled_with(&name);
        report.failures[0].error = "much advice ".repeat(20);
        for &screen in &Screen::ALL[1..] {
            let text = text(&report, screen, Sort::Time, Some(80));
            assert!(text.lines().all(|line| width(line) <= 80), "{text}");
            assert!(text.contains('…') && text.contains("end"), "{text}");
            assert_eq!(text.matches("advice").count(), 20, "{text}");
        }
        let keys = text(&report, Screen::Keys, Sort::Time, Some(80));
        assert!(keys.contains("\n      20  8.0 kB    24s   100%  "), "{keys}");
    }
}

#[test]
fn extreme_numbers_and_empty_lists_are_shown() {
    let extreme = |id| {
        let mut response = response(id, "/a", f64::MAX);
        response["total"] = entry("", u64::MAX, u64::MAX, f64::MAX);
        response["watchers"] = json!([]);
        Ok(response)
    };
    let report = merged([("a:1", extreme("1")), ("b:1", extreme("2"))]);
    let keys = text(&report, Screen::Keys, Sort::Time, None);
    assert!(keys.contains("18446744073709551615 requests"), "{keys}");
    let json = view::json(&report, Selection { screen: Screen::Keys, sort: Sort::Time });
    serde_json::from_str::<Value>(&json).expect("JSON");
    let watchers = text(&report, Screen::Watchers, Sort::Time, None);
    assert_eq!(watchers, "watchers by prefix, from 2 of 2 members\n\nnone\n");
}

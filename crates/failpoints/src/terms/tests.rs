use super::*;

/// Evaluates the terms several times; returns what was performed each time (`-` for nothing) and
/// the final count.
fn evaluate_repeatedly(text: &str, times: usize) -> String {
    let Some(terms) = Terms::parse(text) else { return "bad".to_owned() };
    let mut done = Vec::new();
    for _ in 0..times {
        let mut action = "-".to_owned();
        let value = terms.evaluate(|performed, value| {
            action = format!("{performed:?}({value})");
            (performed == Action::Return).then(|| value.clone())
        });
        assert!(value.is_none() || action.starts_with("Return"));
        done.push(action);
    }
    format!("{} count {}", done.join(" "), terms.count())
}

#[test]
fn terms_in_order() {
    let cases = [
        ("panic", 2, "Panic({}) Panic({}) count 2"),
        ("off", 1, "Off({}) count 1"),
        ("sleep(100)", 1, "Sleep(100) count 1"),
        ("sleep(\"1s\")", 1, "Sleep(1s) count 1"),
        ("return(\"a b\")", 1, "Return(a b) count 1"),
        ("return(true)", 1, "Return(true) count 1"),
        ("return()", 1, "Return({}) count 1"),
        ("return(-5)", 1, "Return(-5) count 1"),
        ("2*sleep(10)", 3, "Sleep(10) Sleep(10) - count 2"),
        ("1*print->2*return(1)->panic", 4, "Print({}) Return(1) Return(1) Panic({}) count 4"),
        ("100.0%panic", 1, "Panic({}) count 1"),
        ("100%1*panic", 2, "Panic({}) - count 1"),
        ("0.0%panic", 1, "- count 0"),
        ("1*off->break", 2, "Off({}) Break({}) count 2"),
    ];
    for (text, times, expected) in cases {
        assert_eq!(evaluate_repeatedly(text, times), expected, "{text}");
    }
}

#[test]
fn invalid_terms_are_rejected() {
    let bad = [
        "",
        "panics",
        "nothing",
        "3*",
        "50%",
        "3panic",
        "sleep(",
        "sleep(1",
        "sleep(x)",
        "panic-",
        "panic>panic",
        "panic panic",
        "->",
        "return(\"a)",
        "return(\"a\"",
        "1.2*panic",
        "99999999999999999999*panic",
        "..%panic",
    ];
    for text in bad {
        assert_eq!(evaluate_repeatedly(text, 1), "bad", "{text}");
    }
}

#[test]
fn a_term_fires_with_its_probability() {
    let terms = Terms::parse("25.0%return(1)").expect("terms");
    let hits = (0..4_000).filter(|_| terms.evaluate(|_, value| Some(value.clone())).is_some());
    // The bounds are ten standard deviations from the expected 1,000.
    let hits = hits.count();
    assert!((720..=1_280).contains(&hits), "{hits}");
    assert_eq!(terms.count(), hits as u64);
}

#[test]
fn durations_parse_as_in_go() {
    let cases = [
        ("1s", Some(1_000)),
        ("1.5s", Some(1_500)),
        ("100ms", Some(100)),
        ("1m30s", Some(90_000)),
        ("2h", Some(7_200_000)),
        ("0", Some(0)),
        ("", None),
        ("1", None),
        ("s", None),
        ("-1s", None),
        ("1e9s", None),
        ("1.2.3s", None),
    ];
    for (text, millis) in cases {
        let duration = Value::Text(text.to_owned()).duration();
        assert_eq!(duration, millis.map(Duration::from_millis), "{text}");
    }
}

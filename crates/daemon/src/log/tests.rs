use super::*;

#[test]
fn levels_may_be_written_in_capitals() {
    for (text, expected) in [
        ("WARN", Some(Level::WARN)),
        ("warning", Some(Level::WARN)),
        ("", Some(Level::INFO)),
        ("Fatal", Some(Level::ERROR)),
        ("chatty", None),
    ] {
        assert_eq!(parse_level(text), expected, "{text}");
    }
}

#[test]
fn a_list_is_an_array_and_what_looks_like_one_is_a_string() {
    let path = std::env::temp_dir().join(format!("log-list-{}", std::process::id()));
    let sink = Sink::File(std::fs::File::create(&path).expect("a file"));
    let log = Log::new(&LogOptions::default(), vec![sink]);
    tracing::subscriber::with_default(log, || {
        tracing::info!(
            list = ?List::new(["a\"b", "c"]),
            text = "[\"d\"]",
            looks_alike = ?format_args!("[1]"),
            none = ?List::new([0_u8; 0]),
            "m"
        );
    });
    let line = std::fs::read_to_string(&path).expect("the line");
    std::fs::remove_file(&path).expect("removed");
    let (_, fields) = line.split_once("\"msg\":").expect("a message");
    let expected = r#""m","list":["a\"b","c"],"text":"[\"d\"]","looks_alike":"[1]","none":[]}"#;
    assert_eq!(fields.trim_end(), expected);
}

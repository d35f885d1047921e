use super::*;

#[test]
fn command_lines() {
    let parse = |line: &str| {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Options::parse(&arguments)
    };
    let defaults = Options {
        cluster: vec!["http://127.0.0.1:9021".to_owned()],
        id: 1,
        port: 9121,
        join: false,
    };
    assert_eq!(parse(""), Ok(defaults));
    let options = parse("--id 2 --cluster http://a:1,http://b:2 -port=7 --join");
    let options = options.expect("flags");
    assert_eq!(options.local_url(), Some("http://b:2"));
    assert!(options.join && options.port == 7);
    let rejection = "invalid value \"70000\" for flag -port: value out of range";
    assert_eq!(parse("--port 70000"), Err(UsageError::Message(rejection.to_owned())));
    assert_eq!(parse("--id 3").expect("flags").local_url(), None);
    assert_eq!(parse("--id 0").expect("flags").local_url(), None);
}

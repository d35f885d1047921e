use super::*;

#[test]
fn a_snapshot_is_gos_json() {
    let store = Store::default();
    for (key, value) in [("/b", "2"), ("/a", "\"1\"\n"), ("/b", "3")] {
        let pair = KeyValue { key: key.into(), value: value.into() };
        store.apply(&pair.encode()).expect("a pair");
    }
    assert!(store.apply(b"junk").is_err());
    let snapshot = store.snapshot();
    assert_eq!(snapshot, r#"{"/a":"\"1\"\n","/b":"3"}"#);

    let other = Store::default();
    other.recover(&snapshot).expect("JSON");
    assert_eq!(other.get(b"/a").as_deref(), Some(&b"\"1\"\n"[..]));
    assert_eq!(other.get(b"/c"), None);
    assert!(other.recover(b"{").is_err());
    assert_eq!(other.get(b"/b").as_deref(), Some(&b"3"[..]));
}

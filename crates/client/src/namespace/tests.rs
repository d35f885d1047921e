use super::{add, strip};
use bytes::Bytes;

#[test]
fn ranges_stay_within_the_prefix() {
    let table: [[&'static [u8]; 5]; 7] = [
        [b"p/", b"a", b"", b"p/a", b""],
        [b"p/", b"abc", b"def", b"p/abc", b"p/def"],
        [b"p/", b"abc", b"\0", b"p/abc", b"p0"],
        [b"p/", b"\0", b"\0", b"p/\0", b"p0"],
        [b"p/", b"\0", b"", b"p/\0", b""],
        [b"\xff\xff", b"abc", b"\0", b"\xff\xffabc", b"\0"],
        [b"", b"abc", b"\0", b"abc", b"\0"],
    ];
    for [prefix, key, end, new_key, new_end] in table {
        let mut key = Bytes::from_static(key);
        let mut end = Bytes::from_static(end);
        add(&Bytes::from_static(prefix), &mut key, &mut end).expect("a key");
        assert_eq!((&*key, &*end), (new_key, new_end));
    }
    let error = add(&Bytes::from_static(b"p/"), &mut Bytes::new(), &mut Bytes::new());
    assert_eq!(error.expect_err("no key").to_string(), "etcdserver: key is not provided");
}

#[test]
fn keys_lose_the_prefix() {
    let mut key = Bytes::from_static(b"p/a");
    strip(&Bytes::from_static(b"p/"), &mut key);
    assert_eq!(key, "a");
}

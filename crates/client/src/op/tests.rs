use api::etcdserverpb::range_request::{SortOrder, SortTarget};

use super::{Get, prefix_end};

#[test]
fn the_end_of_a_prefix() {
    let table: [(&[u8], &[u8]); 5] = [
        (b"a", b"b"),
        (b"a\xff", b"b"),
        (b"ab\xff\xff", b"ac"),
        (b"\xff\xff", b"\0"),
        (b"", b"\0"),
    ];
    for (prefix, end) in table {
        assert_eq!(prefix_end(prefix), end);
    }
}

#[test]
fn an_empty_prefix_is_everything() {
    let request = Get::new("").prefix().request;
    assert_eq!((&*request.key, &*request.range_end), (&b"\0"[..], &b"\0"[..]));
}

#[test]
fn the_natural_order_is_not_requested() {
    let request = Get::new("a").sort(SortTarget::Key, SortOrder::Ascend).request;
    assert_eq!(request.sort_order(), SortOrder::None);
    let request = Get::new("a").sort(SortTarget::Mod, SortOrder::Ascend).request;
    assert_eq!(request.sort_order(), SortOrder::Ascend);
}

use super::{lease_name, unique_key};

#[test]
fn leases_are_named_as_in_go() {
    assert_eq!(lease_name(0x694d), "694d");
    assert_eq!(lease_name(-1), "-1");
}

#[test]
fn no_two_keys_are_the_same() {
    let keys: std::collections::BTreeSet<_> = (0..1000).map(|_| unique_key("a")).collect();
    assert_eq!(keys.len(), 1000);
}

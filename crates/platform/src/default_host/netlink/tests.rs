use super::*;

#[test]
fn messages_and_attributes_are_parsed() {
    let mut route = vec![2, 0, 0, 0, RT_TABLE_MAIN, 0, 0, 0, 0, 0, 0, 0];
    for (kind, value) in [(RTA_OIF, [3, 0, 0, 0]), (RTA_PREFSRC, [10, 0, 0, 7])] {
        route.extend(8_u16.to_ne_bytes());
        route.extend(kind.to_ne_bytes());
        route.extend(value);
    }
    let mut message = (HEADER_LEN as u32 + route.len() as u32).to_ne_bytes().to_vec();
    message.extend(RTM_NEWROUTE.to_ne_bytes());
    message.extend([0; 10]);
    message.extend(&route);
    assert_eq!(
        split_message(&message),
        Some((Message { kind: RTM_NEWROUTE, body: &route }, &[][..]))
    );
    let attributes = attributes(&route, ROUTE_LEN);
    assert_eq!(attribute(&attributes, RTA_OIF), Some(&[3, 0, 0, 0][..]));
    let host = attribute(&attributes, RTA_PREFSRC).and_then(address);
    assert_eq!(host, Some(IpAddr::from([10, 0, 0, 7])));
}

#[test]
fn truncated_netlink_data_ends_the_list() {
    assert_eq!(split_message(&[40, 0, 0, 0, 24, 0]), None);
    assert_eq!(attributes(&[9, 0, 4, 0, 1], 0), []);
    assert_eq!(attributes(&[0, 0, 4, 0], 0), []);
}

/// Checks that the kernel responds, whatever routes this machine has.
#[test]
fn the_kernel_is_queried() {
    let routes = dump(RTM_GETROUTE, RTM_NEWROUTE).expect("an answer");
    assert!(routes.iter().all(|route| route.len() >= ROUTE_LEN));
}

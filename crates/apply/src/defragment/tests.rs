//! Tests what a request to defragment waits for.

use super::*;

#[test]
fn a_request_waits_for_the_compactions_before_it_and_no_others() {
    let mut requests = DefragQueue::default();
    requests.request(1, Some(10));
    requests.request(2, Some(20));
    requests.handle_compaction(Some(9));
    requests.handle_frozen();
    assert!(!requests.start());
    requests.handle_compaction(Some(10));
    assert!(requests.is_waiting_for_batch() && requests.is_waiting_for_compaction());
    assert!(!requests.start(), "the deletions are in the open batch");
    requests.handle_frozen();
    assert!(requests.start());
    assert_eq!(requests.take_finished().collect::<Vec<_>>(), [1]);
    requests.handle_compaction(None);
    requests.handle_frozen();
    assert!(requests.start());
    assert_eq!(requests.take_finished().collect::<Vec<_>>(), [2]);
}

#[test]
fn a_request_made_during_a_rewriting_gets_the_next_one() {
    let mut requests = DefragQueue::default();
    requests.request(1, None);
    requests.request(2, None);
    requests.handle_frozen();
    assert!(requests.start());
    requests.request(3, None);
    requests.handle_frozen();
    assert!(!requests.start(), "one at a time");
    assert_eq!(requests.take_finished().collect::<Vec<_>>(), [1, 2]);
    assert!(requests.start());
    assert_eq!(requests.take_finished().collect::<Vec<_>>(), [3]);
    assert!(!requests.start());
}

#[test]
fn an_automatic_request_has_no_client_and_does_not_hide_one() {
    let mut requests = DefragQueue::default();
    requests.request_automatic(1, None);
    requests.handle_frozen();
    assert!(requests.start() && !requests.is_running_for_client());
    requests.request(2, None);
    assert_eq!(requests.take_finished().collect::<Vec<_>>(), [1]);
    requests.handle_frozen();
    assert!(requests.start() && requests.is_running_for_client());
    assert_eq!(requests.take_finished().collect::<Vec<_>>(), [2]);
    requests.handle_frozen();
    assert!(requests.is_empty() && !requests.start());
}

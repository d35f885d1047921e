//! Tests late responses, reads that clients have given up, and the reports of delays.

use super::*;

fn ticks(reads: &mut Reads, count: usize) -> Vec<ReadDelay> {
    (0..count).filter_map(|_| reads.tick()).collect()
}

#[test]
fn a_late_response_to_an_earlier_request_counts() {
    let mut reads = Reads::new(1, 0, 2, 5);
    reads.request(7);
    let first = reads.issue().expect("a question");
    assert_eq!(reads.issue(), None, "it is asked");
    assert_eq!(ticks(&mut reads, 2), [ReadDelay::Retried { request: 1, ticks: 2 }]);
    let second = reads.issue().expect("it is asked again");
    assert_ne!(first, second);
    assert_eq!(reads.issue(), None);
    reads.request(8);
    reads.issue().expect("a question");
    reads.handle_confirmation(&first, 3);
    assert_eq!(reads.take_ready(3), [7], "the other was asked for later");
    reads.handle_confirmation(&second, 3);
    assert_eq!(reads.take_ready(3), [0_u64; 0]);
    assert_eq!(ticks(&mut reads, 1), []);
}

#[test]
fn reads_that_clients_have_given_up_take_no_memory() {
    let mut reads = Reads::new(1, 0, 2, 5);
    let mut last = None;
    for tick in 0..1000 {
        reads.request(tick);
        // The leader can be reached half of the time, and never responds.
        if tick % 20 < 10 {
            last = reads.issue().or(last);
        } else if tick % 20 == 10 {
            reads.reissue();
        }
        reads.tick();
        let waiting = reads.issued.iter().map(|(_, reads)| reads.len()).sum::<usize>();
        assert!(waiting + reads.queued.len() <= 20, "{reads:?}");
        assert!(reads.issued.len() <= 20, "{reads:?}");
    }
    let context = reads.issue().or(last).expect("a question");
    reads.handle_confirmation(&context, 3);
    let ready = reads.take_ready(3);
    assert!(ready.contains(&999) && !ready.contains(&900), "{ready:?}");
    ticks(&mut reads, 100);
    assert!(reads.queued.is_empty() && reads.issued.is_empty());
}

#[test]
fn delays_are_reported_until_clients_have_given_up() {
    let mut reads = Reads::new(1, 0, 2, 5);
    assert_eq!(ticks(&mut reads, 9), [], "there is no read");
    reads.request(7);
    let retried = ReadDelay::Retried { request: 0, ticks: 2 };
    let timed_out = ReadDelay::TimedOut { ticks: 5 };
    assert_eq!(ticks(&mut reads, 20), [retried, retried, timed_out]);
    reads.request(8);
    assert_eq!(ticks(&mut reads, 5), [retried, retried, timed_out]);
    assert!(!reads.are_waiting());
    reads.request(9);
    assert!(reads.are_waiting());
    let old = reads.issue().expect("a question");
    reads.reissue();
    reads.handle_confirmation(&old, 1);
    assert_eq!(reads.take_ready(1), [0_u64; 0], "that leader is gone");
}

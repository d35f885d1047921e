//! S3 servers that truncate their listings.

use super::mock_s3::{MockS3, Paging};
use super::support::Setup;

/// A bucket with two timelines, of which the second ends at revision 6.
fn two_timelines() -> (Setup, MockS3) {
    let mut setup = Setup::new();
    let s3 = MockS3::attach(&mut setup);
    setup.back_up("", 2..=2);
    setup.serve("emptied");
    setup.back_up(&setup.accept_flag(), 2..=6);
    (setup, s3)
}

#[test]
fn a_truncated_listing_is_continued_in_both_versions_of_the_protocol() {
    let (setup, s3) = two_timelines();
    s3.state().directory_page_max = Some(1);
    s3.state().object_page_max = Some(2);
    let pagings = [Paging::Token, Paging::StartAfter, Paging::NextMarker, Paging::LastName];
    for (paging, revision) in pagings.into_iter().zip(7..) {
        s3.state().paging = paging;
        let backup_process = setup.follow("", "following");
        setup.record(revision..=revision);
        let log = backup_process.log();
        assert!(!log.contains("taking a base"), "{paging:?}: {log}");
        backup_process.stop();
        setup.succeeds("prune --keep 7d --merge-after 0");
        assert!(setup.succeeds("verify").contains(&format!("last revision is {revision}.")));
        let list = setup.succeeds("list");
        assert_eq!(list.matches("Timeline ").count(), 2, "{paging:?}: {list}");
    }
}

#[test]
fn a_listing_that_cannot_be_continued_fails_and_changes_nothing() {
    let (setup, s3) = two_timelines();
    let objects = s3.state().objects.clone();
    for (directory_page_max, object_page_max) in [(Some(1), None), (Some(2), None), (None, Some(2))]
    {
        s3.state().directory_page_max = directory_page_max;
        s3.state().object_page_max = object_page_max;
        for paging in [
            Paging::SameToken,
            Paging::NewTokens,
            Paging::SameMarker,
            Paging::Stuck,
            Paging::Empty,
            Paging::Error,
        ] {
            s3.state().paging = paging;
            let reason = if paging == Paging::Error { "SlowDown" } else { "truncates the listing" };
            for command in ["verify", "restore", "prune --keep 0s", "follow --keep 0s"] {
                setup.fails_with(command, reason);
            }
        }
    }
    assert!(s3.state().objects == objects);
}

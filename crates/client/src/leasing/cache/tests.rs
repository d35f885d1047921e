use super::*;

const KEY: Bytes = Bytes::from_static(b"k");

fn is_cached(cache: &Cache) -> bool {
    cache.get(&RangeRequest { key: KEY, ..RangeRequest::default() }).is_some()
}

fn acquire(cache: &Cache, revision: i64) {
    cache.begin_acquisition(&KEY).expect("no backoff").succeed(revision, GetResponse::default());
}

#[test]
fn a_response_is_not_cached_if_a_later_event_has_overtaken_it() {
    for (lost_revision, expected) in [(4, true), (6, false)] {
        let cache = Cache::default();
        let key = KEY;
        let acquisition = cache.begin_acquisition(&key).expect("a new key");
        cache.on_lost(&key, lost_revision);
        acquisition.succeed(5, GetResponse::default());
        assert_eq!(is_cached(&cache), expected);

        let cache = Cache::default();
        acquire(&cache, 5);
        cache.on_lost(&key, lost_revision);
        assert_eq!(is_cached(&cache), expected);
    }
}

#[test]
fn a_response_is_not_cached_after_its_lease_was_released() {
    let cache = Cache::default();
    let key = KEY;
    let late = cache.begin_acquisition(&key).expect("a new key");
    assert!(cache.begin_yield(&key, 5));
    assert!(!cache.begin_yield(&key, 5), "one release serves all writers");
    assert!(cache.begin_acquisition(&key).is_none());
    cache.end_yield(&key, 5);
    let next = cache.begin_acquisition(&key).expect("a released key");
    late.succeed(5, GetResponse::default());
    assert!(!is_cached(&cache));
    next.succeed(9, GetResponse::default());
    assert!(is_cached(&cache));
}

#[tokio::test(start_paused = true)]
async fn a_write_may_only_ignore_a_lease_whose_value_is_gone() {
    let cache = Cache::default();
    let key = KEY;
    acquire(&cache, 5);
    assert_eq!(cache.begin_write(&key), 5);
    assert!(!is_cached(&cache));
    assert!(cache.begin_acquisition(&key).is_none());
    // The write never ends.
    tokio::time::advance(WRITE_BACKOFF).await;
    let acquisition = cache.begin_acquisition(&key).expect("the backoff is over");
    assert_eq!(cache.begin_write(&key), 5);
    acquisition.succeed(8, GetResponse::default());
    assert_eq!(cache.begin_write(&key), 8);
    assert!(!is_cached(&cache));
}

#[test]
fn a_key_without_a_lease_takes_no_memory() {
    let cache = Cache::default();
    drop(cache.begin_acquisition(&KEY));
    assert!(cache.keys().states.is_empty());
    cache.begin_acquisition(&KEY).expect("a new key").fail(0);
    cache.begin_write(b"written");
    cache.on_lost(b"foreign", 3);
    cache.begin_yield(b"marked", 4);
    cache.end_yield(b"marked", 4);
    assert!(cache.keys().states.is_empty());
}

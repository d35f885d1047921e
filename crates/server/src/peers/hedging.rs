//! Queries of peers, with timeouts and hedging that tolerate high-latency peers without blocking on
//! unresponsive ones.

use std::pin::pin;
use std::time::Duration;

use cluster::{Member, TimeLimits};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use rpc::State;
use tokio::time::timeout;

/// How often a wait checks whether its response is still expected.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The hedging delay: how long to wait for a URL before also trying the next one.
const HEDGE_DELAY: Duration = Duration::from_millis(300);

/// Whether Raft's messages pass between this member and another. That distinguishes a distant
/// member from one that is down.
pub(crate) fn is_connected(state: &State, id: u64) -> bool {
    state.active_since.read().contains_key(&id)
}

/// Waits for a response for [`TimeLimits::GRACE`], and then for as long as it is expected. The
/// request must have a timeout of its own.
pub(crate) async fn wait_while_expected<T>(
    response: impl Future<Output = T>,
    is_expected: impl Fn() -> bool,
) -> Option<T> {
    let mut response = pin!(response);
    let mut limit = TimeLimits::GRACE;
    loop {
        match timeout(limit, &mut response).await {
            Ok(response) => return Some(response),
            Err(_) if is_expected() => limit = CHECK_INTERVAL,
            Err(_) => return None,
        }
    }
}

/// Makes a request of all `members` concurrently, and yields each with its response as that
/// arrives. The response is `None` if it is [no longer waited for](wait_while_expected), which
/// `is_expected` decides by the member's ID.
pub(crate) fn query_all<'a, F: Future>(
    members: impl IntoIterator<Item = &'a Member>,
    is_expected: impl Fn(u64) -> bool + Copy,
    request: impl Fn(&'a Member) -> F,
) -> FuturesUnordered<impl Future<Output = (&'a Member, Option<F::Output>)>> {
    let query = |member: &'a Member| {
        let response = Box::pin(request(member));
        async move { (member, wait_while_expected(response, move || is_expected(member.id)).await) }
    };
    members.into_iter().map(query).collect()
}

/// Sends a hedged request to the URLs in order, and returns the first response. The next URL is
/// tried when the previous one fails or is slow; earlier requests stay in flight. The error is the
/// last one, or `None` if there is no URL.
pub(crate) async fn hedged_request<'a, T, E, F: Future<Output = Result<T, E>>>(
    urls: &'a [String],
    query: impl Fn(&'a str) -> F,
) -> Result<T, Option<E>> {
    let mut urls = urls.iter();
    let mut in_flight = FuturesUnordered::new();
    let mut last_error = None;
    loop {
        let next = match urls.next() {
            Some(url) => {
                in_flight.push(query(url));
                timeout(HEDGE_DELAY, in_flight.next()).await.ok().flatten()
            }
            None if in_flight.is_empty() => return Err(last_error),
            None => in_flight.next().await,
        };
        match next {
            Some(Ok(response)) => return Ok(response),
            Some(Err(error)) => last_error = Some(error),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_response_that_is_expected_is_waited_for_beyond_the_grace() {
        // When the response arrives and until when it is expected, then whether it counts and when
        // the wait ends, in milliseconds.
        let cases = [
            (900, 0, true, 900),
            (3650, 0, false, 1000),
            (3650, 9000, true, 3650),
            (9000, 4950, false, 5000),
        ];
        for (response_at, expected_until, counts, end) in cases {
            let started_at = Instant::now();
            let response = sleep(Duration::from_millis(response_at));
            let response =
                wait_while_expected(response, || started_at.elapsed().as_millis() < expected_until)
                    .await;
            assert_eq!((response.is_some(), started_at.elapsed().as_millis()), (counts, end));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_url_does_not_hold_up_the_others_and_a_distant_one_still_counts() {
        // Each URL says whether it responds or fails, and after how many milliseconds.
        let cases: [(&[&str], _, _); 6] = [
            (&["+200", "+0"], Ok(200), 200),
            (&["-0", "-0", "+10"], Ok(10), 10),
            (&["-9000", "+10"], Ok(10), 310),
            (&["+3600", "+3500", "-0"], Ok(3600), 3600),
            (&["-9000", "-0"], Err(Some(9000)), 9000),
            (&[], Err(None), 0),
        ];
        for (urls, expected, end) in cases {
            let urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
            let query = async |url: &str| {
                let millis: u64 = url[1..].parse().expect("a number");
                sleep(Duration::from_millis(millis)).await;
                if url.starts_with('+') { Ok(millis) } else { Err(millis) }
            };
            let started_at = Instant::now();
            assert_eq!(hedged_request(&urls, query).await, expected, "{urls:?}");
            assert_eq!(started_at.elapsed().as_millis(), end, "{urls:?}");
        }
    }
}

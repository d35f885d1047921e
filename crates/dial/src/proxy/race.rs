//! Chooses the route to a destination that has a proxy.
//!
//! The routes start one after the other, as addresses do in Happy Eyeballs, and the first whose
//! handshake completes is used: a tunnel, then a direct connection, then forwarded requests. Go
//! knows only the last for plain HTTP. Here it is the last resort, because a proxy that forwards a
//! probe may still buffer a stream or reject a large body.
//!
//! DIFF(etcd): etcd fails if the proxy does.

use std::fmt::Display;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tracing::warn;

use super::route::Kind;
use super::url::{ProxyUrl, Scheme};
use super::{Destination, Failure, Protocol, Route, Variable};

/// The head start of a route, and that of one that has worked before. They take at most a quarter
/// and a half of the time limit.
const HEAD_START: Duration = Duration::from_millis(300);
const FALLBACK_HEAD_START: Duration = Duration::from_secs(2);
/// How long a proxy may take in all if the destination has refused a direct connection. The refusal
/// may also come from a firewall.
const TIME_LIMIT_AFTER_REFUSAL: Duration = Duration::from_secs(5);
/// When a tunnel is tried first again: if it has failed at once, if it has delayed the connection,
/// and if the direct connection is refused.
const RETRY_AFTER_FAILURE: Duration = Duration::from_secs(30);
const RETRY_AFTER_DELAY: Duration = Duration::from_secs(600);
const RETRY_AFTER_REFUSAL: Duration = Duration::from_secs(5);

pub(super) async fn run<'a, T, E: Display, F: Future<Output = Result<T, Failure<E>>> + Unpin>(
    variable: &Variable,
    url: &'a ProxyUrl,
    destination: Destination<'a>,
    attempt: impl Fn(Route<'a>) -> F,
) -> Result<T, Failure<E>> {
    let Destination { protocol, address, time_limit, .. } = destination;
    let history = &variable.history;
    let fallback = history.fallback(address, RETRY_AFTER_FAILURE);
    let mut waiting = vec![Kind::Tunnel, Kind::Direct];
    if protocol == Protocol::Http && url.scheme(protocol) != Scheme::Socks5 {
        waiting.push(Kind::Forward);
    }
    waiting.sort_by_key(|&kind| Some(kind) != fallback);
    let head_start = match fallback {
        Some(_) => FALLBACK_HEAD_START.min(time_limit / 2),
        None => HEAD_START.min(time_limit / 4),
    };

    // A destination that was down may have started just after the proxy tried it. So the routes
    // begin anew before the proxy is blamed.
    let mut second_round =
        (fallback.is_none() && history.is_down(address)).then(|| waiting.clone());

    let start = Instant::now();
    let mut running = Vec::new();
    // These two are times since `start`.
    let mut next_start = Duration::ZERO;
    let mut give_up = Duration::MAX;
    let mut direct_failure = None;
    let mut tunnel_failure = None;
    while !waiting.is_empty() || !running.is_empty() {
        if !waiting.is_empty() && (running.is_empty() || start.elapsed() >= next_start) {
            let kind = waiting.remove(0);
            let proxy = (kind != Kind::Direct).then_some(url);
            let needs_proof = proxy.is_some() || !running.is_empty();
            let route = Route { destination, kind, proxy, needs_proof };
            running.push((route, attempt(route)));
            next_start = start.elapsed() + head_start;
        }
        let wake_up = if waiting.is_empty() { give_up } else { next_start };
        let time_left = wake_up.saturating_sub(start.elapsed());
        match timeout(time_left, first_result(&mut running)).await {
            Err(_) if waiting.is_empty() => break,
            Err(_) => {}
            Ok((route, Ok(connection))) => {
                if let Some(routes) = second_round.take().filter(|_| !route.needs_proof) {
                    waiting = routes;
                    running.clear();
                    continue;
                }
                if Some(route.kind) != fallback {
                    remember(variable, url, route);
                }
                return Ok(connection);
            }
            Ok((route, Err(failure))) if route.is_direct() => {
                give_up = time_limit.max(TIME_LIMIT_AFTER_REFUSAL);
                if is_refusal(&failure) {
                    // Callers notice a stopped member by this error, so it must not wait.
                    if fallback == Some(Kind::Direct) {
                        history.limit_fallback(address, RETRY_AFTER_REFUSAL);
                        return Err(failure);
                    }
                    give_up = TIME_LIMIT_AFTER_REFUSAL;
                }
                next_start = Duration::ZERO;
                direct_failure = Some(failure);
            }
            Ok((_, Err(Failure::Dial(error)))) => {
                history.set_failure(address, gotext::os_error(&error));
            }
            Ok((_, Err(Failure::Handshake(error)))) => {
                history.set_failure(address, error.to_string());
                tunnel_failure = Some(Failure::Handshake(error));
            }
        }
    }
    history.set_down(address);
    let direct_failure = direct_failure.expect("the loop ends after the direct route has failed");
    let has_responded =
        matches!(direct_failure, Failure::Handshake(_)) || is_refusal(&direct_failure);
    Err(tunnel_failure.filter(|_| !has_responded).unwrap_or(direct_failure))
}

/// Waits for one of the attempts, and removes it. Earlier ones take precedence.
async fn first_result<'a, F: Future + Unpin>(
    running: &mut Vec<(Route<'a>, F)>,
) -> (Route<'a>, F::Output) {
    poll_fn(|context| {
        for index in 0..running.len() {
            if let Poll::Ready(result) = Pin::new(&mut running[index].1).poll(context) {
                return Poll::Ready((running.remove(index).0, result));
            }
        }
        Poll::Pending
    })
    .await
}

fn is_refusal<E>(failure: &Failure<E>) -> bool {
    matches!(failure, Failure::Dial(error) if error.kind() == ErrorKind::ConnectionRefused)
}

/// Records the route that has worked.
fn remember(variable: &Variable, url: &ProxyUrl, route: Route<'_>) {
    let Destination { protocol, address, .. } = route.destination;
    let history = &variable.history;
    match route.kind {
        Kind::Tunnel => history.forget(address),
        Kind::Forward => history.set_fallback(address, Kind::Forward, RETRY_AFTER_FAILURE),
        Kind::Direct => {
            let duration = if route.needs_proof { RETRY_AFTER_DELAY } else { RETRY_AFTER_FAILURE };
            history.set_fallback(address, Kind::Direct, duration);
            variable.warning.call_once(|| {
                warn!(
                    variable = variable.name,
                    proxy = url.address(protocol),
                    address,
                    error = history.failure(address),
                    "connected directly because the proxy failed; add the address to NO_PROXY if \
                     it needs no proxy"
                );
            });
        }
    }
}

//! Opens TCP connections as Go's `net.Dialer` does.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};

use crate::{Error, resolve};

/// The head start of the preferred address family (RFC 8305).
const FALLBACK_DELAY: Duration = Duration::from_millis(300);
/// The minimum timeout for one address, unless less time is left.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// Connects to `host:port` within `time_limit`, which includes the lookup. The connection has the
/// options of [`platform::set_tcp_options`].
///
/// The addresses of each family are tried sequentially, and share the time. The second family
/// starts when the first has failed, or after 300 ms.
///
/// # Errors
/// The error of the first address, or a lookup error, which [`Error::within`] extracts.
pub async fn connect(address: &str, time_limit: Duration) -> io::Result<TcpStream> {
    connect_from(None, address, time_limit).await
}

/// Like [`connect`]. With a `source`, the connection comes from that address, and only its family
/// is tried.
///
/// # Errors
/// Those of [`connect`], or if the host has no address of that family.
pub async fn connect_from(
    source: Option<IpAddr>,
    address: &str,
    time_limit: Duration,
) -> io::Result<TcpStream> {
    let start = Instant::now();
    let mut targets = resolve(address, time_limit).await?;
    // A machine without IPv6 is still reached at `::`.
    if let [only] = targets[..]
        && only.ip() == Ipv6Addr::UNSPECIFIED
    {
        targets.push((Ipv4Addr::UNSPECIFIED, only.port()).into());
    }
    let source = source.map(|ip| ip.to_canonical()).filter(|ip| !ip.is_unspecified());
    targets.retain(|target| source.is_none_or(|ip| ip.is_ipv4() == target.is_ipv4()));
    if targets.is_empty() {
        return Err(Error::Address(address.to_owned(), "no suitable address found").into());
    }
    let time_left = || time_limit.saturating_sub(start.elapsed());
    Box::pin(happy_eyeballs(&targets, time_left, |target| attempt(source, target))).await
}

/// Happy Eyeballs: tries the address family of the first target, and after a delay the other family
/// in parallel.
async fn happy_eyeballs<T, F: Future<Output = io::Result<T>>>(
    targets: &[SocketAddr],
    time_left: impl Fn() -> Duration,
    attempt: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let (preferred, others): (Vec<_>, Vec<_>) =
        targets.iter().partition(|target| target.is_ipv4() == targets[0].is_ipv4());
    let mut primary = pin!(dial_serial(&preferred, &time_left, &attempt));
    if others.is_empty() {
        return primary.await;
    }
    let mut fallback = pin!(dial_serial(&others, &time_left, &attempt));
    let result = match timeout(FALLBACK_DELAY, &mut primary).await {
        Ok(result) => result,
        Err(_) => tokio::select! {
            result = &mut primary => result,
            result = &mut fallback => return match result {
                Ok(stream) => Ok(stream),
                Err(_) => primary.await,
            },
        },
    };
    match result {
        Ok(stream) => Ok(stream),
        Err(error) => fallback.await.map_err(|_| error),
    }
}

/// Tries one target after the other. Each gets an equal part of the time that is left.
async fn dial_serial<T, F: Future<Output = io::Result<T>>>(
    targets: &[SocketAddr],
    time_left: &impl Fn() -> Duration,
    attempt: &impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let timed_out = || io::Error::new(ErrorKind::TimedOut, "i/o timeout");
    let mut first_error = None;
    for (tried, &target) in targets.iter().enumerate() {
        let remaining = time_left();
        if remaining.is_zero() {
            break;
        }
        let untried = u32::try_from(targets.len() - tried).unwrap_or(u32::MAX);
        let attempt_timeout = (remaining / untried).max(ATTEMPT_TIMEOUT_MIN).min(remaining);
        match timeout(attempt_timeout, attempt(target)).await.unwrap_or_else(|_| Err(timed_out())) {
            Ok(stream) => return Ok(stream),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.unwrap_or_else(timed_out))
}

async fn attempt(source: Option<IpAddr>, mut target: SocketAddr) -> io::Result<TcpStream> {
    // Other operating systems already treat an unspecified address as the local host.
    if cfg!(windows) && target.ip().is_unspecified() {
        let is_ipv4 = target.is_ipv4();
        target.set_ip(if is_ipv4 {
            Ipv4Addr::LOCALHOST.into()
        } else {
            Ipv6Addr::LOCALHOST.into()
        });
    }
    let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(source) = source {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    let stream = socket.connect(target).await?;
    // If nothing listens at a local port, the system may choose that port as the source, and
    // connect it to itself.
    if stream.local_addr()? == target {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    platform::set_tcp_options(&stream);
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use tokio::net::TcpListener;
    use tokio::time::sleep;

    use super::*;

    /// Races targets such as `6s`: the family, and whether it accepts, accepts late, refuses or is
    /// silent. Returns when each attempt began, and the result with its time, in milliseconds.
    async fn dial_timeline(targets: &str, time_limit: Duration) -> String {
        let specs: Vec<&str> = targets.split(' ').collect();
        let targets = (0..).zip(&specs).map(|(port, spec)| match &spec[..1] {
            "4" => SocketAddr::from((Ipv4Addr::LOCALHOST, port)),
            _ => SocketAddr::from((Ipv6Addr::LOCALHOST, port)),
        });
        let start = Instant::now();
        let dial_timeline = RefCell::new(String::new());
        let attempt = |target: SocketAddr| {
            let spec = specs[usize::from(target.port())];
            *dial_timeline.borrow_mut() += &format!("{spec}@{} ", start.elapsed().as_millis());
            async move {
                match &spec[1..] {
                    "a" => {}
                    "l" => sleep(Duration::from_secs(1)).await,
                    "r" => return Err(io::Error::other(format!("{spec} refuses"))),
                    _ => std::future::pending().await,
                }
                Ok(spec.to_owned())
            }
        };
        let time_left = || time_limit.saturating_sub(start.elapsed());
        let result = happy_eyeballs(&targets.collect::<Vec<_>>(), time_left, attempt).await;
        let result = result.unwrap_or_else(|error| error.to_string());
        format!("{}=> {result}@{}", dial_timeline.borrow(), start.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn families_race_and_addresses_share_the_time() {
        for (targets, seconds, expected) in [
            ("6a 4a", 9, "6a@0 => 6a@0"),
            ("6s 6a 4a", 9, "6s@0 4a@300 => 4a@300"),
            ("4s 6a", 9, "4s@0 6a@300 => 6a@300"),
            ("6r 4a", 9, "6r@0 4a@0 => 4a@0"),
            ("6l 4r", 9, "6l@0 4r@300 => 6l@1000"),
            ("6l 4l", 9, "6l@0 4l@300 => 6l@1000"),
            ("6r 4r", 9, "6r@0 4r@0 => 6r refuses@0"),
            ("6s 4r", 9, "6s@0 4r@300 => i/o timeout@9000"),
            ("4s 4s 4a", 9, "4s@0 4s@3000 4a@6000 => 4a@6000"),
            ("4r 4s 4s", 9, "4r@0 4s@0 4s@4500 => 4r refuses@9000"),
            ("4s 4s 4a", 3, "4s@0 4s@2000 => i/o timeout@3000"),
            ("6s 4a", u64::MAX, "6s@0 4a@300 => 4a@300"),
        ] {
            assert_eq!(dial_timeline(targets, Duration::from_secs(seconds)).await, expected);
        }
    }

    #[tokio::test]
    async fn a_source_address_is_used_and_selects_the_family() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let from = |source: IpAddr| connect_from(Some(source), &address, Duration::MAX);
        let stream = from([127, 0, 0, 7].into()).await.expect("connected");
        assert!(stream.nodelay().expect("an option"));
        assert!(socket2::SockRef::from(&stream).keepalive().expect("an option"));
        assert_eq!(listener.accept().await.expect("accepted").1.ip().to_string(), "127.0.0.7");
        let error = from(Ipv6Addr::LOCALHOST.into()).await.expect_err("another family");
        assert_eq!(error.to_string(), format!("address {address}: no suitable address found"));
        assert!(Error::within(&error).is_some());
    }
}

use std::cell::Cell;
use std::collections::VecDeque;

use super::{
    Command, Deadline, Duration, LeaseKeepAliveResponse, Leases, Listener, assumed_ttl, back_off,
};
use crate::error::Error;
use crate::{Client, Config, LeaseKeepAlive};
use api::Error::PermissionDenied;
use testkit::etcd::embedded::{self, Endpoints as _, TestCluster};
use testkit::{PATIENCE, eventually_async, in_time};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

thread_local! {
    /// How far the test of this thread has moved its clock forward.
    static SKIPPED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The clock of keep-alives in the unit tests.
pub(super) fn uptime() -> Duration {
    platform::uptime() + SKIPPED.get()
}

#[test]
fn a_lease_ends_while_the_machine_is_suspended() {
    let (responses, mut keep_alives) = mpsc::channel(1);
    let (end, mut ends) = mpsc::unbounded_channel();
    let deadline = Deadline::after(Duration::from_secs(60));
    let listener = Listener { responses, end, requires_leader: false, deadline: deadline.clone() };
    let mut leases = Leases::default();
    let now = uptime();
    leases.add(Command { id: 7, listener }, now);
    assert_eq!(leases.due(now, true), [7]);
    leases.remove_ended(now + Duration::from_secs(59));
    let response = LeaseKeepAliveResponse { id: 7, ttl: 90, ..LeaseKeepAliveResponse::default() };
    leases.handle_response(response, now);
    assert_eq!(keep_alives.try_recv().expect("a renewal").ttl, 90);
    assert!(!deadline.has_passed());
    leases.remove_ended(now + Duration::from_secs(89));
    assert!(ends.try_recv().is_err());
    // The TTL of a response that was read late counts from the request.
    assert_eq!(leases.due(now + Duration::from_secs(30), true), [7]);
    leases.handle_response(response, now + Duration::from_secs(125));
    assert!(ends.try_recv().is_err());
    leases.remove_ended(now + Duration::from_secs(125));
    assert!(matches!(ends.try_recv(), Ok(Error::KeepAliveHalted)));
    // The application sees that the lease has expired even if the task does nothing.
    deadline.set(now);
    assert!(deadline.has_passed());
}

#[test]
fn requests_do_not_pile_up_while_the_stream_opens() {
    let (responses, _keep_alives) = mpsc::channel(1);
    let (end, _ends) = mpsc::unbounded_channel();
    let deadline = Deadline::after(Duration::from_secs(60));
    let listener = Listener { responses, end, requires_leader: false, deadline };
    let mut leases = Leases::default();
    let now = uptime();
    leases.add(Command { id: 7, listener }, now);
    assert_eq!(leases.due(now, false), [7]);
    for seconds in 1..10 {
        assert!(leases.due(now + Duration::from_secs(seconds), false).is_empty());
    }
    assert_eq!(leases.due(now + Duration::from_secs(10), true), [7]);
}

#[test]
fn a_denied_keep_alive_does_not_affect_other_leases() {
    let mut leases = Leases::default();
    let now = uptime();
    let mut ends = [1, 2, 3].map(|id| {
        let (responses, keep_alives) = mpsc::channel(1);
        let (end, ends) = mpsc::unbounded_channel();
        let deadline = Deadline::after(Duration::from_secs(60));
        let listener = Listener { responses, end, requires_leader: false, deadline };
        leases.add(Command { id, listener }, now);
        (ends, keep_alives)
    });
    assert_eq!(leases.due(now, true), [1, 2, 3]);
    leases.handle_response(LeaseKeepAliveResponse { id: 1, ttl: 60, ..Default::default() }, now);
    leases.handle_permission_denied(&PermissionDenied.into());
    leases.on_reopen(now);
    assert_eq!(leases.due(now, true), [1, 3]);
    let notified = ends.each_mut().map(|(ends, _)| ends.try_recv().is_ok());
    assert_eq!(notified, [false, true, false]);
}

/// Keeps a lease of five seconds alive for a minute, at a server that responds to the requests of
/// the first `served`. Returns when the lease has ended.
fn end_of_lease(assumed: Duration, round_trip: Duration, served: Duration) -> Option<Duration> {
    let (responses, _keep_alives) = mpsc::channel(1);
    let (end, mut ends) = mpsc::unbounded_channel();
    let deadline = Deadline::after(assumed);
    let start = deadline.get() - assumed;
    let mut leases = Leases::default();
    let listener = Listener { responses, end, requires_leader: false, deadline };
    leases.add(Command { id: 7, listener }, start);
    let mut arrivals = VecDeque::new();
    (0..600_u32).map(|step| step * Duration::from_millis(100)).find(|&time| {
        if arrivals.front() == Some(&time) {
            arrivals.pop_front();
            let response = LeaseKeepAliveResponse { id: 7, ttl: 5, ..Default::default() };
            leases.handle_response(response, start + time);
        }
        leases.remove_ended(start + time);
        if !leases.due(start + time, true).is_empty() && time < served {
            arrivals.push_back(time + round_trip);
        }
        ends.try_recv().is_ok()
    })
}

#[test]
fn a_lease_survives_round_trips_of_more_than_half_its_ttl() {
    for round_trip in [100, 1200, 2400, 3000].map(Duration::from_millis) {
        let end = end_of_lease(assumed_ttl(None), round_trip, Duration::MAX);
        assert_eq!(end, None, "{round_trip:?}");
    }
}

#[test]
fn the_dial_timeout_is_the_time_for_the_first_response_only() {
    let second = Duration::from_secs(1);
    let assumed = assumed_ttl(Some(30 * second));
    assert_eq!(end_of_lease(assumed, second, Duration::ZERO), Some(31 * second));
    assert_eq!(end_of_lease(assumed, second, second / 10), Some(6 * second));
}

#[tokio::test(start_paused = true)]
async fn a_lease_expires_during_the_backoff_between_streams() {
    let (responses, _keep_alives) = mpsc::channel(1);
    let (end, mut ends) = mpsc::unbounded_channel();
    let deadline = Deadline::after(Duration::ZERO);
    let listener = Listener { responses, end, requires_leader: false, deadline };
    let mut leases = Leases::default();
    leases.add(Command { id: 7, listener }, uptime());
    tokio::select! {
        biased;
        () = back_off(&mut leases) => panic!("the pause has ended first"),
        end = ends.recv() => assert!(matches!(end, Some(Error::KeepAliveHalted))),
    }
}

/// No keep-alive becomes due in real time before a test has timed out.
const TTL: Duration = Duration::from_secs(6000);
const LEASE: i64 = 7;

/// Starts a single member that has the lease [`LEASE`].
async fn member_with_lease() -> (TestCluster, Client) {
    let cluster = TestCluster::start(1).expect("a cluster");
    let client = Client::connect(Config::new(cluster.endpoints())).await.expect("a client");
    client.lease_grant(TTL.as_secs().cast_signed()).id(LEASE).await.expect("grant");
    (cluster, client)
}

enum Fault {
    Cut,
    Hang,
}

/// A client whose only endpoint is a proxy to `target`, and the sender for the proxy's faults.
async fn client_behind_proxy(target: String) -> (Client, mpsc::UnboundedSender<Fault>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let config = Config::new([listener.local_addr().expect("an address").to_string()])
        .dial_timeout(PATIENCE)
        .reconnect_wait(Duration::from_millis(5), Duration::from_millis(50));
    let (sender, mut faults) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&target).await.expect("the member");
            tokio::select! {
                biased;
                Some(fault) = faults.recv() => match fault {
                    Fault::Cut => {}
                    Fault::Hang => std::future::pending().await,
                },
                _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
            }
        }
    });
    (Client::connect(config).await.expect("a client"), sender)
}

/// Moves the clock forward, and waits for the response to a keep-alive that was sent after that.
async fn expect_renewal_after(time: Duration, keep_alive: &mut LeaseKeepAlive) {
    SKIPPED.set(SKIPPED.get() + time);
    // Deadlines are rounded down to milliseconds.
    let earliest = uptime() + TTL - Duration::from_millis(1);
    let response = in_time("a keep-alive response", keep_alive.next()).await;
    assert_eq!(response.expect("a response").expect("a renewal").id, LEASE);
    eventually_async("a later deadline", async || keep_alive.deadline().get() >= earliest).await;
}

#[test]
fn keep_alives_come_after_a_third_and_survive_a_break() {
    embedded::run(async {
        let (cluster, direct) = member_with_lease().await;
        let (client, faults) = client_behind_proxy(cluster.address(0)).await;
        let mut keep_alive = client.lease_keep_alive(LEASE);
        expect_renewal_after(Duration::ZERO, &mut keep_alive).await;
        faults.send(Fault::Cut).expect("the proxy runs");
        expect_renewal_after(Duration::ZERO, &mut keep_alive).await;
        expect_renewal_after(TTL / 3, &mut keep_alive).await;
        assert!(direct.lease_time_to_live(LEASE, false).await.expect("lease").ttl > 0);
    });
}

#[test]
fn keep_alives_move_away_from_an_endpoint_that_hangs() {
    embedded::run(async {
        let (first, _) = member_with_lease().await;
        let (second, at_second) = member_with_lease().await;
        let (client, faults) = client_behind_proxy(first.address(0)).await;
        let mut keep_alive = client.lease_keep_alive(LEASE);
        expect_renewal_after(Duration::ZERO, &mut keep_alive).await;

        // The key shows which endpoint responds. After these reads it is the second one's turn.
        at_second.put("k", "").await.expect("put");
        let endpoints = [client.endpoints().remove(0), second.endpoint(0)];
        client.set_endpoints(endpoints).expect("endpoints");
        let is_at_second = async || client.get("k").await.expect("get").count == 1;
        eventually_async("a connection to the second endpoint", is_at_second).await;
        assert!(!is_at_second().await);

        faults.send(Fault::Hang).expect("the proxy runs");
        expect_renewal_after(TTL / 2, &mut keep_alive).await;
    });
}

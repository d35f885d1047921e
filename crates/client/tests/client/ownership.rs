//! Elections and locks do not report an ownership that the client knows to have ended.

use client::concurrency::{Election, Mutex, RwMutex, Session};
use client::{Client, Error};
use testkit::in_time;

use crate::support::{
    FaultProxy, LONG_TTL, count, run, session, single_member, wait_for_keys, with_member,
};

#[derive(Clone, Copy, Debug)]
enum Ending {
    Revoked,
    Closed,
    Orphaned,
}

async fn long_session(client: &Client) -> Session {
    client.session().ttl(LONG_TTL).await.expect("a session")
}

#[track_caller]
fn assert_expired(result: client::Result<()>) {
    let error = result.expect_err("the session is done");
    assert!(matches!(error, Error::SessionExpired), "{error:?}");
    assert_eq!(error.to_string(), "session is expired");
}

#[test]
fn ownership_ends_with_the_session() {
    run(async {
        let (cluster, direct) = single_member().await;
        for ending in [Ending::Revoked, Ending::Closed, Ending::Orphaned] {
            let (proxy, client) = FaultProxy::with_client(&cluster).await;
            let session = long_session(&client).await;
            let mut election = Election::new(&session, "lead");
            election.campaign("one").await.expect("campaign");
            let (key, revision) = election.lead().expect("it leads");
            let resumed = Election::resume(&session, "lead", key.clone(), revision);
            assert_eq!(resumed.lead(), election.lead());
            let mut mutex = Mutex::new(&session, "mutex");
            mutex.lock().await.expect("lock");
            let mut rw_mutex = RwMutex::new(&session, "rw");
            rw_mutex.lock().await.expect("lock");

            match ending {
                Ending::Revoked => {
                    direct.lease_revoke(session.lease()).await.expect("revoke");
                    proxy.cut();
                }
                Ending::Closed => session.clone().close().await.expect("close"),
                Ending::Orphaned => session.orphan(),
            }
            in_time("the end of the session", session.done()).await;

            assert_eq!(election.lead(), None, "{ending:?}");
            assert_eq!(resumed.lead(), None, "{ending:?}");
            assert!(election.campaign("one").await.is_err(), "{ending:?}");
            assert!(mutex.lock().await.is_err(), "{ending:?}");
            assert!(mutex.try_lock().await.is_err(), "{ending:?}");
            assert_expired(rw_mutex.lock().await);
            assert_expired(rw_mutex.read_lock().await);
            // The cluster decides this condition. An orphaned lease lives until its TTL expires.
            let is_owner = direct.txn().when(mutex.is_owner()).await.expect("txn").succeeded;
            assert_eq!(is_owner, matches!(ending, Ending::Orphaned), "{ending:?}");
            election.resign().await.expect("resign");
            mutex.unlock().await.expect("unlock");
            rw_mutex.unlock().await.expect("unlock");
            assert_eq!(count(&direct, "").await, 0, "{ending:?}");
        }
    });
}

#[test]
fn a_session_that_is_done_acquires_nothing_although_its_lease_lives() {
    with_member(async |client| {
        let session = long_session(&client).await;
        session.orphan();
        in_time("the end of the session", session.done()).await;
        assert_expired(Election::new(&session, "lead").campaign("one").await);
        assert_expired(Mutex::new(&session, "lock").lock().await);
        assert_expired(Mutex::new(&session, "try").try_lock().await);
        assert_expired(RwMutex::new(&session, "write").lock().await);
        assert_expired(RwMutex::new(&session, "read").read_lock().await);
        wait_for_keys(&client, "", 0).await;
    });
}

#[test]
fn elections_of_one_session_lead_one_after_the_other() {
    with_member(async |client| {
        let session = session(&client.with_namespace("app/")).await;
        let mut one = Election::new(&session, "lead");
        let mut two = Election::new(&session, "lead");
        one.campaign("v").await.expect("campaign");
        let (key, revision) = one.lead().expect("it leads");
        let key = key.clone();
        let (led, resigned) = tokio::join!(two.campaign("v"), async {
            one.proclaim("still").await?;
            one.resign().await
        });
        led.expect("campaign");
        resigned.expect("resign");
        assert!(two.lead().is_some_and(|(_, created)| created > revision));

        // A value of the old leadership neither shares the new one nor ends it.
        assert_eq!(one.lead(), None);
        assert_eq!(Election::resume(&session, "lead", key, revision).lead(), None);
        one.resign().await.expect("nothing to do");
        assert!(two.lead().is_some());
        two.proclaim("w").await.expect("it still leads");
    });
}

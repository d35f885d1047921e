//! Users and TLS.

use client::auth::{KeyRange, PermissionType};
use client::{Client, Config, EtcdError, Tls};

use crate::support::{
    Link, Result, WatchStream, eventually, http_get, proxy, run, run_with, watch_of,
};

/// Turns on authentication, and returns the tokens of root, of alice, who may read `secret`, and of
/// bob, who may not.
pub(crate) async fn add_users(client: &Client) -> Result<[String; 3]> {
    for name in ["root", "alice", "bob"] {
        client.user_add(name, "password").await?;
        client.role_add(name).await?;
        client.user_grant_role(name, name).await?;
    }
    client.role_grant_permission("alice", KeyRange::key("secret"), PermissionType::Read).await?;
    client.auth_enable().await?;
    let authenticate =
        async |name| client.authenticate(name, "password").await.map(|response| response.token);
    Ok([authenticate("root").await?, authenticate("alice").await?, authenticate("bob").await?])
}

pub(crate) async fn with_token(address: &str, token: &str) -> Result<Client> {
    Ok(Client::connect(Config::new([address]).token(token)).await?)
}

#[test]
fn what_one_user_has_read_is_not_shown_to_another() {
    for flags in [&[][..], &["--experimental-leasing-prefix=l/"]] {
        run(async |setup| {
            let (address, anonymous) = proxy(&setup.member, flags).await?;
            anonymous.put("secret", "v").await?;
            anonymous.get("secret").await?;
            let [root, alice, bob] = add_users(&anonymous).await?;
            let alice = with_token(&address, &alice).await?;
            let bob = with_token(&address, &bob).await?;
            let read = |client: &Client| client.get("secret").serializable();
            assert_eq!(read(&alice).await?.count, 1);
            assert!(read(&bob).await.is_err_and(|error| error.is(EtcdError::PermissionDenied)));
            assert!(read(&anonymous).await.is_err_and(|error| error.is(EtcdError::UserEmpty)));
            with_token(&address, &root).await?.user_revoke_role("alice", "alice").await?;
            assert!(read(&alice).await.is_err_and(|error| error.is(EtcdError::PermissionDenied)));
            Ok(())
        });
    }
}

#[test]
fn a_watch_is_shared_only_by_watchers_with_the_same_token() {
    run(async |setup| {
        let link = Link::new(&setup.member, true).await?;
        let (address, client) = proxy(&link.address, &[]).await?;
        let [root, alice, bob] = add_users(&client).await?;
        let open = |token| WatchStream::open(&client, token, watch_of("secret", 0));
        let (mut roots, _) = open(Some(&root)).await?;
        let (mut alices, _) = open(Some(&alice)).await?;
        let (mut alices_second, _) = open(Some(&alice)).await?;
        for (token, reason) in [
            (Some(&*bob), "permission denied"),
            (None, "name is empty"),
            (Some("x"), "invalid auth token"),
        ] {
            let (_, rejection) = open(token).await?;
            assert!(
                rejection.canceled && rejection.cancel_reason.ends_with(reason),
                "{rejection:?}"
            );
        }
        let admin = with_token(&setup.member, &root).await?;
        admin.put("secret", "1").await?;
        alices.expect([2]).await?;
        alices_second.expect([2]).await?;
        setup.expect_watches(2).await?;

        // Only the watch whose token is still valid resumes.
        link.set_up(false);
        admin.user_delete("alice").await?;
        admin.put("secret", "2").await?;
        link.set_up(true);
        roots.expect(2..=3).await?;
        assert!(
            alices.next().await.is_err_and(|error| error.to_string().contains("needs a new token"))
        );
        eventually("a healthy proxy", async || {
            Ok(http_get(&address, "/proxy/health").await?.contains("\"true\""))
        })
        .await
    });
}

#[test]
fn a_watcher_ends_at_its_first_forbidden_event() {
    run(async |setup| {
        let (_, client) = proxy(&setup.member, &[]).await?;
        let open = |token| WatchStream::open(&client, token, watch_of("secret", 0));
        let (mut anonymous, _) = open(None).await?;
        setup.direct_client.put("secret", "0").await?;
        anonymous.expect([2]).await?;
        let [root, alice, _] = add_users(&client).await?;
        let admin = with_token(&setup.member, &root).await?;
        let (mut roots, _) = open(Some(&root)).await?;
        let (mut alices, _) = open(Some(&alice)).await?;
        admin.put("secret", "1").await?;
        alices.expect([3]).await?;
        admin.user_revoke_role("alice", "alice").await?;
        admin.put("secret", "2").await?;
        roots.expect(3..=4).await?;
        for stream in [&mut anonymous, &mut alices] {
            let end = stream.next().await?;
            assert!(end.canceled && end.cancel_reason.ends_with("permission denied"), "{end:?}");
        }

        admin.user_grant_role("alice", "alice").await?;
        let (mut alices, _) = open(Some(&alice)).await?;
        admin.put("secret", "3").await?;
        alices.expect([5]).await
    });
}

#[test]
fn both_sides_can_be_encrypted() {
    let secure = |config: &mut server::Config| {
        config.listen_client_urls = vec![server::Url::parse("https://127.0.0.1:0").expect("a URL")];
        config.client_auto_tls = true;
    };
    run_with(secure, async |setup| {
        let dir = setup.dir.to_string_lossy();
        let flags = ["--insecure-skip-tls-verify", "--auto-tls", "--data-dir", &dir];
        let (address, _) = proxy(&setup.member, &flags).await?;
        let config = Config::new([address]).tls(Tls::new().skip_verification());
        let client = Client::connect(config).await?;
        client.put("k", vec![1; 300_000]).await?;
        assert_eq!(client.get("k").await?.kvs[0].value.len(), 300_000);
        let (plaintext, _) = proxy(&setup.member, &flags[..1]).await?;
        eventually("the member's metrics", async || {
            Ok(http_get(&plaintext, "/metrics").await?.contains("etcd_server_"))
        })
        .await
    });
}

#[test]
fn a_certificate_that_names_a_user_is_rejected() {
    run(async |setup| {
        let path = setup.dir.join("named.crt");
        std::fs::write(&path, rcgen::generate_simple_self_signed([])?.cert.pem())?;
        let rejected = proxy(&setup.member, &["--cert", &path.to_string_lossy()]).await;
        assert!(
            rejected
                .is_err_and(|error| error.to_string().contains("cert has non empty Common Name"))
        );
        Ok(())
    });
}

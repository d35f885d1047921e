//! A cluster with TLS, users and an encrypted backup grows from one member, loses all volumes, and is restored.

use std::fs;

use age::pq::Identity;
use age::secrecy::ExposeSecret as _;
use client::Tls;
use harness::page::Page;
use serde_json::json;

use super::{BACKUP, NAME, pod, restore, upgrade, values};
use crate::clients::{Access, Writer};
use crate::kube::{Namespace, has_labels, items};
use crate::{PATIENCE, Result, ensure, expect_text};

pub(super) fn tell(it: &mut Namespace<'_>, page: &mut Page) -> Result {
    it.step("1 member");
    it.create_secret("app", &json!({"password": "first: one\n"}))?;
    let identity = Identity::generate();
    fs::write(it.folder.join("key.txt"), identity.to_string().expose_secret())?;
    let recipient = format!("--set=backup.recipients={{{}}}", identity.to_public());
    it.helm(&upgrade(&[&values("secure"), &recipient]))?;
    let password = it.objects.value("Secret", NAME, "etcd-root-password")?;
    let viewer = Access { tls: Some(certificate(it, "viewer")?), ..Access::plain(NAME, it) };
    let root = Access { login: Some(("root", password)), ..viewer.clone() };
    let app = Access { login: Some(("app", "first: one".to_owned())), ..viewer.clone() };
    let writer = Writer::start(&app);
    writer.expect_all_kept(it, &root, 1)?;
    for access in [&app, &viewer] {
        access.ask(0, async |it| it.get("version").await)?;
        expect_refusal(
            access.ask(0, async |it| it.put("version", "2").await),
            "permission denied",
        )?;
    }

    it.step("3 members");
    it.helm(&upgrade(&["--set=replicas=3"]))?;
    ensure(
        it.job_log == "Authentication Enabled\n",
        &format!("the users have changed: {}", it.job_log),
    )?;
    writer.expect_all_kept(it, &root, 3)?;
    expect_monitored(it)?;
    let plain_peers = it.refused_helm(&upgrade(&["--set=tls.peer.enabled=false"]))?;
    expect_text(&plain_peers, "cannot change in a running cluster")?;
    drop(writer);

    lose_all_and_restore(it, page, &root)?;

    it.step("1 member, with another password and fewer permissions");
    it.create_secret("app-2", &json!({"password": "second"}))?;
    let roles = r#"--set-json=auth.roles.app=[{"access": "read", "prefix": "/app/"}]"#;
    let fewer = "--set=replicas=1,auth.users.app.passwordSecret.name=app-2";
    // The restore has set `replicas` with kubectl.
    it.helm(&upgrade(&[fewer, roles, "--force-conflicts"]))?;
    root.expect_cluster(1)?;
    expect_refusal(app.keys(0), "authentication failed")?;
    let app = Access { login: Some(("app", "second".to_owned())), ..app };
    ensure(app.keys(0)? == root.keys(0)?, "the user cannot read its keys")?;
    expect_refusal(app.ask(0, async |it| it.put("/app/a", "b").await), "permission denied")?;
    expect_refusal(app.ask(0, async |it| it.get("version").await), "permission denied")
}

/// The files of a client whose certificate has this common name.
fn certificate(it: &mut Namespace<'_>, name: &str) -> Result<Tls> {
    it.issue(&json!({"secretName": name, "commonName": name, "usages": ["client auth"]}))?;
    let file = |key| it.folder.join(key);
    for key in ["ca.crt", "tls.crt", "tls.key"] {
        fs::write(file(key), it.objects.value("Secret", name, key)?)?;
    }
    Ok(Tls::new().authorities(file("ca.crt")).certificate(file("tls.crt"), file("tls.key")))
}

fn expect_refusal<T>(result: Result<T>, reason: &str) -> Result {
    expect_text(&result.err().ok_or(format!("expected the error {reason:?}"))?.to_string(), reason)
}

/// The ServiceMonitor leads to the metrics of each pod once, and the disruption budget covers only the members.
fn expect_monitored(it: &Namespace<'_>) -> Result {
    let monitor = &it.objects.get("ServiceMonitor", NAME)?["spec"];
    let budget = &it.objects.get("PodDisruptionBudget", NAME)?["spec"]["selector"]["matchLabels"];
    for name in [pod(0), pod(1), pod(2), BACKUP.to_owned()] {
        let pod = it.pod(&name)?;
        let services = it.objects.all("Service").filter(|service| {
            has_labels(service, &monitor["selector"]["matchLabels"])
                && pod.matches(&service["spec"]["selector"])
        });
        let ports = services.flat_map(|service| items(&service["spec"]["ports"]));
        let ports: Vec<_> =
            ports.filter(|port| port["name"] == monitor["endpoints"][0]["port"]).collect();
        ensure(ports.len() == 1, &format!("{name} is scraped at {ports:?}"))?;
        ensure(
            pod.has_page(&ports[0]["targetPort"], "/metrics", PATIENCE)?,
            &format!("{name} has no metrics"),
        )?;
        ensure(
            pod.matches(budget) == (name != BACKUP),
            &format!("the budget is wrong about {name}"),
        )?;
    }
    Ok(())
}

fn lose_all_and_restore(it: &mut Namespace<'_>, page: &mut Page, root: &Access) -> Result {
    it.step("all volumes are lost");
    let keys = root.keys(0)?;
    restore::wait_for_backup(it, &keys, &["--identity=key.txt"])?;
    let pods = [0, 1, 2].map(pod);
    pods.iter().try_for_each(|pod| it.lose_volume(pod))?;
    // Once an upgrade has seen the cluster run, empty pods found no other.
    pods.iter().try_for_each(|pod| it.wait_for_log(pod, "self-heal: waiting"))?;
    it.shell("kubectl create secret generic identity --from-file=key.txt")?;
    let cluster = restore::members(
        it,
        page,
        "restore.at=latest,restore.identitySecret=identity",
        root,
        &keys,
    )?;
    restore::backup(it, page, cluster)
}

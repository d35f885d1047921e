//! A cluster with TLS, users and a backup grows from one member, loses all volumes, and is restored.

use std::fs;

use client::Tls;
use serde_json::json;

use super::{NAME, pod, upgrade, values};
use crate::clients::{Access, Writer};
use crate::kube::{Namespace, has_labels, items, name_of};
use crate::{PATIENCE, Result, ensure, expect_text};

const BACKUP: &str = "demo-quorate-backup";

pub(super) fn tell(it: &mut Namespace<'_>) -> Result {
    it.step("1 member");
    it.create_secret("app", &json!({"password": "first: one\n"}))?;
    it.helm(&upgrade(&[&values("secure")]))?;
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

    restore(it, &root)?;

    it.step("1 member, with another password and fewer permissions");
    it.create_secret("app-2", &json!({"password": "second"}))?;
    let roles = r#"--set-json=auth.roles.app=[{"access": "read", "prefix": "/app/"}]"#;
    it.helm(&upgrade(&["--set=replicas=1,auth.users.app.passwordSecret.name=app-2", roles]))?;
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

/// Follows "Restore" in docs/helm.md.
fn restore(it: &mut Namespace<'_>, root: &Access) -> Result {
    it.step("all volumes are lost");
    let keys = root.keys(0)?;
    let claim = it.objects.get("PersistentVolumeClaim", BACKUP)?;
    let store = it.volume(name_of(claim)).join("store").display().to_string();
    it.wait("the backup of all keys", |it| {
        let stored = it.run(
            "etcdutl",
            &["backup", "get", &store, "/app/", "--prefix", "--keys-only", "--at=latest"],
        );
        Ok(stored.is_ok_and(|stored| keys.iter().all(|key| stored.contains(&format!("{key:?}")))))
    })?;
    let pods = [0, 1, 2].map(pod);
    pods.iter().try_for_each(|pod| it.lose_volume(pod))?;
    // Once an upgrade has seen the cluster run, empty pods found no other.
    pods.iter().try_for_each(|pod| it.wait_for_log(pod, "self-heal: waiting"))?;

    it.step("pod 0 is restored, and the others join it");
    it.delete_pods(&pods)?;
    let data = it.volume(&format!("data-{}", pod(0))).join("data");
    let url = format!("https://{}:2380", root.host(0));
    it.run(
        "etcdutl",
        &[
            "backup",
            "restore",
            &store,
            "--at=latest",
            &format!("--data-dir={}", data.display()),
            &format!("--name={}", pod(0)),
            &format!("--initial-cluster={}={url}", pod(0)),
            &format!("--initial-advertise-peer-urls={url}"),
        ],
    )?;
    it.wait("the members", |it| {
        Ok(pods.iter().all(|pod| it.pod(pod).is_ok_and(|pod| pod.is_ready)))
    })?;
    root.expect_cluster(3)?;
    ensure(root.keys(2)?.is_superset(&keys), "the restored cluster lacks keys")
}

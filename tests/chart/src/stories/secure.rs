//! A cluster with TLS, users and an encrypted backup in S3 grows from one member, loses all
//! volumes, and is restored.

use std::fs;

use age::pq::Identity;
use age::secrecy::ExposeSecret as _;
use harness::page::Page;
use harness::seaweed::Seaweed;
use serde_json::{Value, json};

use super::{NAME, define_resources, pod, restore, upgrade};
use crate::clients::{Access, Writer};
use crate::namespace::{IMAGE, Namespace, items, text};
use crate::{Options, Result, ensure, expect_text, node, values};

pub(super) fn tell(it: &Namespace, _: &mut Page, _: &Options) -> Result {
    let s3 = Seaweed::start(node::ADDRESS, &it.folder.join("s3"))?;
    s3.put("bucket", &[], "")?;
    it.step("1 member");
    install(it, &s3)?;
    let password = it.secret(NAME, "etcd-root-password")?;
    let viewer = Access { tls: Some(it.certificate(Some("viewer"))?), ..Access::plain(NAME, it) };
    let root = Access { login: Some(("root", password)), ..viewer.clone() };
    let app = Access { login: Some(("app", "first: one".to_owned())), ..viewer.clone() };
    it.wait_for_rollout()?;
    let writer = Writer::start(&root);
    writer.expect_all_kept(it, 1)?;
    for access in [&app, &viewer] {
        access.ask(0, async |it| it.get("version").await)?;
        access.ask(0, async |it| it.put("/app/a", "b").await)?;
        expect_refusal(
            access.ask(0, async |it| it.put("version", "2").await),
            "permission denied",
        )?;
    }

    it.step("3 members");
    it.shell(&upgrade("--set=replicas=3"))?;
    writer.expect_all_kept(it, 3)?;
    expect_monitored(it)?;
    let plain_peers = it.refused(&upgrade("--set=tls.peer.enabled=false"))?;
    expect_text(&plain_peers, "cannot change in a running cluster")?;
    let forgetful = upgrade("--set=tls.peer.enabled=true,tls.issuerRef.name=test")
        .replace("--reuse-values", "");
    expect_text(&it.refused(&forgetful)?, "The release has users")?;
    drop(writer);

    lose_all_and_restore(it, &mut Page::open(restore::PAGE)?, &root, &s3)?;

    it.step("1 member, with another password and fewer permissions");
    it.create_secret("app-2", &json!({"password": "second"}))?;
    let roles = r#"--set-json='auth.roles.app=[{"access": "read", "prefix": "/app/"}]'"#;
    let fewer = "--set=replicas=1,auth.users.app.passwordSecret.name=app-2";
    // The restore has set `replicas` with kubectl.
    it.shell(&upgrade(&format!("{fewer} {roles} --force-conflicts")))?;
    root.expect_cluster(1)?;
    expect_refusal(app.keys(0), "authentication failed")?;
    let app = Access { login: Some(("app", "second".to_owned())), ..app };
    ensure(app.keys(0)? == root.keys(0)?, "the user cannot read its keys")?;
    expect_refusal(app.ask(0, async |it| it.put("/app/a", "b").await), "permission denied")?;
    expect_refusal(app.ask(0, async |it| it.get("version").await), "permission denied")
}

fn install(it: &Namespace, s3: &Seaweed) -> Result {
    define_resources(it)?;
    it.create_secret("app", &json!({"password": "first: one\n"}))?;
    it.create_secret("s3", &s3.variables().into_iter().collect())?;
    let identity = Identity::generate();
    fs::write(it.folder.join("key.txt"), identity.to_string().expose_secret())?;
    let flags = format!(
        "{} --set='backup.recipients={{{}}}'",
        values::file("secure"),
        identity.to_public()
    );
    // cert-manager would make these secrets while Helm waits for its hook.
    let certificates = it.shell(&format!(
        "helm template demo charts/quorate --set=image.repository={IMAGE} {flags} --show-only=templates/certificates.yaml |
         kubectl create --dry-run=client --filename=- --output=json"
    ))?;
    for certificate in serde_json::Deserializer::from_str(&certificates).into_iter::<Value>() {
        it.issue(&certificate?["spec"])?;
    }
    it.shell(&upgrade(&flags)).map(drop)
}

fn expect_refusal<T>(result: Result<T>, reason: &str) -> Result {
    expect_text(&result.err().ok_or(format!("expected the error {reason:?}"))?.to_string(), reason)
}

/// The ServiceMonitor leads to the metrics of each pod once, and the disruption budget covers only
/// the members.
fn expect_monitored(it: &Namespace) -> Result {
    let monitor = &it.get(&format!("servicemonitor {NAME}"))?["spec"];
    let labels = monitor["selector"]["matchLabels"].as_object().ok_or("no selector")?;
    let selector: Vec<_> = labels.iter().map(|(key, it)| format!("{key}={}", text(it))).collect();
    let slices = it.get(&format!("endpointslices --selector={}", selector.join(",")))?;
    let mut targets = 0;
    for slice in items(&slices["items"]) {
        let ports =
            items(&slice["ports"]).filter(|it| it["name"] == monitor["endpoints"][0]["port"]);
        for port in ports {
            for address in items(&slice["endpoints"]).map(|it| text(&it["addresses"][0])) {
                it.shell(&format!("curl -sSf http://{address}:{}/metrics", port["port"]))?;
                targets += 1;
            }
        }
    }
    ensure(targets == 4, &format!("three members and the backup are {targets} targets"))?;
    it.wait("a budget for one of three members", || {
        let budget = &it.get(&format!("pdb {NAME}"))?["status"];
        Ok(budget["expectedPods"] == 3 && budget["disruptionsAllowed"] == 1)
    })
}

fn lose_all_and_restore(it: &Namespace, page: &mut Page, root: &Access, s3: &Seaweed) -> Result {
    it.step("all volumes are lost");
    let keys = root.keys(0)?;
    let variables = s3.variables().map(|(name, value)| format!("{name}={value}")).join(" ");
    let get = format!("{variables} etcdutl backup get s3://bucket/demo");
    restore::wait_for_backup(it, &keys, &format!("{get} --identity=key.txt"))?;
    it.refused(&format!("{get} /app/a --at=latest"))?;
    let pods = [0, 1, 2].map(pod);
    it.lose_volumes(&pods)?;
    // Once an upgrade has seen the cluster run, empty pods found no other.
    pods.iter().try_for_each(|pod| it.wait_for_log(pod, "self-heal: waiting"))?;
    it.shell("kubectl create secret generic identity --from-file=key.txt")?;
    let values = "restore.at=latest,restore.identitySecret=identity";
    let cluster = restore::members(it, page, values, root, &keys)?;
    restore::backup(it, page, cluster)
}

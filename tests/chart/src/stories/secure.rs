//! A cluster with TLS, users and an encrypted backup in S3 grows from one member, loses all
//! volumes, and is restored.

use std::fs;

use age::pq::Identity;
use age::secrecy::ExposeSecret as _;
use harness::page::Page;
use harness::seaweed::Seaweed;
use serde_json::{Value, json};

use super::{NAME, define_resources, pod, restore, upgrade};
use crate::clients::{ClientConfig, Writer};
use crate::namespace::{IMAGE, Namespace};
use crate::{Options, Result, ensure, expect_text, items, node, text, values};

pub(super) fn run(ns: &Namespace, page: &mut Page, _: &Options) -> Result {
    let s3 = Seaweed::start(node::ADDRESS, &ns.dir.join("s3"))?;
    s3.put("bucket", &[], "")?;
    ns.step("1 member");
    install(ns, &s3)?;
    let password = ns.secret(NAME, "etcd-root-password")?;
    let viewer = ClientConfig {
        tls: Some(ns.certificate(Some("viewer"))?),
        ..ClientConfig::plaintext(NAME, ns)
    };
    let root = ClientConfig { credentials: Some(("root", password)), ..viewer.clone() };
    let app =
        ClientConfig { credentials: Some(("app", "first: one".to_owned())), ..viewer.clone() };
    ns.wait_for_rollout()?;
    let writer = Writer::start(&root);
    writer.expect_no_lost_writes(ns, 1)?;
    for access in [&app, &viewer] {
        access.call(0, async |client| client.get("version").await)?;
        access.call(0, async |client| client.put("/app/a", "b").await)?;
        expect_rejection(
            access.call(0, async |client| client.put("version", "2").await),
            "permission denied",
        )?;
    }

    ns.step("3 members");
    ns.shell(&upgrade("--set=replicas=3"))?;
    writer.expect_no_lost_writes(ns, 3)?;
    expect_monitored(ns)?;
    let peer_tls_error = ns.expect_failure(&upgrade("--set=tls.peer.enabled=false"))?;
    expect_text(&peer_tls_error, "cannot change in a running cluster")?;
    let without_reuse_values = upgrade("--set=tls.peer.enabled=true,tls.issuerRef.name=test")
        .replace("--reuse-values", "");
    expect_text(&ns.expect_failure(&without_reuse_values)?, "The release has users")?;
    drop(writer);

    lose_all_and_restore(ns, page, &root, &s3)?;

    ns.step("1 member, with another password and fewer permissions");
    ns.create_secret("app-2", &json!({"password": "second"}))?;
    let roles = r#"--set-json='auth.roles.app=[{"access": "read", "prefix": "/app/"}]'"#;
    let fewer = "--set=replicas=1,auth.users.app.passwordSecret.name=app-2";
    // The restore has set `replicas` with kubectl.
    ns.shell(&upgrade(&format!("{fewer} {roles} --force-conflicts")))?;
    root.expect_cluster(1)?;
    expect_rejection(app.keys(0), "authentication failed")?;
    let app = ClientConfig { credentials: Some(("app", "second".to_owned())), ..app };
    ensure(app.keys(0)? == root.keys(0)?, "the user cannot read its keys")?;
    expect_rejection(
        app.call(0, async |client| client.put("/app/a", "b").await),
        "permission denied",
    )?;
    expect_rejection(app.call(0, async |client| client.get("version").await), "permission denied")
}

fn install(ns: &Namespace, s3: &Seaweed) -> Result {
    define_resources(ns)?;
    ns.create_secret("app", &json!({"password": "first: one\n"}))?;
    ns.create_secret("s3", &s3.variables().into_iter().collect())?;
    let identity = Identity::generate();
    fs::write(ns.dir.join("key.txt"), identity.to_string().expose_secret())?;
    let flags = format!(
        "{} --set='backup.recipients={{{}}}'",
        values::file("secure"),
        identity.to_public()
    );
    // cert-manager would make these secrets while Helm waits for its hook.
    let certificates = ns.shell(&format!(
        "helm template demo charts/quorate --set=image.repository={IMAGE} {flags} --show-only=templates/certificates.yaml |
         kubectl create --dry-run=client --filename=- --output=json"
    ))?;
    for certificate in serde_json::Deserializer::from_str(&certificates).into_iter::<Value>() {
        ns.issue(&certificate?["spec"])?;
    }
    ns.shell(&upgrade(&flags)).map(drop)
}

fn expect_rejection<T>(result: Result<T>, reason: &str) -> Result {
    expect_text(&result.err().ok_or(format!("expected the error {reason:?}"))?.to_string(), reason)
}

/// The ServiceMonitor leads to the metrics of each pod once, and the disruption budget covers only
/// the members.
fn expect_monitored(ns: &Namespace) -> Result {
    let monitor = &ns.get(&format!("servicemonitor {NAME}"))?["spec"];
    let labels = monitor["selector"]["matchLabels"].as_object().ok_or("no selector")?;
    let selector: Vec<_> =
        labels.iter().map(|(key, value)| format!("{key}={}", text(value))).collect();
    let slices = ns.get(&format!("endpointslices --selector={}", selector.join(",")))?;
    let mut targets = 0;
    for slice in items(&slices["items"]) {
        let ports =
            items(&slice["ports"]).filter(|port| port["name"] == monitor["endpoints"][0]["port"]);
        for port in ports {
            for address in
                items(&slice["endpoints"]).map(|endpoint| text(&endpoint["addresses"][0]))
            {
                ns.shell(&format!("curl -sSf http://{address}:{}/metrics", port["port"]))?;
                targets += 1;
            }
        }
    }
    ensure(targets == 4, &format!("three members and the backup are {targets} targets"))?;
    ns.wait("a budget for one of three members", || {
        let budget = &ns.get(&format!("pdb {NAME}"))?["status"];
        Ok(budget["expectedPods"] == 3 && budget["disruptionsAllowed"] == 1)
    })
}

fn lose_all_and_restore(
    ns: &Namespace,
    page: &mut Page,
    root: &ClientConfig,
    s3: &Seaweed,
) -> Result {
    ns.step("all volumes are lost");
    let keys = root.keys(0)?;
    let variables = s3.variables().map(|(name, value)| format!("{name}={value}")).join(" ");
    let get = format!("{variables} etcdutl backup get s3://bucket/demo");
    restore::wait_for_backup(ns, &keys, &format!("{get} --identity=key.txt"))?;
    ns.expect_failure(&format!("{get} /app/a --at=latest"))?;
    let pods = [0, 1, 2].map(pod);
    ns.lose_volumes(&pods)?;
    // Once the cluster has run, empty pods do not bootstrap another one.
    pods.iter().try_for_each(|pod| ns.wait_for_log(pod, "self-heal: waiting"))?;
    ns.shell("kubectl create secret generic identity --from-file=key.txt")?;
    let values = "restore.at=latest,restore.identitySecret=identity";
    restore::members(ns, page, values, root, &keys)?;
    root.call(0, async |client| client.put("/app/restored", "").await)?;
    restore::wait_for_backup(ns, &root.keys(0)?, &format!("{get} --identity=key.txt"))
}

//! A release of Bitnami's chart, whose members run etcd, is upgraded to ours under writes: with all
//! pods stopped if its etcd is not safe beside quorate, and otherwise one pod at a time. The first
//! is also rolled back.

use std::fs;
use std::time::Duration;

use harness::page::Page;
use harness::tools::LAST_RELEASE;
use serde_json::json;

use crate::clients::{Access, Writer};
use crate::namespace::{IMAGE, Namespace};
use crate::{Options, Result, ensure, expect_text, values};

/// The etcd of version 12 of Bitnami's chart. It is safe beside quorate only without
/// authentication.
pub(crate) const BITNAMIS_RELEASE: &str = "3.6.4";
const NAME: &str = "demo-etcd";
const PASSWORD: &str = "from the old release";
const IMAGES: &str = "registry.example.com/bitnami/etcd";
const UPGRADE: &str =
    "helm upgrade demo charts/quorate --values=charts/quorate/values-bitnami.yaml";
const ROLLING: &str = "One pod at a time";
const STOPPED: &str = "With all pods stopped";
/// A write that waits this long has met an outage, and not a busy machine. A name stays in the
/// cache of DNS for longer.
const OUTAGE: Duration = Duration::from_secs(20);

/// Values that would lose something of the release, and what the refusal asks for.
const LOSSES: [(&str, &str); 10] = [
    ("nameOverride=other", "would replace the StatefulSet demo-etcd"),
    ("replicas=5", "replicas: 3"),
    ("tls.client.requireCertificate=false", "tls.client.requireCertificate: true"),
    ("tls.peer.enabled=false,tls.peer.existingSecret=", "tls.peer.enabled: true"),
    ("auth.rbac.create=false", "auth.enabled: true"),
    ("networkPolicy.enabled=false", "networkPolicy.enabled: true"),
    (
        "networkPolicy.clients=null",
        r#"networkPolicy.clients: [{"podSelector":{"matchLabels":{"demo-etcd-client""#,
    ),
    ("networkPolicy.metrics=null", "networkPolicy.metrics"),
    ("networkPolicy.egress=null", "networkPolicy.egress: [{"),
    ("service.type=", r#"service.type: "NodePort""#),
];

pub(super) fn tell(it: &Namespace, page: &mut Page, options: &Options) -> Result {
    // The members find each other by reverse lookups, since this has only a wildcard for them.
    let names = [format!("*.{NAME}-headless"), NAME.to_owned()]
        .map(|name| format!("{name}.{}.svc.cluster.local", it.name));
    it.issue(&json!({"secretName": "certificates", "dnsNames": names, "usages": ["server auth", "client auth"]}))?;
    fs::copy(
        concat!(env!("CARGO_MANIFEST_DIR"), "/values/takeover.yaml"),
        it.folder.join("yours.yaml"),
    )?;
    for release in [BITNAMIS_RELEASE, LAST_RELEASE] {
        let image = format!("{IMAGES}:{}", tag(release));
        it.shell(&format!("ctr images tag registry.example.com/etcd:{release}-0 {image}"))?;
    }
    for part in [with_bitnamis_defaults, without_users, with_a_safe_release] {
        part(it, page, options)?;
        it.shell(&format!(
            "helm uninstall demo --wait
             kubectl delete pvc --all
             kubectl delete secret {NAME} --ignore-not-found"
        ))?;
    }
    Ok(())
}

fn with_bitnamis_defaults(it: &Namespace, page: &mut Page, options: &Options) -> Result {
    let root = enable_users(install_predecessor(it, options, BITNAMIS_RELEASE, "")?)?;
    let writer = Writer::start(&root);
    writer.expect_all_kept(it, 3)?;
    let members = root.voters()?;

    it.step("an unsafe release");
    let containers = it.containers()?;
    let refusal = it.follow(page, ROLLING, &[("RELEASE", "demo")]).err();
    let refusal = refusal.ok_or("an unsafe release is accepted")?.to_string();
    expect_text(&refusal, &format!("has etcd {BITNAMIS_RELEASE}, and with authentication"))?;
    expect_text(&refusal, STOPPED)?;
    ensure(it.containers()? == containers, "the refusal has restarted a pod")?;

    // A pod that is still stopping counts as one that runs.
    let finalizers = |list| {
        format!(
            "kubectl patch pod {NAME}-1 --type=merge --patch='{{\"metadata\": {{\"finalizers\": {list}}}}}'"
        )
    };
    it.shell(&finalizers(r#"["example.com/hold"]"#))?;
    let hasty = it.follow(page, STOPPED, &[("RELEASE", "demo"), ("kubectl wait", "true")]).err();
    expect_text(&hasty.ok_or("a stopping pod is overlooked")?.to_string(), "has etcd")?;
    let single = it.refused(&format!("{UPGRADE} --values=yours.yaml --set=replicas=1"))?;
    expect_text(&single, "replicas: 3")?;
    it.shell(&finalizers("null"))?;

    let files = "--cacert=/etc/etcd/client/ca.pem --cert=/etc/etcd/client/cert.pem --key=/etc/etcd/client/key.pem";
    let login = format!("--user 'root:{PASSWORD}' --endpoints={} {files}", root.endpoint(0));
    fs::write(it.folder.join("page.yaml"), page.yaml(super::TAKE_OVER)?)?;
    let held = ("yours.yaml", "yours.yaml --values page.yaml");
    it.follow(page, STOPPED, &[("RELEASE", "demo"), ("--user root", &login), held])?;
    writer.expect_all_kept(it, 3)?;
    ensure(root.voters()? == members, "the members have changed")?;

    it.follow(page, "Roll back to Bitnami", &[("RELEASE", "demo"), ("REVISION", "1")])?;
    expect_text(&it.get(&format!("pod {NAME}-0"))?["spec"].to_string(), IMAGES)?;
    writer.expect_all_kept(it, 3)?;
    ensure(root.voters()? == members, "the members have changed")
}

fn without_users(it: &Namespace, page: &mut Page, options: &Options) -> Result {
    let open = "--set=auth.rbac.create=false";
    let access = install_predecessor(it, options, BITNAMIS_RELEASE, open)?;
    let writer = Writer::start(&access);
    writer.expect_all_kept(it, 3)?;

    it.step("values that would turn authentication on beside etcd");
    expect_text(&it.refused(&format!("{UPGRADE} --values=yours.yaml"))?, STOPPED)?;
    roll(it, page, &access, &writer, open)
}

fn with_a_safe_release(it: &Namespace, page: &mut Page, options: &Options) -> Result {
    let root = enable_users(install_predecessor(it, options, LAST_RELEASE, "")?)?;
    let writer = Writer::start(&root);
    writer.expect_all_kept(it, 3)?;
    let key = it.secret("demo-etcd-jwt-token", "jwt-token.pem")?;

    it.step("values that would open the cluster");
    let bare = it.refused(&format!("{UPGRADE} --set=image.repository={IMAGE}"))?;
    expect_text(&bare, "tls.client.enabled: true")?;
    for (loss, message) in LOSSES {
        expect_text(&it.refused(&format!("{UPGRADE} --values=yours.yaml --set={loss}"))?, message)?;
    }

    roll(it, page, &root, &writer, "")?;
    ensure(it.secret(NAME, "etcd-root-password")? == PASSWORD, "the password has changed")?;
    ensure(it.secret("demo-etcd-jwt-token", "jwt-token.pem")? == key, "the key has changed")?;
    let health = format!("curl -sS --cacert ca.crt {}/health", root.endpoint(0));
    it.shell(&format!("{health} --cert tls.crt --key tls.key"))?;
    it.refused(&health)?;

    it.step("pod 1 loses its volume");
    it.lose_volumes(&[root.pod(1)])?;
    writer.expect_no_outage(it, 3)
}

/// Replaces one pod at a time, with these further flags of Helm. Clients must be served all the
/// while.
fn roll(it: &Namespace, page: &mut Page, access: &Access, writer: &Writer, flags: &str) -> Result {
    let members = access.voters()?;
    let values = format!("yours.yaml {flags}");
    it.follow(page, ROLLING, &[("RELEASE", "demo"), ("yours.yaml", &values)])?;
    let wait = writer.expect_all_kept(it, 3)?;
    ensure(wait < OUTAGE, &format!("a write has waited {wait:.1?}"))?;
    ensure(access.voters()? == members, "the members have changed")
}

/// The tag that Bitnami gives to a release of etcd.
fn tag(release: &str) -> String {
    format!("{release}-debian-12-r3")
}

fn install_predecessor(
    it: &Namespace,
    options: &Options,
    release: &str,
    flags: &str,
) -> Result<Access> {
    it.step(&format!("the predecessor with etcd {release} {flags}"));
    let likeness = concat!(env!("CARGO_MANIFEST_DIR"), "/predecessor");
    let chart = options.bitnami.as_ref().map_or(Ok(likeness.into()), fs::canonicalize)?;
    // Such releases were installed by Helm 3, which has no server-side apply.
    it.shell(&format!(
        "helm install demo {} {} --set=image.tag={} {flags} --server-side=false",
        shell::path(&chart),
        values::file("bitnami"),
        tag(release),
    ))?;
    it.wait_for_rollout()?;
    let anonymous = Access { tls: Some(it.certificate(None)?), ..Access::plain(NAME, it) };
    it.wait("a quorum", || Ok(anonymous.voters().is_ok()))?;
    Ok(anonymous)
}

/// Does what the scripts in Bitnami's image do, and returns the access of root.
fn enable_users(anonymous: Access) -> Result<Access> {
    anonymous.ask(0, async |it| {
        it.user_add("root", PASSWORD).await?;
        it.role_add("root").await?;
        it.user_grant_role("root", "root").await?;
        it.auth_enable().await
    })?;
    Ok(Access { login: Some(("root", PASSWORD.to_owned())), ..anonymous })
}

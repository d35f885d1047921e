//! A release of Bitnami's chart, whose members run etcd, is upgraded to ours under writes: with all
//! pods stopped if its etcd is not safe beside quorate, and otherwise one pod at a time. The first
//! is also rolled back.

use std::fs;
use std::time::Duration;

use harness::page::Page;
use harness::tools::LAST_RELEASE;
use serde_json::json;

use crate::clients::{ClientConfig, Writer};
use crate::namespace::{IMAGE, Namespace};
use crate::{Options, Result, ensure, expect_text, values};

/// The etcd of version 12 of Bitnami's chart. It is safe beside quorate only without
/// authentication.
pub(crate) const BITNAMI_RELEASE: &str = "3.6.4";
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

/// Values that would lose something of the release, and what the error message requires.
const LOSSY_VALUES: [(&str, &str); 10] = [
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

pub(super) fn run(ns: &Namespace, page: &mut Page, options: &Options) -> Result {
    // The members find each other by reverse lookups, since this has only a wildcard for them.
    let names = [format!("*.{NAME}-headless"), NAME.to_owned()]
        .map(|name| format!("{name}.{}.svc.cluster.local", ns.name));
    ns.issue(&json!({"secretName": "certificates", "dnsNames": names, "usages": ["server auth", "client auth"]}))?;
    fs::copy(
        concat!(env!("CARGO_MANIFEST_DIR"), "/values/takeover.yaml"),
        ns.dir.join("yours.yaml"),
    )?;
    // The old release requests no CPU, so beside the pods of other stories etcd would get none.
    let limits = json!([{"type": "Container", "defaultRequest": {"cpu": "100m"}}]);
    ns.create(&json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "cpu"}, "spec": {"limits": limits}}))?;
    for release in [BITNAMI_RELEASE, LAST_RELEASE] {
        let image = format!("{IMAGES}:{}", tag(release));
        ns.shell(&format!("ctr images tag registry.example.com/etcd:{release}-0 {image}"))?;
    }
    for part in [with_bitnami_defaults, without_users, with_a_safe_release] {
        part(ns, page, options)?;
        ns.shell(&format!(
            "helm uninstall demo --wait
             kubectl delete pvc --all
             kubectl delete secret {NAME} --ignore-not-found"
        ))?;
    }
    Ok(())
}

fn with_bitnami_defaults(ns: &Namespace, page: &mut Page, options: &Options) -> Result {
    let root = enable_users(install_bitnami_chart(ns, options, BITNAMI_RELEASE, "")?)?;
    let writer = Writer::start(&root);
    writer.expect_no_lost_writes(ns, 3)?;
    let members = root.voters()?;

    ns.step("an unsafe release");
    let containers = ns.containers()?;
    let rejection = ns.run_doc_section(page, ROLLING, &[("RELEASE", "demo")]).err();
    let rejection = rejection.ok_or("an unsafe release is accepted")?.to_string();
    expect_text(&rejection, &format!("has etcd {BITNAMI_RELEASE}, and with authentication"))?;
    expect_text(&rejection, STOPPED)?;
    ensure(ns.containers()? == containers, "the refusal has restarted a pod")?;

    // A pod that is still stopping counts as one that runs.
    let finalizers = |list| {
        format!(
            "kubectl patch pod {NAME}-1 --type=merge --patch='{{\"metadata\": {{\"finalizers\": {list}}}}}'"
        )
    };
    ns.shell(&finalizers(r#"["example.com/hold"]"#))?;
    let without_wait =
        ns.run_doc_section(page, STOPPED, &[("RELEASE", "demo"), ("kubectl wait", "true")]).err();
    expect_text(&without_wait.ok_or("a stopping pod is overlooked")?.to_string(), "has etcd")?;
    let single = ns.expect_failure(&format!("{UPGRADE} --values=yours.yaml --set=replicas=1"))?;
    expect_text(&single, "replicas: 3")?;
    ns.shell(&finalizers("null"))?;

    let files = "--cacert=/etc/etcd/client/ca.pem --cert=/etc/etcd/client/cert.pem --key=/etc/etcd/client/key.pem";
    let credentials = format!("--user 'root:{PASSWORD}' --endpoints={} {files}", root.endpoint(0));
    fs::write(ns.dir.join("page.yaml"), page.yaml(super::TAKE_OVER)?)?;
    let with_page_values = ("yours.yaml", "yours.yaml --values page.yaml");
    ns.run_doc_section(
        page,
        STOPPED,
        &[("RELEASE", "demo"), ("--user root", &credentials), with_page_values],
    )?;
    writer.expect_no_lost_writes(ns, 3)?;
    ensure(root.voters()? == members, "the members have changed")?;

    ns.run_doc_section(page, "Roll back to Bitnami", &[("RELEASE", "demo"), ("REVISION", "1")])?;
    expect_text(&ns.get(&format!("pod {NAME}-0"))?["spec"].to_string(), IMAGES)?;
    writer.expect_no_lost_writes(ns, 3)?;
    ensure(root.voters()? == members, "the members have changed")
}

fn without_users(ns: &Namespace, page: &mut Page, options: &Options) -> Result {
    let open = "--set=auth.rbac.create=false";
    let access = install_bitnami_chart(ns, options, BITNAMI_RELEASE, open)?;
    let writer = Writer::start(&access);
    writer.expect_no_lost_writes(ns, 3)?;

    ns.step("values that would turn authentication on beside etcd");
    expect_text(&ns.expect_failure(&format!("{UPGRADE} --values=yours.yaml"))?, STOPPED)?;
    roll(ns, page, &access, &writer, open)
}

fn with_a_safe_release(ns: &Namespace, page: &mut Page, options: &Options) -> Result {
    let root = enable_users(install_bitnami_chart(ns, options, LAST_RELEASE, "")?)?;
    let writer = Writer::start(&root);
    writer.expect_no_lost_writes(ns, 3)?;
    let key = ns.secret("demo-etcd-jwt-token", "jwt-token.pem")?;

    ns.step("values that would open the cluster");
    let bare = ns.expect_failure(&format!("{UPGRADE} --set=image.repository={IMAGE}"))?;
    expect_text(&bare, "tls.client.enabled: true")?;
    for (loss, message) in LOSSY_VALUES {
        expect_text(
            &ns.expect_failure(&format!("{UPGRADE} --values=yours.yaml --set={loss}"))?,
            message,
        )?;
    }

    roll(ns, page, &root, &writer, "")?;
    ensure(ns.secret(NAME, "etcd-root-password")? == PASSWORD, "the password has changed")?;
    ensure(ns.secret("demo-etcd-jwt-token", "jwt-token.pem")? == key, "the key has changed")?;
    let health = format!("curl -sS --cacert ca.crt {}/health", root.endpoint(0));
    ns.shell(&format!("{health} --cert tls.crt --key tls.key"))?;
    ns.expect_failure(&health)?;

    ns.step("pod 1 loses its volume");
    ns.lose_volumes(&[root.pod(1)])?;
    writer.expect_no_outage(ns, 3)
}

/// Replaces one pod at a time, with these further flags of Helm. Clients must be served all the
/// while.
fn roll(
    ns: &Namespace,
    page: &mut Page,
    access: &ClientConfig,
    writer: &Writer,
    flags: &str,
) -> Result {
    let members = access.voters()?;
    let values = format!("yours.yaml {flags}");
    ns.run_doc_section(page, ROLLING, &[("RELEASE", "demo"), ("yours.yaml", &values)])?;
    let wait = writer.expect_no_lost_writes(ns, 3)?;
    ensure(wait < OUTAGE, &format!("a write has waited {wait:.1?}"))?;
    ensure(access.voters()? == members, "the members have changed")
}

/// The tag that Bitnami gives to a release of etcd.
fn tag(release: &str) -> String {
    format!("{release}-debian-12-r3")
}

fn install_bitnami_chart(
    ns: &Namespace,
    options: &Options,
    release: &str,
    flags: &str,
) -> Result<ClientConfig> {
    ns.step(&format!("the predecessor with etcd {release} {flags}"));
    let mock_chart = concat!(env!("CARGO_MANIFEST_DIR"), "/predecessor");
    let chart = options.bitnami.as_ref().map_or(Ok(mock_chart.into()), fs::canonicalize)?;
    // Such releases were installed by Helm 3, which has no server-side apply.
    ns.shell(&format!(
        "helm install demo {} {} --set=image.tag={} {flags} --server-side=false",
        shell::path(&chart),
        values::file("bitnami"),
        tag(release),
    ))?;
    ns.wait_for_rollout()?;
    let anonymous =
        ClientConfig { tls: Some(ns.certificate(None)?), ..ClientConfig::plaintext(NAME, ns) };
    ns.wait("a quorum", || Ok(anonymous.voters().is_ok()))?;
    Ok(anonymous)
}

/// Does what the scripts in Bitnami's image do, and returns the access of root.
fn enable_users(anonymous: ClientConfig) -> Result<ClientConfig> {
    anonymous.call(0, async |client| {
        client.user_add("root", PASSWORD).await?;
        client.role_add("root").await?;
        client.user_grant_role("root", "root").await?;
        client.auth_enable().await
    })?;
    Ok(ClientConfig { credentials: Some(("root", PASSWORD.to_owned())), ..anonymous })
}

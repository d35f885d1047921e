//! A release of Bitnami's chart, whose members run etcd, is upgraded to ours under writes.

use std::fs;

use harness::page::Page;
use harness::tools::LAST_RELEASE;
use serde_json::json;

use super::TAKE_OVER;
use crate::clients::{Access, Writer};
use crate::namespace::{IMAGE, Namespace};
use crate::{Options, Result, ensure, expect_text, values};

const NAME: &str = "demo-etcd";
const PASSWORD: &str = "from the old release";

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
    let root = install_predecessor(it, options)?;
    let writer = Writer::start(&root);
    writer.expect_all_kept(it, 3)?;
    let members = root.voters()?;
    let key = it.secret("demo-etcd-jwt-token", "jwt-token.pem")?;

    it.step("values that would open the cluster");
    let upgrade = "helm upgrade demo charts/quorate --values=charts/quorate/values-bitnami.yaml";
    let bare = it.refused(&format!("{upgrade} --set=image.repository={IMAGE}"))?;
    expect_text(&bare, "tls.client.enabled: true")?;
    for (loss, message) in LOSSES {
        expect_text(
            &it.refused(&format!("{upgrade} {} --set={loss}", values::file("takeover")))?,
            message,
        )?;
    }

    fs::copy(
        concat!(env!("CARGO_MANIFEST_DIR"), "/values/takeover.yaml"),
        it.folder.join("yours.yaml"),
    )?;
    it.follow(page, TAKE_OVER, &[("RELEASE", "demo")])?;
    writer.expect_no_outage(it, 3)?;
    ensure(root.voters()? == members, "the members have changed")?;
    ensure(it.secret(NAME, "etcd-root-password")? == PASSWORD, "the password has changed")?;
    ensure(it.secret("demo-etcd-jwt-token", "jwt-token.pem")? == key, "the key has changed")?;
    let health = format!("curl -sS --cacert ca.crt {}/health", root.endpoint(0));
    it.shell(&format!("{health} --cert tls.crt --key tls.key"))?;
    it.refused(&health)?;

    it.step("pod 1 loses its volume");
    it.lose_volumes(&[root.pod(1)])?;
    writer.expect_no_outage(it, 3)
}

/// Returns the access of root.
fn install_predecessor(it: &Namespace, options: &Options) -> Result<Access> {
    it.step("the predecessor");
    // The members find each other by reverse lookups, since this has only a wildcard for them.
    let names = [format!("*.{NAME}-headless"), NAME.to_owned()]
        .map(|name| format!("{name}.{}.svc.cluster.local", it.name));
    it.issue(&json!({"secretName": "certificates", "dnsNames": names, "usages": ["server auth", "client auth"]}))?;
    let likeness = concat!(env!("CARGO_MANIFEST_DIR"), "/predecessor");
    let chart = options.bitnami.as_ref().map_or(Ok(likeness.into()), fs::canonicalize)?;
    // Such releases were installed by Helm 3, which has no server-side apply.
    it.shell(&format!(
        "helm install demo {} {} --set=image.tag={LAST_RELEASE}-0 --server-side=false",
        chart.display(),
        values::file("bitnami")
    ))?;
    it.wait_for_rollout()?;
    let anonymous = Access { tls: Some(it.certificate(None)?), ..Access::plain(NAME, it) };
    it.wait("a quorum", || Ok(anonymous.voters().is_ok()))?;
    // The scripts in Bitnami's image do this.
    anonymous.ask(0, async |it| {
        it.user_add("root", PASSWORD).await?;
        it.role_add("root").await?;
        it.user_grant_role("root", "root").await?;
        it.auth_enable().await
    })?;
    Ok(Access { login: Some(("root", PASSWORD.to_owned())), ..anonymous })
}

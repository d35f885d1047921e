//! A release with the names, volumes and secrets of Bitnami's chart is upgraded to ours under writes.

use std::fs;

use harness::page::Page;
use serde_json::json;

use crate::clients::{Access, Writer};
use crate::kube::{IMAGE, Namespace};
use crate::{Result, ensure};

const NAME: &str = "demo-etcd";
const PASSWORD: &str = "from the old release";

pub(super) fn tell(it: &mut Namespace<'_>, page: &mut Page) -> Result {
    it.step("the predecessor");
    // The members find each other by reverse lookups, since this has only a wildcard.
    let names = [format!("*.{NAME}-headless.{}.svc.cluster.local", it.name)];
    it.issue(&json!({"secretName": "peers", "dnsNames": names, "usages": ["server auth", "client auth"]}))?;
    let predecessor = format!("{}/predecessor", env!("CARGO_MANIFEST_DIR"));
    let password = format!("--set=password={PASSWORD}");
    // Such releases were installed by Helm 3, which has no server-side apply.
    it.helm(
        &["install", "demo", &predecessor, &password, "--server-side=false"].map(str::to_owned),
    )?;
    it.wait_for_rollout()?;
    let anonymous = Access::plain(NAME, it);
    anonymous.ask(0, async |it| {
        it.user_add("root", PASSWORD).await?;
        it.role_add("root").await?;
        it.user_grant_role("root", "root").await?;
        it.auth_enable().await
    })?;
    let root = Access { login: Some(("root", PASSWORD.to_owned())), ..anonymous };
    let writer = Writer::start(&root);
    writer.expect_all_kept(it, &root, 3)?;
    let members = root.voters()?;
    let key = it.objects.value("Secret", "demo-etcd-jwt-token", "jwt-token.pem")?;

    let peer = json!({"enabled": true, "existingSecret": "peers", "keys": {"cert": "tls.crt", "key": "tls.key"}});
    let yours = json!({"image": {"repository": IMAGE}, "tls": {"peer": peer}});
    fs::write(it.folder.join("yours.yaml"), yours.to_string())?;
    it.follow(page, "Take over a release of Bitnami's chart", &[("RELEASE", "demo")])?;
    writer.expect_all_kept(it, &root, 3)?;
    ensure(root.voters()? == members, "the members have changed")?;
    ensure(
        it.objects.value("Secret", NAME, "etcd-root-password")? == PASSWORD,
        "the password has changed",
    )?;
    ensure(
        it.objects.value("Secret", "demo-etcd-jwt-token", "jwt-token.pem")? == key,
        "the key has changed",
    )?;

    it.step("pod 1 loses its volume");
    it.lose_volume("demo-etcd-1")?;
    writer.expect_all_kept(it, &root, 3)
}

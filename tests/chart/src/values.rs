//! The checks that need only Helm: the chart passes the linter, refuses mistakes, and reads Bitnami's names of values.

use std::process::Command;

use harness::process;

use crate::namespace::IMAGE;
use crate::{PATIENCE, Result, ensure, expect_text};

/// Wrong values, and what Helm says about them.
const MISTAKES: [(&str, &str); 24] = [
    ("replicas=2", "replicas must be odd: 2 members survive no more failures than 1"),
    ("replicas=0", "replicas"),
    ("replica=3", "has no value replica."),
    ("prefix=/a", "has no value prefix."),
    ("auth.client.enableAuthentication=true", "has no value auth.client."),
    ("networkPolicy.allowExternal=false", "allowExternal"),
    ("settings.quota-backend-bytes=8", "less than a megabyte"),
    ("settings.prefix-quotas=/t/* keys=1,000 bytes=1GiB", "has split a rule"),
    ("settings.prefix-quotas=/a/ keys=1,/b/ keys=2", "has split a rule"),
    ("settings.prefix-quotas[0].prefix=/a/", "prefix-quotas"),
    ("service.port=2479", "port"),
    ("image.repository=", "Set image.repository"),
    ("tls.peer.enabled=true", "needs tls.peer.existingSecret or tls.issuerRef.name"),
    ("tls.client.existingSecret=a", "needs tls.client.enabled"),
    ("auth.users.a.roles={b}", "need auth.enabled"),
    ("auth.existingSecret=a", "need auth.enabled"),
    ("auth.enabled=true,auth.jwtSecret=a", "needs auth.token=jwt"),
    ("tls.issuerRef.name=a", "needs tls.client.enabled or tls.peer.enabled"),
    ("backup.store=s3://a", "needs backup.enabled"),
    ("restore.at=latest", "only for `helm template --is-upgrade`"),
    ("podSecurityContext.enabled=true", "is a value of Bitnami's chart"),
    ("settings.force-new-cluster=true", "would make a cluster of each pod"),
    ("settings.initial-cluster=a", "settings.initial-cluster cannot be set"),
    (
        "nameOverride=a-name-that-is-too-long-for-the-labels-of-its-pods",
        "longer than 52 characters",
    ),
];

/// The same for the job that restores.
const RESTORE_MISTAKES: [(&str, &str); 7] = [
    ("restore.claim=a", "Set exactly one of"),
    ("restore.at=1,restore.snapshot=a", "Set exactly one of"),
    ("restore.snapshot=a", "needs restore.claim"),
    ("restore.snapshot=a,restore.claim=a,restore.timeline=1", "need restore.at"),
    ("restore.survivor=pod-1", "must be the name of a pod"),
    ("restore.at=latest", "needs backup.enabled"),
    (
        "restore.at=latest,backup.enabled=true,backup.recipients={age1a}",
        "set restore.identitySecret",
    ),
];

/// Values, and a line that they lead to.
const EFFECTS: [(&str, &str); 13] = [
    ("replicaCount=5", "replicas: 5"),
    ("replicaCount=5,replicas=1", "replicas: 1"),
    ("auth.rbac.create=true,auth.rbac.rootPassword=a", r#""etcd-root-password": "YQ==""#),
    ("autoCompactionRetention=1h", r#"- "--auto-compaction-retention=1h""#),
    ("settings.prefix-quotas={/a/ keys=1,b keys=2}", r#"- "--prefix-quotas=/a/ keys=1,b keys=2""#),
    (r"settings.prefix-quotas=/a/ keys=1\,b keys=2", r#"- "--prefix-quotas=/a/ keys=1,b keys=2""#),
    ("settings.prefix-quotas={/a/ keys=1,000 bytes=2}", "=/a/ keys=1,000 bytes=2"),
    ("image.registry=docker.io", r#"image: "registry.example.com/quorate/etcd:"#),
    ("image.registry=a.example,image.repository=b/etcd", r#"image: "a.example/b/etcd:"#),
    ("global.defaultStorageClass=a", r#"storageClassName: "a""#),
    ("global.defaultStorageClass=a,persistence.storageClass=-", r#"storageClassName: """#),
    ("persistence.selector.matchLabels.a=b", r#"selector: {"matchLabels":{"a":"b"}}"#),
    ("service.type=NodePort", r#"type: "NodePort""#),
];

/// The folder of the chart under test.
pub(crate) fn chart() -> String {
    harness::root().join("charts/quorate").display().to_string()
}

/// The flag for a file in `tests/chart/values`.
pub(crate) fn file(name: &str) -> String {
    format!("--values={}/values/{name}.yaml", env!("CARGO_MANIFEST_DIR"))
}

pub(crate) fn check() -> Result {
    let bitnami = format!("--values={}/values-bitnami.yaml", chart());
    for flag in ["--set=replicas=3", &file("secure"), &file("rest"), &bitnami] {
        helm(&["lint", "--strict", flag])?;
    }
    expect_text(&helm(&["template"])?, &format!("{IMAGE}:{}", env!("CARGO_PKG_VERSION")))?;
    for (values, line) in EFFECTS {
        expect_text(&helm(&["template", "--set", values])?, line)?;
    }
    let open = helm(&["template", &bitnami, "--set=auth.enabled=false"])?;
    ensure(!open.contains("kind: Secret"), "auth.rbac.create counts beside auth.enabled")?;
    for (mistakes, flag) in
        [(&MISTAKES[..], "--is-upgrade=false"), (&RESTORE_MISTAKES, "--is-upgrade")]
    {
        for (mistake, message) in mistakes {
            let refusal = helm(&["template", flag, "--set", mistake]).err();
            expect_text(&refusal.ok_or(format!("{mistake} is accepted"))?, message)?;
        }
    }
    Ok(())
}

/// Runs a command of Helm on the chart. The error is what Helm has said.
fn helm(words: &[&str]) -> std::result::Result<String, String> {
    let mut helm = Command::new("helm");
    helm.args([words[0], &chart(), &format!("--set=image.repository={IMAGE}")]).args(&words[1..]);
    let output = process::run(&mut helm, b"", PATIENCE)?;
    match output.code {
        0 => Ok(output.text()),
        _ => Err(output.text() + &String::from_utf8_lossy(&output.stderr)),
    }
}

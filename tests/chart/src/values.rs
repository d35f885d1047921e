//! The checks that need only Helm: the chart passes the linter, rejects invalid values, reads
//! Bitnami's names of values, and knows the safe releases of etcd.

use std::fs;
use std::process::Command;

use cluster::Version;
use cluster::releases::{Compatibility, Condition, NEWEST_KNOWN};
use harness::process;

use crate::namespace::IMAGE;
use crate::{Result, TIMEOUT, ensure, expect_text};

/// Invalid values, and the error that Helm prints for each.
const INVALID_VALUES: [(&str, &str); 27] = [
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
    ("image.repository=bitnamilegacy/etcd", "of Bitnami's etcd"),
    ("image.tag=3.6.4-debian-12-r3", "of Bitnami's etcd"),
    ("tls.client.enabled=true", "needs tls.client.existingSecret or tls.issuerRef.name"),
    ("tls.client.existingSecret=a", "needs tls.client.enabled"),
    ("auth.users.a.roles={b}", "need auth.enabled"),
    ("auth.existingSecret=a", "need auth.enabled"),
    ("auth.enabled=true,auth.jwtSecret=a", "needs auth.token=jwt"),
    ("tls.issuerRef.name=a", "needs tls.client.enabled or tls.peer.enabled"),
    ("backup.store=s3://a", "needs backup.enabled"),
    ("backup.enabled=true,backup.replicas=2", "need an S3 store"),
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
const INVALID_RESTORE_VALUES: [(&str, &str); 7] = [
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
const EXPECTED_RENDERINGS: [(&str, &str); 22] = [
    ("replicas=3", "--listen-peer-urls=https://"),
    ("replicas=3", "tls.key: LS0t"),
    ("initialClusterState=existing", "--listen-peer-urls=http://"),
    ("initialClusterState=existing,tls.peer.enabled=true", "tls.key: LS0t"),
    ("tls.peer.enabled=true,tls.issuerRef.name=a", "kind: Certificate"),
    ("auth.enabled=true", "include=authentication"),
    ("auth.enabled=true", "name: release-name-quorate-auth-"),
    ("replicaCount=5", "replicas: 5"),
    ("replicaCount=5,replicas=1", "replicas: 1"),
    ("auth.rbac.create=true,auth.rbac.rootPassword=a", r#""etcd-root-password": "YQ==""#),
    ("autoCompactionRetention=1h", r#"- "--auto-compaction-retention=1h""#),
    ("settings.prefix-quotas={/a/ keys=1,b keys=2}", r#"- "--prefix-quotas=/a/ keys=1,b keys=2""#),
    (r"settings.prefix-quotas=/a/ keys=1\,b keys=2", r#"- "--prefix-quotas=/a/ keys=1,b keys=2""#),
    ("settings.prefix-quotas={/a/ keys=1,000 bytes=2}", "=/a/ keys=1,000 bytes=2"),
    ("image.registry=docker.io", r#"image: "registry.example.com/quorate/etcd:"#),
    ("image.registry=a.example,image.repository=b/etcd", r#"image: "a.example/b/etcd:"#),
    ("image.repository=a.example/bitnami/etcd,image.tag=0.3.0-debian-12-r0", "etcd:0.3.0-debian"),
    ("global.defaultStorageClass=a", r#"storageClassName: "a""#),
    ("global.defaultStorageClass=a,persistence.storageClass=-", r#"storageClassName: """#),
    ("persistence.selector.matchLabels.a=b", r#"selector: {"matchLabels":{"a":"b"}}"#),
    ("backup.enabled=true,backup.store=s3://a,backup.replicas=2", "{type: Recreate}"),
    ("service.type=NodePort", r#"type: "NodePort""#),
];

/// Images, and whether they are safe in a cluster with users.
const IMAGES: [(&str, bool); 12] = [
    ("docker.io/bitnami/etcd:3.5.21-debian-12-r5", false),
    ("docker.io/bitnami/etcd:3.6.4-debian-12-r3", false),
    ("docker.io/bitnami/etcd:3.6.18-debian-12-r0", true),
    ("example.com:5000/etcd:v3.6.100", true),
    ("etcd:3.6.18@sha256:0", true),
    ("etcd@sha256:0", false),
    ("example.com:5000/etcd", false),
    ("etcd:latest", false),
    ("etcd:3.7", false),
    ("etcd:3.7.0-rc.0", false),
    ("etcd:3.4.45", false),
    ("etcd:3.8.0", false),
];

/// The directory of the chart under test.
pub(crate) fn chart() -> String {
    harness::root().join("charts/quorate").display().to_string()
}

/// The flag for a file in `tests/chart/values`.
pub(crate) fn file(name: &str) -> String {
    format!("--values=tests/chart/values/{name}.yaml")
}

pub(crate) fn check() -> Result {
    let bitnami = format!("--values={}/values-bitnami.yaml", chart());
    let production = format!("--values={}/values-production.yaml", chart());
    for flag in ["--set=replicas=3", &file("secure"), &file("rest"), &bitnami, &production] {
        helm(&["lint", "--strict", flag])?;
    }
    expect_text(&helm(&["template"])?, &format!("{IMAGE}:{}", env!("CARGO_PKG_VERSION")))?;
    for (values, line) in EXPECTED_RENDERINGS {
        expect_text(&helm(&["template", "--set", values])?, line)?;
    }
    expect_text(&helm(&["template", "--is-upgrade"])?, "--listen-peer-urls=http://")?;
    let open = helm(&["template", &bitnami, "--set=auth.enabled=false"])?;
    ensure(!open.contains("etcd-root-password"), "auth.rbac.create counts beside auth.enabled")?;
    for (invalid_values, flag) in
        [(&INVALID_VALUES[..], "--is-upgrade=false"), (&INVALID_RESTORE_VALUES, "--is-upgrade")]
    {
        for (invalid_value, message) in invalid_values {
            let rejection = helm(&["template", flag, "--set", invalid_value]).err();
            expect_text(&rejection.ok_or(format!("{invalid_value} is accepted"))?, message)?;
        }
    }
    check_selinux()?;
    check_releases()
}

/// The backup, its verification and a restore mount one volume, so they need the same level.
fn check_selinux() -> Result {
    let levels = |flag| -> Result<Vec<String>> {
        let values = "--set=backup.enabled=true,restore.at=latest";
        let objects = helm(&["template", "--is-upgrade", values, flag])?;
        let rests = objects.split(r#""level":""#).skip(1);
        Ok(rests.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())).collect())
    };
    let derived = levels("--namespace=a")?;
    ensure(derived == ["s0:c98,c610"; 3], &format!("the levels are {derived:?}"))?;
    let given = levels("--set=podSecurityContext.seLinuxOptions.level=s0:c1")?;
    ensure(given.iter().all(|level| level == "s0:c1"), "the given level is replaced")?;
    let on_openshift = levels("--api-versions=security.openshift.io/v1")?;
    ensure(on_openshift.is_empty(), "OpenShift refuses a level of the chart")
}

/// Without a cluster the chart finds no image to check, so a chart of this test calls its template.
fn check_releases() -> Result {
    let probe = harness::target_dir().join("chart/probe");
    let templates = probe.join("templates");
    fs::create_dir_all(&templates)?;
    fs::write(probe.join("Chart.yaml"), "{apiVersion: v2, name: probe, version: 1.0.0}")?;
    fs::copy(format!("{}/templates/_releases.tpl", chart()), templates.join("_releases.tpl"))?;
    let mut cases = Vec::from(IMAGES.map(|(image, is_safe)| (image.to_owned(), true, is_safe)));
    for newest in NEWEST_KNOWN {
        for release in (0..=newest.patch).map(|patch| Version { patch, ..newest }) {
            for (conditions, has_users) in [(&[][..], false), (&[Condition::Users], true)] {
                let verdict = Compatibility::of(release, conditions);
                let is_safe =
                    matches!(verdict, Compatibility::Safe | Compatibility::SafeWithout(_));
                cases.push((format!("etcd:{release}"), has_users, is_safe));
            }
        }
    }
    let line = |(image, has_users, _): &(String, bool, bool)| {
        let unsafe_reason = format!(r#"include "quorate.whyUnsafe" (list "{image}" {has_users})"#);
        format!("# {image}, users: {has_users}, safe: {{{{ {unsafe_reason} | empty }}}}\n")
    };
    fs::write(templates.join("verdicts.yaml"), cases.iter().map(line).collect::<String>())?;
    let rendered = process::succeed(Command::new("helm").arg("template").arg(probe), TIMEOUT)?;
    cases.iter().try_for_each(|(image, has_users, is_safe)| {
        expect_text(&rendered, &format!("# {image}, users: {has_users}, safe: {is_safe}"))
    })
}

/// Runs a command of Helm on the chart. The error is Helm's output.
fn helm(args: &[&str]) -> std::result::Result<String, String> {
    let mut helm = Command::new("helm");
    helm.current_dir(harness::root());
    helm.args([args[0], &chart(), &format!("--set=image.repository={IMAGE}")]).args(&args[1..]);
    let output = process::run(&mut helm, b"", TIMEOUT)?;
    match output.code {
        0 => Ok(output.text()),
        _ => Err(output.text() + &String::from_utf8_lossy(&output.stderr)),
    }
}

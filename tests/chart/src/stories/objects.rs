//! The chart passes the linter, refuses mistakes, and makes valid objects of the values that no other story runs.

use std::fs;

use harness::page::Page;

use super::{upgrade, values};
use crate::kube::{IMAGE, Namespace, chart};
use crate::{Result, ensure, expect_text};

/// Lets the API server check the objects of its input. A warning fails, such as that of a pod beyond the standard "restricted".
const DRY_RUN: &str = "kubectl create --dry-run=server --warnings-as-errors --filename=-";

/// Wrong values, and what Helm says about them.
const MISTAKES: [(&str, &str); 16] = [
    ("replicas=2", "replicas must be odd: 2 members survive no more failures than 1"),
    ("replicas=0", "replicas"),
    ("replicaCount=3", "replicaCount"),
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

pub(super) fn tell(it: &mut Namespace<'_>, page: &mut Page) -> Result {
    let words = |verb: &str, flag: &str| {
        [verb, &chart(), &format!("--set=image.repository={IMAGE}"), flag]
            .map(str::to_owned)
            .to_vec()
    };
    it.step("helm lint");
    let bitnami = format!("--values={}/values-bitnami.yaml", chart());
    for flag in ["--set=replicas=3", &values("secure"), &values("rest"), &bitnami] {
        it.helm(&[words("lint", flag), vec!["--strict".to_owned()]].concat())?;
    }
    let rendered = it.helm(&words("template", "--set=replicas=3"))?;
    expect_text(&rendered, &format!("{IMAGE}:{}", env!("CARGO_PKG_VERSION")))?;

    it.step("mistakes");
    for (mistake, message) in MISTAKES {
        expect_text(&it.refused_helm(&words("template", &format!("--set={mistake}")))?, message)?;
    }
    for (mistake, message) in RESTORE_MISTAKES {
        let args =
            [words("template", &format!("--set={mistake}")), vec!["--is-upgrade".to_owned()]];
        expect_text(&it.refused_helm(&args.concat())?, message)?;
    }

    it.step("the values of the page");
    for heading in ["Install", "TLS", "Users", "Backups"] {
        fs::write(it.folder.join("page.yaml"), page.yaml(heading)?)?;
        it.shell(&format!(
            "{} | {DRY_RUN}",
            words("helm template", "--values=page.yaml").join(" ")
        ))?;
    }

    it.step("a restore from S3");
    let restore = "--is-upgrade --show-only=templates/restore.yaml --set=restore.at=1234567890,restore.identitySecret=a,restore.timeline=2,restore.bumpRevision=1000000000";
    let render = words("helm template", &format!("{} {restore}", values("rest"))).join(" ");
    let job = it.shell(&format!("{render} | {DRY_RUN} --output=yaml"))?;
    for part in [
        "s3://bucket/prefix",
        "--at=1234567890",
        "--timeline=2",
        "--bump-revision=1000000000",
        "- https://s3.example.com",
        "name: s3",
    ] {
        expect_text(&job, part)?;
    }
    ensure(!job.contains("flush-interval"), "the job has a flag that only the follower takes")?;

    it.step("the other values");
    // The secrets do not exist, so the API server checks the pods, but none starts.
    it.helm(&upgrade(&[&values("rest"), "--no-hooks"]))?;
    ensure(it.pods.len() == 8, "expected seven members and the backup")
}

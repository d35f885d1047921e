//! The chart passes the linter, refuses mistakes, and makes valid objects of the values that no other story runs.

use super::{upgrade, values};
use crate::kube::{IMAGE, Namespace, chart};
use crate::{Result, ensure, expect_text};

/// Wrong values, and what Helm says about them.
const MISTAKES: [(&str, &str); 15] = [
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
    ("podSecurityContext.enabled=true", "is a value of Bitnami's chart"),
    ("settings.force-new-cluster=true", "would make a cluster of each pod"),
    ("settings.initial-cluster=a", "settings.initial-cluster cannot be set"),
    (
        "nameOverride=a-name-that-is-too-long-for-the-labels-of-its-pods",
        "longer than 52 characters",
    ),
];

pub(super) fn tell(it: &mut Namespace<'_>) -> Result {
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

    it.step("the other values");
    // The secrets do not exist, so the API server checks the pods, but none starts.
    it.helm(&upgrade(&[&values("rest"), "--no-hooks"]))?;
    ensure(it.pods.len() == 8, "expected seven members and the backup")
}

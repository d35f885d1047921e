//! What an operator does with the chart. Each story has a namespace, and one release named `demo`.

pub(crate) mod kubeadm;
mod manual;
mod mistakes;
mod objects;
pub(crate) mod reboot;
mod restore;
mod rollouts;
mod scaling;
mod secure;
mod single;
pub(crate) mod takeover;

use harness::page::Page;
use serde_json::json;

use crate::clients::{Access, Writer};
use crate::namespace::{IMAGE, Namespace};
use crate::{Options, Result};

/// The page is docs/tasks/helm.md.
type Story = fn(&Namespace, &mut Page, &Options) -> Result;

/// The stories that leave the node alone. The longest come first.
pub(crate) const SIDE_BY_SIDE: [(&str, Story); 8] = [
    ("manual", manual::tell),
    ("takeover", takeover::tell),
    ("rollouts", rollouts::tell),
    ("scaling", scaling::tell),
    ("mistakes", mistakes::tell),
    ("secure", secure::tell),
    ("single", single::tell),
    ("objects", objects::tell),
];

/// The name of the StatefulSet, unless the values change it.
const NAME: &str = "demo-quorate";
/// The name of the backup's Deployment and claim.
const BACKUP: &str = "demo-quorate-backup";
/// The headings of docs/tasks/helm.md whose commands run in other stories than `manual`.
const UNDO: &str = "Undo an upgrade";
const REPAIR: &str = "Upgrade to repair a pod";
const TAKE_OVER: &str = "Migrate from Bitnami's chart";

pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    SIDE_BY_SIDE.into_iter().map(|(name, _)| name).chain(["kubeadm", "reboot"])
}

/// Performs a story, or a part of one that changes the node. This runs on the node.
pub(crate) fn perform(part: &str, options: &Options) -> Result {
    let (name, story): (_, Story) = match part {
        kubeadm::REPLACE => ("kubeadm", kubeadm::replace),
        kubeadm::PUT_BACK => ("kubeadm", kubeadm::put_back),
        reboot::WRITE => (reboot::WRITE, reboot::write),
        reboot::CHECK => (reboot::WRITE, reboot::check),
        _ => SIDE_BY_SIDE.into_iter().find(|(name, _)| *name == part).ok_or("no such story")?,
    };
    let it = Namespace::open(name, options.ours.as_deref().ok_or("--inside needs --ours")?)?;
    let result = story(&it, &mut Page::open("tasks/helm.md")?, options);
    let result = result.map_err(|error| format!("{name}: {error}\n{}", it.describe()));
    // This frees the processors for the other stories.
    it.shell("kubectl delete statefulsets,deployments,jobs --all --wait=false")?;
    Ok(result?)
}

fn pod(ordinal: usize) -> String {
    format!("{NAME}-{ordinal}")
}

/// The command that installs or upgrades the release, with these flags added to its earlier values.
fn upgrade(flags: &str) -> String {
    format!(
        "helm upgrade --install --reuse-values demo charts/quorate --set=image.repository={IMAGE} {flags}"
    )
}

/// Installs a release without TLS and users, and writes to it.
fn install(it: &Namespace, count: usize) -> Result<(Access, Writer)> {
    it.step(&format!("install {count}"));
    it.shell(&upgrade(&format!("--set=replicas={count}")))?;
    it.wait_for_rollout()?;
    let access = Access::plain(NAME, it);
    let writer = Writer::start(&access);
    writer.expect_all_kept(it, count)?;
    Ok((access, writer))
}

/// Defines the resources of cert-manager and of Prometheus' operator, without a schema. No
/// controller acts on them.
fn define_resources(it: &Namespace) -> Result {
    for (group, kind) in
        [("cert-manager.io", "Certificate"), ("monitoring.coreos.com", "ServiceMonitor")]
    {
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        // Another story may create it at the same moment. The wait shows whether it exists.
        let _ = it.create(&json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {
                "group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            },
        }));
        it.wait(&plural, || Ok(it.get(&plural).is_ok()))?;
    }
    Ok(())
}

//! The chart makes valid objects of the values that no other scenario runs, starts as a subchart,
//! and is safe after its installation.

use std::fs;

use harness::page::Page;

use super::{NAME, define_resources, pod, upgrade};
use crate::clients::ClientConfig;
use crate::namespace::{IMAGE, Namespace};
use crate::{Options, Result, ensure, expect_text, text, values};

/// Lets the API server check the objects of its input. A warning fails, such as that of a pod
/// beyond the standard "restricted".
const DRY_RUN: &str = "kubectl create --dry-run=server --warnings-as-errors --filename=-";
const SUBCHART: &str = "As a subchart";

pub(super) fn run(ns: &Namespace, page: &mut Page, _: &Options) -> Result {
    let render = |flags: &str| {
        format!("helm template demo charts/quorate --set=image.repository={IMAGE} {flags}")
    };
    ns.step("the values of the page, and the others");
    define_resources(ns)?;
    for heading in ["Install", "TLS", "Users", "Backups"] {
        fs::write(ns.dir.join("page.yaml"), page.yaml(heading)?)?;
        ns.shell(&format!("{} | {DRY_RUN}", render("--values=page.yaml")))?;
    }
    let production = render("--values=charts/quorate/values-production.yaml");
    expect_text(
        &ns.shell(&format!("{production} | {DRY_RUN}"))?,
        "cronjob.batch/demo-quorate-verify",
    )?;
    let rest = render(&values::file("rest"));
    ns.shell(&format!("{rest} | {DRY_RUN}"))?;

    ns.step("a restore from S3");
    let restore = "--is-upgrade --show-only=templates/restore.yaml --set=restore.at=1234567890,restore.identitySecret=a,restore.timeline=2,restore.bumpRevision=1000000000";
    let job = ns.shell(&format!("{rest} {restore} | {DRY_RUN} --output=yaml"))?;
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
    ensure(
        !job.contains("flush-interval"),
        "the job has a flag that only the backup process takes",
    )?;
    start_as_subchart(ns, page)?;
    install_safely(ns)
}

fn start_as_subchart(ns: &Namespace, page: &Page) -> Result {
    ns.step("a subchart");
    ns.shell("mkdir -p parent/charts && cp -r charts/quorate parent/charts")?;
    let dependencies = page.yaml(SUBCHART)?;
    let chart = format!("apiVersion: v2\nname: parent\nversion: 1.0.0\n{dependencies}");
    fs::write(ns.dir.join("parent/Chart.yaml"), chart)?;
    fs::write(ns.dir.join("page.yaml"), page.yaml("Its values")?)?;
    let install = format!("helm install demo parent {} --values=page.yaml", values::file("parent"));
    expect_text(
        &ns.expect_failure(&format!("{install} --set=etcd.other=1"))?,
        "add it to parentKeys",
    )?;
    ns.shell(&format!("{install} --timeout=10m --set=etcd.tls.peer.enabled=false"))?;
    ns.wait_for_rollout()?;
    ns.shell("kubectl exec demo-etcd-0 -- etcdctl put /app/a b")?;
    ClientConfig::plaintext("demo-etcd", ns).expect_cluster(1)?;

    ns.step("a cluster without peer TLS keeps its URLs, also after a reinstallation");
    let plain = "--listen-peer-urls=http://";
    let preview = format!("{install} --dry-run=server");
    expect_text(&ns.shell(&preview.replace("helm install", "helm upgrade"))?, plain)?;
    ns.shell("helm uninstall demo --timeout=10m")?;
    let reinstallation = ns.shell(&preview)?;
    expect_text(&reinstallation, plain)?;

    ns.step("it ignores the earlier record of the bootstrap, and names its own only once");
    let leftover = ns.get("configmap demo-etcd-founded")?;
    let key = format!("key: state-{},", text(&leftover["metadata"]["uid"]));
    expect_text(&reinstallation, &key)?;
    let records = reinstallation.matches("\n  name: demo-etcd-founded\n").count();
    ensure(records == 1, "Kustomize refuses two objects of one name")
}

/// One installation gives peer TLS, authentication and the record of the bootstrap, even if Helm
/// waits for ready pods before its hooks. An upgrade keeps the certificate.
fn install_safely(ns: &Namespace) -> Result {
    ns.step("a release with users");
    ns.shell(&upgrade("--set=replicas=1,auth.enabled=true --wait --timeout=10m"))?;
    let anonymous = ns.expect_failure(&format!("kubectl exec {} -- etcdctl get a", pod(0)))?;
    expect_text(&anonymous, "user name is empty")?;
    expect_text(&ns.get(&format!("pod {}", pod(0)))?.to_string(), "--peer-client-cert-auth")?;
    let founded = ns.get(&format!("configmap {NAME}-founded"))?;
    ensure(founded["data"]["initial-cluster-state"] == "existing", "no bootstrap is recorded")?;

    ns.step("values that could not take effect");
    for (values, reason) in [
        ("auth.rbac.rootPassword=other", "differs from the password in the secret"),
        ("auth.existingSecretKey=other", "would lose the password of root"),
        ("backup.enabled=true,backup.envSecret=missing", "There is no secret missing"),
    ] {
        expect_text(&ns.expect_failure(&upgrade(&format!("--set={values}")))?, reason)?;
    }

    let state = || -> Result<_> {
        Ok((ns.secret(&format!("{NAME}-peer-tls"), "tls.key")?, ns.containers()?.remove(&pod(0))))
    };
    let before = state()?;
    ns.shell(&upgrade("--wait --timeout=10m"))?;
    ensure(state()? == before, "the upgrade has replaced the certificate or the pod")
}

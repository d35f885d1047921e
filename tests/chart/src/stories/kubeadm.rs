//! The commands of docs/tasks/recipes.md replace the etcd of the node's own API server by quorate,
//! upgrade that, and put etcd back.

use harness::page::Page;

use crate::namespace::Namespace;
use crate::{Options, Result, ensure, expect_text};

pub(crate) const REPLACE: &str = "kubeadm: replace";
pub(crate) const PUT_BACK: &str = "kubeadm: put back";
pub(crate) const PAGE: &str = "tasks/recipes.md";
const UPGRADE: &str = "Upgrade quorate under kubeadm";
/// The end of the tag that stays with this release. The story begins with the tag that moves, and
/// upgrades to this one.
const OWN_TAG: &str = concat!("-quorate.", env!("CARGO_PKG_VERSION"));

/// The section `etcd` for `kubeadm init`: with etcd's image, or as the recipe has it for a new
/// cluster.
pub(crate) fn first_etcd(is_replaced_later: bool) -> Result<String> {
    if is_replaced_later {
        return Ok(format!("etcd: {{local: {{imageTag: {}-0}}}}", harness::tools::LAST_RELEASE));
    }
    let page = Page::open(PAGE)?;
    let recipe = page.yaml("A new cluster")?;
    Ok(recipe[recipe.find("etcd:").ok_or("the recipe has no section etcd")?..].to_owned())
}

/// What a reader changes in the page to go back to the nodes' image of this release of etcd.
pub(crate) fn back_to(release: &str) -> [(&str, &str); 2] {
    [("3.6.5", release), ("registry.k8s.io", "registry.example.com")]
}

pub(super) fn replace(it: &Namespace, _: &mut Page, _: &Options) -> Result {
    it.shell("kubectl create configmap by-etcd")?;
    it.follow(&mut Page::open(PAGE)?, "Replace a member", &[(OWN_TAG, "-0")])?;
    expect_text(&metrics(it)?, r#"server_go_version="rust"#)?;
    it.follow(&mut Page::open(PAGE)?, UPGRADE, &[])?;
    let pod = || {
        it.shell("kubectl --namespace=kube-system get pods --selector=component=etcd --output=json")
    };
    it.wait("the new image", || Ok(pod().is_ok_and(|pod| pod.contains(OWN_TAG))))?;
    ensure(it.follow(&mut Page::open(PAGE)?, UPGRADE, &[]).is_err(), "an upgrade runs twice")?;
    let snapshots = it.shell("ls /etc/kubernetes/before-the-upgrade-*.db")?;
    ensure(snapshots.lines().count() == 1, "the second run has saved a snapshot")?;
    let copy = it.shell("cat /etc/kubernetes/etcd-before-the-upgrade.yaml")?;
    ensure(!copy.contains(OWN_TAG), "the old manifest is lost")?;
    expect_text(&metrics(it)?, r#"server_go_version="rust"#)?;
    it.shell("kubectl get configmap by-etcd && kubectl create configmap by-quorate").map(drop)
}

pub(super) fn put_back(it: &Namespace, _: &mut Page, _: &Options) -> Result {
    it.follow(
        &mut Page::open(PAGE)?,
        "Roll back to etcd under kubeadm",
        &back_to(harness::tools::LAST_RELEASE),
    )?;
    expect_text(&metrics(it)?, r#"server_go_version="go"#)?;
    it.shell("kubectl get configmap by-etcd by-quorate && kubectl create configmap last").map(drop)
}

fn metrics(it: &Namespace) -> Result<String> {
    it.shell("curl -sSf http://127.0.0.1:2381/metrics | grep ^etcd_server_go_version")
}

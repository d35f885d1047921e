//! The commands of docs/tasks/recipes.md replace the etcd of the node's own API server by quorate, and put it back.

use harness::page::Page;

use crate::namespace::Namespace;
use crate::{Options, Result, expect_text};

pub(crate) const REPLACE: &str = "kubeadm: replace";
pub(crate) const PUT_BACK: &str = "kubeadm: put back";
pub(crate) const PAGE: &str = "tasks/recipes.md";
/// The image of etcd for which the page tells its reader to put in their own.
pub(crate) const SHOWN_IMAGE: &str = "registry.k8s.io/etcd:3.6.5-0";

/// The section `etcd` for `kubeadm init`: with etcd's image, or as the recipe has it for a new cluster.
pub(crate) fn first_etcd(is_replaced_later: bool) -> Result<String> {
    if is_replaced_later {
        return Ok(format!("etcd: {{local: {{imageTag: {}-0}}}}", harness::tools::LAST_RELEASE));
    }
    let page = Page::open(PAGE)?;
    let recipe = page.yaml("A new cluster")?;
    Ok(recipe[recipe.find("etcd:").ok_or("the recipe has no section etcd")?..].to_owned())
}

/// The image that a node has for this release of etcd.
pub(crate) fn image_of(release: &str) -> String {
    format!("registry.example.com/etcd:{release}-0")
}

pub(super) fn replace(it: &Namespace, _: &mut Page, _: &Options) -> Result {
    it.shell("kubectl create configmap by-etcd")?;
    it.follow(&mut Page::open(PAGE)?, "Replace a member", &[])?;
    expect_text(&metrics(it)?, r#"server_go_version="rust"#)?;
    it.shell("kubectl get configmap by-etcd && kubectl create configmap by-quorate").map(drop)
}

pub(super) fn put_back(it: &Namespace, _: &mut Page, _: &Options) -> Result {
    let image = image_of(harness::tools::LAST_RELEASE);
    it.follow(&mut Page::open(PAGE)?, "Put etcd back", &[(SHOWN_IMAGE, &image)])?;
    expect_text(&metrics(it)?, r#"server_go_version="go"#)?;
    it.shell("kubectl get configmap by-etcd by-quorate && kubectl create configmap last").map(drop)
}

fn metrics(it: &Namespace) -> Result<String> {
    it.shell("curl -sSf http://127.0.0.1:2381/metrics | grep ^etcd_server_go_version")
}

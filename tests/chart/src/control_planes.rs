//! The recipe for kubeadm on three control plane nodes: from the etcd that kubeadm pins to quorate,
//! through a join and an upgrade, and back. A client writes through all API servers meanwhile.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use harness::page::Page;
use harness::process::{self, KillOnDrop};
use harness::{Outcome, Wait};
use serde_json::{Value, json};

use crate::node::{ADDRESS, Node, path_with};
use crate::stories::kubeadm::{PAGE, rollback_substitutions};
use crate::{Result, TIMEOUT, ensure, expect_text, try_shell};

/// Creates objects through the API server of each possible node, and lists those that were
/// acknowledged.
const WRITER: &str = r#"cd /etc/kubernetes/pki
    for node in 1 2 3 4; do
        for ((n = 0; ; n++)); do
            curl -sf -m 10 -o /dev/null --cacert ca.crt --cert apiserver-kubelet-client.crt --key apiserver-kubelet-client.key \
                --json '{"metadata": {"name": "w'$node-$n'"}}' https://10.99.0.$node:6443/api/v1/namespaces/default/configmaps &&
                echo configmap/w$node-$n >>/var/log/acknowledged
            sleep 1
        done &
    done
    wait"#;
/// Prints the language and the role of a node's member, and the cluster's version.
const MEMBER_INFO: &str = "cd /etc/kubernetes/pki/etcd
    curl -sSf http://127.0.0.1:2381/metrics | grep -E '^etcd_server_(go_version|is_learner)'
    curl -sSf --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key https://127.0.0.1:2379/version";
const ETCDCTL: &str = "cd /etc/kubernetes/pki/etcd; etcdctl --cacert ca.crt --cert healthcheck-client.crt --key healthcheck-client.key -w json";
/// The section `etcd` of a cluster that has kubeadm's defaults.
const DEFAULT_SECTION: &str = "etcd:\n  local:\n    dataDir: /var/lib/etcd\n";

type Stage = fn(&mut Cluster) -> Result;

/// The name of each stage, its work, and the language that the members' metrics must name
/// afterwards: Go for etcd, Rust for quorate.
const STAGES: [(&str, Stage, &str); 5] = [
    ("found", Cluster::grow, "go"),
    ("replace", Cluster::replace, "rust"),
    ("join", Cluster::replace_node, "rust"),
    ("upgrade", Cluster::upgrade, "rust"),
    ("put back", Cluster::roll_back, "go"),
];

struct Cluster {
    /// The first is the cluster's endpoint.
    nodes: Vec<Node>,
    /// The release of etcd that kubeadm pins.
    pinned_release: String,
    /// The directory with the binaries of the Kubernetes release to upgrade to.
    upgrade_bin_dir: PathBuf,
    /// The number of writes that were acknowledged before this stage.
    written: usize,
}

/// Counts each stage as a case, up to the first that fails.
pub(crate) fn run(quorate: &Path, newer: &Path, outcome: &mut Outcome) -> Result {
    let pinned = pinned_release()?;
    let etcd = harness::tools::folders()?.release(&pinned)?;
    let first =
        Node::start(quorate, Some(&etcd), &format!("controlPlaneEndpoint: {ADDRESS}:6443"))?;
    let _writer =
        KillOnDrop::spawn(first.command(WRITER).stdin(Stdio::null()).stderr(Stdio::null()))?;
    let mut cluster = Cluster {
        nodes: vec![first],
        pinned_release: pinned,
        upgrade_bin_dir: newer.to_owned(),
        written: 0,
    };
    for (name, stage, language) in STAGES {
        let started_at = Instant::now();
        let result = stage(&mut cluster).and_then(|()| cluster.check(language));
        let seconds = started_at.elapsed().as_secs();
        println!("three nodes: {name}: {seconds} s, {} writes so far", cluster.written);
        let has_failed = result.is_err();
        outcome.case(&format!("three nodes: {name}"), result.map_err(|error| error.to_string()));
        if has_failed {
            break;
        }
    }
    Ok(())
}

/// Asks the kubeadm on the path for its release of etcd.
fn pinned_release() -> Result<String> {
    let list = "kubeadm config images list --kubernetes-version $(kubeadm version -o short)";
    let images = try_shell(list, Command::new("bash").args(["-c", list]))?;
    let release = images.lines().find_map(|line| line.split_once("/etcd:")?.1.split_once('-'));
    Ok(release.ok_or("kubeadm names no image of etcd")?.0.to_owned())
}

fn shell(node: &Node, commands: &str) -> std::result::Result<String, String> {
    try_shell(commands, &mut node.command(commands))
        .map_err(|reason| format!("{}: {reason}", node.name()))
}

impl Cluster {
    fn grow(&mut self) -> Result {
        self.join(2)?;
        self.join(3)
    }

    fn join(&mut self, number: u8) -> Result {
        let node = self.nodes[0].join(number)?;
        self.nodes.push(node);
        Ok(())
    }

    fn replace(&mut self) -> Result {
        self.run_doc_section("Replace a member", &[])?;
        self.configure(Page::open(PAGE)?.yaml("Joins and upgrades")?)
    }

    /// kubeadm removes a member, and then adds a learner and promotes it.
    fn replace_node(&mut self) -> Result {
        let last = self.nodes.pop().ok_or("there is no node")?;
        shell(&last, "kubeadm reset phase remove-etcd-member")?;
        let name = last.name().to_owned();
        drop(last);
        shell(&self.nodes[0], &format!("kubectl delete node {name}"))?;
        // kubeadm finds the members by their pods.
        let pod = format!("kubectl -n kube-system wait --for=delete --timeout=5m pod/etcd-{name}");
        shell(&self.nodes[0], &pod)?;
        self.join(4)
    }

    fn upgrade(&mut self) -> Result {
        let mut version = Command::new(self.upgrade_bin_dir.join("kubeadm"));
        let version = process::succeed(version.args(["version", "-o", "short"]), TIMEOUT)?;
        let version = version.trim();
        // The nodes can pull nothing, and their add-ons are no pods.
        let settings = json!({
            "apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "UpgradeConfiguration",
            "apply": {"kubernetesVersion": version, "forceUpgrade": true, "skipPhases": ["preflight", "addon"]},
            "node": {"skipPhases": ["preflight", "addon"]},
        });
        for (node, verb) in self.nodes.iter().zip(["apply", "node", "node"]) {
            node.add_images(&self.upgrade_bin_dir)?;
            let upgrade = format!(
                "echo '{settings}' >/etc/upgrade.yaml
                 PATH='{}' kubeadm upgrade {verb} --config /etc/upgrade.yaml 2>&1 | tee /var/log/upgrade.log",
                path_with(&self.upgrade_bin_dir),
            );
            shell(node, &upgrade)?;
            let manifest = shell(node, "cat /etc/kubernetes/manifests/kube-apiserver.yaml")?;
            expect_text(&manifest, &format!("kube-apiserver:{version}"))?;
        }
        Ok(())
    }

    fn roll_back(&mut self) -> Result {
        self.configure(DEFAULT_SECTION)?;
        self.run_doc_section(
            "Roll back to etcd under kubeadm",
            &rollback_substitutions(&self.pinned_release),
        )
    }

    /// Runs the commands below a heading of the recipe on one node after the other.
    fn run_doc_section(&self, heading: &str, changes: &[(&str, &str)]) -> Result {
        let mut page = Page::open(PAGE)?;
        for node in &self.nodes {
            page.follow(heading, changes, |commands| shell(node, commands))?;
        }
        Ok(())
    }

    /// Replaces the section `etcd` in kubeadm's configuration, as an operator does in an editor.
    fn configure(&self, section: &str) -> Result {
        let edit = format!(
            "echo '{section}' >/etc/section.yaml
             kubectl -n kube-system get configmap kubeadm-config -o jsonpath={{.data.ClusterConfiguration}} |
                 awk '/^[^ ]/ {{ is_etcd = /^etcd:/ }} !is_etcd' | cat - /etc/section.yaml >/etc/edited.yaml
             kubectl -n kube-system create configmap kubeadm-config --from-file ClusterConfiguration=/etc/edited.yaml --dry-run=client -o yaml |
                 kubectl replace --filename -"
        );
        Ok(shell(&self.nodes[0], &edit).map(drop)?)
    }

    /// Checks that three voters in this language keep etcd's cluster version, agree, and have every
    /// acknowledged write.
    fn check(&mut self, language: &str) -> Result {
        let pinned_version =
            self.pinned_release.rsplit_once('.').ok_or("the release has no patch number")?.0;
        for node in &self.nodes {
            let info = shell(node, MEMBER_INFO)?;
            expect_text(&info, &format!(r#"server_go_version="{language}"#))?;
            expect_text(&info, &format!(r#""etcdcluster":"{pinned_version}.0""#))?;
            expect_text(&info, "etcd_server_is_learner 0")?;
        }
        let wait = || Wait::new(TIMEOUT).every(Duration::from_secs(1));
        // The API servers compact, and members hash alike only after the same compaction.
        wait().until("three equal hashes", || self.compare_hashes())?;

        let first = &self.nodes[0];
        let acknowledged = wait().until("further writes", || {
            let names = shell(first, "cat /var/log/acknowledged").ok();
            names.filter(|names| names.lines().count() > self.written)
        })?;
        let stored =
            wait().until("the objects", || shell(first, "kubectl get configmaps -o name"))?;
        let stored: BTreeSet<_> = stored.lines().collect();
        let lost: Vec<_> = acknowledged.lines().filter(|name| !stored.contains(name)).collect();
        self.written = acknowledged.lines().count();
        ensure(lost.is_empty(), &format!("acknowledged objects are lost: {lost:?}"))
    }

    fn compare_hashes(&self) -> std::result::Result<(), String> {
        let etcdctl = |args: &str| {
            let json = shell(&self.nodes[0], &format!("{ETCDCTL} {args}"))?;
            serde_json::from_str::<Value>(&json).map_err(|error| error.to_string())
        };
        let revision = etcdctl("get none")?["header"]["revision"].take();
        let responses = etcdctl(&format!("endpoint hashkv --cluster --rev {revision}"))?;
        let hashes: Vec<_> = responses
            .as_array()
            .into_iter()
            .flatten()
            .map(|response| &response["HashKV"]["hash"])
            .collect();
        match hashes[..] {
            [a, b, c] if a.is_number() && a == b && b == c => Ok(()),
            _ => Err(responses.to_string()),
        }
    }
}

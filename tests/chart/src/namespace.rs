//! A namespace, as an operator on the node sees it: through a shell with Helm and kubectl.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::page::Page;
use harness::wait_for;
use serde_json::{Value, json};

use crate::issuer::Issuer;
use crate::{Result, TIMEOUT, items, node, text, try_shell};

/// The repository of the image with our programs, as the manual names it.
pub(crate) const IMAGE: &str = "registry.example.com/quorate/etcd";
/// The interval at which the cluster is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Namespace {
    pub(crate) name: &'static str,
    /// The shell's working directory. It has the directory `charts`.
    pub(crate) dir: PathBuf,
    /// The directory of our programs.
    bin_dir: PathBuf,
    issuer: Issuer,
    started_at: Instant,
}

impl Namespace {
    /// Creates the namespace, unless it exists. Its pods must meet the standard "restricted".
    pub(crate) fn open(name: &'static str, quorate: &Path) -> Result<Self> {
        let dir = node::dir(name);
        let is_new = !dir.exists();
        let bin_dir = quorate.parent().ok_or("the server has no folder")?.to_owned();
        let ns = Self { name, dir, bin_dir, issuer: Issuer::new(), started_at: Instant::now() };
        if is_new {
            fs::create_dir_all(&ns.dir)?;
            // Shell commands name these by relative paths, since the checkout's may have spaces.
            for linked in ["charts", "tests"] {
                symlink(harness::root().join(linked), ns.dir.join(linked))?;
            }
            fs::copy("/etc/kubernetes/admin.conf", ns.dir.join("kubeconfig"))?;
            ns.shell(&format!(
                "kubectl create namespace {name}
                 kubectl label namespace {name} pod-security.kubernetes.io/enforce=restricted
                 kubectl config set-context --current --namespace {name}"
            ))?;
        }
        Ok(ns)
    }

    /// Prints what the scenario does next.
    pub(crate) fn step(&self, what: &str) {
        println!("{}: {:3} s: {what}", self.name, self.started_at.elapsed().as_secs());
    }

    /// A shell that ends at the first command that fails. Our programs are on its path.
    pub(crate) fn command(&self, commands: &str) -> Command {
        let path = node::path_with(&self.bin_dir);
        let mut bash = Command::new("bash");
        bash.args(["-eo", "pipefail", "-c", commands]).current_dir(&self.dir);
        bash.env("PATH", path).env("KUBECONFIG", self.dir.join("kubeconfig"));
        bash
    }

    /// Runs commands. Returns their output, or as an error all that they have printed.
    fn try_shell(&self, commands: &str) -> std::result::Result<String, String> {
        try_shell(commands, &mut self.command(commands))
    }

    /// Runs commands, which must succeed.
    pub(crate) fn shell(&self, commands: &str) -> Result<String> {
        Ok(self.try_shell(commands)?)
    }

    /// Runs commands, which must fail, and returns what they have printed.
    pub(crate) fn expect_failure(&self, commands: &str) -> Result<String> {
        Ok(self.try_shell(commands).err().ok_or(format!("{commands}: it has succeeded"))?)
    }

    /// Runs the commands below a heading of the manual, with these texts replaced.
    pub(crate) fn run_doc_section(
        &self,
        page: &mut Page,
        heading: &str,
        changes: &[(&str, &str)],
    ) -> Result {
        self.step(&format!("the page: {heading}"));
        Ok(page.follow(heading, changes, |commands| self.try_shell(commands)).map(drop)?)
    }

    /// Waits until a condition holds.
    pub(crate) fn wait(&self, what: &str, mut condition: impl FnMut() -> Result<bool>) -> Result {
        let poll = || condition().map(|holds| holds.then_some(())).transpose();
        wait_for(TIMEOUT, POLL_INTERVAL, poll).ok_or(format!("waited in vain for {what}"))?
    }

    /// Waits until the pods of the StatefulSet, and no others of its name, exist, have its newest
    /// template, and are ready.
    pub(crate) fn wait_for_rollout(&self) -> Result {
        self.wait("the rollout", || {
            let all = self.get("statefulsets,pods --selector=app.kubernetes.io/component=etcd");
            // A busy API server may not answer.
            let Ok(all) = all else { return Ok(false) };
            let (sets, pods): (Vec<_>, Vec<_>) =
                items(&all["items"]).partition(|object| object["kind"] == "StatefulSet");
            let [set] = sets[..] else { return Ok(false) };
            let is_done = |pod: &&Value| {
                let revision = &pod["metadata"]["labels"]["controller-revision-hash"];
                is_ready(pod) && *revision == set["status"]["updateRevision"]
            };
            Ok(set["status"]["observedGeneration"] == set["metadata"]["generation"]
                && set["spec"]["replicas"] == pods.len()
                && pods.iter().all(is_done))
        })
    }

    /// Waits for a text in the log of an object such as `pod/NAME`.
    pub(crate) fn wait_for_log(&self, object: &str, part: &str) -> Result {
        let log = || self.try_shell(&format!("kubectl logs {object}")).unwrap_or_default();
        self.wait(&format!("{part:?} in the log of {object}"), || Ok(log().contains(part)))
    }

    /// The JSON of `kubectl get`.
    pub(crate) fn get(&self, what: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.shell(&format!("kubectl get {what} --output=json"))?)?)
    }

    pub(crate) fn is_ready(&self, pod: &str) -> Result<bool> {
        Ok(is_ready(&self.get(&format!("pod {pod}"))?))
    }

    /// The container ID of each member, by pod name. It changes with each restart.
    pub(crate) fn containers(&self) -> Result<BTreeMap<String, String>> {
        let pods = self.get("pods --selector=app.kubernetes.io/component=etcd")?;
        let entry = |pod: &Value| {
            let id = &pod["status"]["containerStatuses"][0]["containerID"];
            (text(&pod["metadata"]["name"]).to_owned(), text(id).to_owned())
        };
        Ok(items(&pods["items"]).map(entry).collect())
    }

    /// Stops a pod's member until the pod is replaced, by giving it an image that does not exist.
    pub(crate) fn take_down(&self, pod: &str) -> Result {
        self.shell(&format!("kubectl set image pod/{pod} etcd={IMAGE}:missing"))?;
        self.wait("a pod that is down", || {
            let pod = self.get(&format!("pod {pod}"))?;
            Ok(!is_ready(&pod)
                && pod["status"]["containerStatuses"][0]["state"]["running"].is_null())
        })
    }

    /// The directory of a claim's volume.
    pub(crate) fn volume(&self, claim: &str) -> Result<PathBuf> {
        let claim = self.get(&format!("pvc {claim}"))?;
        Ok(Path::new("/var/lib/volumes").join(text(&claim["spec"]["volumeName"])))
    }

    /// Deletes the claims and pods of members, and waits for their new pods.
    pub(crate) fn lose_volumes(&self, pods: &[String]) -> Result {
        let claims: Vec<_> = pods.iter().map(|pod| format!("data-{pod}")).collect();
        let claims = claims.join(" ");
        let pods = pods.join(" ");
        self.shell(&format!(
            "kubectl delete pvc {claims} --wait=false; kubectl delete pod {pods}"
        ))?;
        let are_scheduled =
            format!("kubectl wait pod {pods} --for=condition=PodScheduled --timeout=0");
        self.wait("new volumes", || Ok(self.try_shell(&are_scheduled).is_ok()))
    }

    pub(crate) fn create(&self, object: &Value) -> Result {
        fs::write(self.dir.join("object.json"), object.to_string())?;
        self.shell("kubectl apply --filename object.json").map(drop)
    }

    pub(crate) fn create_secret(&self, name: &str, data: &Value) -> Result {
        let metadata = json!({"name": name});
        self.create(&json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data}))
    }

    pub(crate) fn secret(&self, name: &str, key: &str) -> Result<String> {
        let template = format!("{{{{index .data {key:?} | base64decode}}}}");
        self.shell(&format!("kubectl get secret {name} --output=go-template='{template}'"))
    }

    /// Makes a secret like one of cert-manager, for the `spec` of a Certificate.
    pub(crate) fn issue(&self, spec: &Value) -> Result {
        self.create_secret(text(&spec["secretName"]), &self.issuer.issue(spec))
    }

    /// The files of a client whose certificate has this common name, or none.
    pub(crate) fn certificate(&self, name: Option<&str>) -> Result<client::Tls> {
        let files = self.issuer.issue(&json!({"commonName": name, "usages": ["client auth"]}));
        let file = |key| self.dir.join(key);
        for key in ["ca.crt", "tls.crt", "tls.key"] {
            fs::write(file(key), text(&files[key]))?;
        }
        Ok(client::Tls::new()
            .authorities(file("ca.crt"))
            .certificate(file("tls.crt"), file("tls.key")))
    }

    /// Keeps the state of the objects and the logs of the pods, for a scenario that has failed.
    pub(crate) fn describe(&self) -> String {
        let commands = "kubectl get events >events.txt; kubectl describe pods >pods.txt
            for pod in $(kubectl get pods --output=name); do kubectl logs $pod >${pod#pod/}.log || true; done
            kubectl get pods";
        self.try_shell(commands).unwrap_or_else(|reason| reason)
    }
}

fn is_ready(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
        && items(&pod["status"]["conditions"])
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

//! The API server, and requests to it.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use data_encoding::BASE64;
use harness::certificates::Certificates;
use harness::process::{self, KillOnDrop};
use harness::server::{Member, Server};
use harness::wait_for;
use serde_json::{Value, json};

use super::{items, name_of, text};
use crate::{PATIENCE, Result};

const URL: &str = "https://localhost:6443";
const TOKEN: &str = "chart";
/// The resources that a [`Objects`] holds, with their groups. Those that name others come first, so that these are as new.
const RESOURCES: [(&str, &str); 10] = [
    ("apis/batch/v1", "jobs"),
    ("apis/apps/v1", "statefulsets"),
    ("apis/apps/v1", "deployments"),
    ("apis/cert-manager.io/v1", "certificates"),
    ("apis/monitoring.coreos.com/v1", "servicemonitors"),
    ("apis/policy/v1", "poddisruptionbudgets"),
    ("api/v1", "services"),
    ("api/v1", "persistentvolumeclaims"),
    ("api/v1", "configmaps"),
    ("api/v1", "secrets"),
];

/// A running kube-apiserver, which keeps its objects in our server.
pub(super) struct Api {
    _process: KillOnDrop,
    _store: Server,
    authority: PathBuf,
}

impl Api {
    pub(super) fn start(ours: &Path, work: &Path) -> Result<Self> {
        let certificates = Certificates::make(&work.join("certificates"))?;
        let store = Server::start(ours, &Member::named("store", work.join("store")), &[])?;
        fs::write(work.join("tokens.csv"), format!("{TOKEN},admin,1,system:masters\n"))?;
        let mut command = Command::new("kube-apiserver");
        command.current_dir(work).arg(format!("--etcd-servers=http://{}", store.endpoint())).args(
            [
                "--bind-address=127.0.0.1",
                // This address is only written into an object, where a loopback address is not permitted.
                "--advertise-address=192.0.2.1",
                "--endpoint-reconciler-type=none",
                "--tls-cert-file=certificates/server.crt",
                "--tls-private-key-file=certificates/server.key",
                "--service-account-issuer=https://localhost",
                "--service-account-key-file=certificates/server.crt",
                "--service-account-signing-key-file=certificates/server.key",
                "--service-cluster-ip-range=10.0.0.0/24",
                "--token-auth-file=tokens.csv",
            ],
        );
        command.stdin(Stdio::null()).stderr(File::create(work.join("kube-apiserver.log"))?);
        let api = Self {
            _process: KillOnDrop(command.spawn()?),
            _store: store,
            authority: certificates.crt("ca"),
        };
        api.wait_for_page("readyz")?;
        api.define("cert-manager.io", "Certificate")?;
        api.define("monitoring.coreos.com", "ServiceMonitor")?;
        Ok(api)
    }

    pub(super) fn kubeconfig(&self, namespace: &str) -> String {
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": URL, "certificate-authority": self.authority}}],
            "users": [{"name": "test", "user": {"token": TOKEN}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": namespace}}],
        });
        config.to_string()
    }

    fn wait_for_page(&self, path: &str) -> Result {
        let ask = || process::succeed(self.curl().arg(format!("{URL}/{path}")), PATIENCE).ok();
        wait_for(PATIENCE, Duration::from_millis(250), ask)
            .ok_or(format!("kube-apiserver does not serve /{path}"))?;
        Ok(())
    }

    /// Defines the resource of an operator, without a schema.
    fn define(&self, group: &str, kind: &str) -> Result {
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let definition = json!({
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {
                "group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            },
        });
        self.post("apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition)?;
        self.wait_for_page(&format!("apis/{group}/v1/{plural}"))
    }

    fn curl(&self) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail-with-body", "--noproxy", "*", "--oauth2-bearer", TOKEN]);
        curl.arg("--cacert").arg(&self.authority);
        curl
    }

    pub(super) fn post(&self, path: &str, object: &Value) -> Result {
        self.send("POST", "application/json", path, object)
    }

    pub(super) fn patch(&self, path: &str, change: &Value) -> Result {
        self.send("PATCH", "application/merge-patch+json", path, change)
    }

    fn send(&self, method: &str, content_type: &str, path: &str, body: &Value) -> Result {
        let mut curl = self.curl();
        curl.args(["--request", method, "--data-binary", "@-", "--header"]);
        curl.arg(format!("Content-Type: {content_type}")).arg(format!("{URL}/{path}"));
        let output = process::run(&mut curl, body.to_string().as_bytes(), PATIENCE)?;
        crate::ensure(output.code == 0, &format!("{method} /{path}: {}", output.text()))
    }

    pub(super) fn objects(&self, namespace: &str) -> Result<Objects> {
        // Helm's own records are large.
        let query = "labelSelector=owner!%3Dhelm";
        let url =
            |(group, resource)| format!("{URL}/{group}/namespaces/{namespace}/{resource}?{query}");
        let pages = process::succeed(self.curl().args(RESOURCES.map(url)), PATIENCE)?;
        let lists = serde_json::Deserializer::from_str(&pages).into_iter();
        Ok(Objects(lists.collect::<serde_json::Result<_>>()?))
    }
}

/// The objects of a namespace, as one list for each kind.
#[derive(Default)]
pub(crate) struct Objects(Vec<Value>);

impl Objects {
    pub(crate) fn all(&self, kind: &str) -> impl Iterator<Item = &Value> {
        let list =
            self.0.iter().find(|list| text(&list["kind"]).strip_suffix("List") == Some(kind));
        list.into_iter().flat_map(|list| items(&list["items"]))
    }

    pub(crate) fn get(&self, kind: &str, name: &str) -> Result<&Value> {
        Ok(self.all(kind).find(|it| name_of(it) == name).ok_or(format!("no {kind} {name}"))?)
    }

    /// A value in a Secret or a ConfigMap.
    pub(crate) fn value(&self, kind: &str, name: &str, key: &str) -> Result<String> {
        let value = self.get(kind, name)?["data"][key].as_str();
        let value = value.ok_or(format!("no key {key} in the {kind} {name}"))?;
        match kind {
            "Secret" => Ok(String::from_utf8(BASE64.decode(value.as_bytes())?)?),
            _ => Ok(value.to_owned()),
        }
    }
}

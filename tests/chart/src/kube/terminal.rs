//! Runs Helm.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use harness::process::KillOnDrop;

use super::Kube;
use crate::Result;

/// The folder of the chart under test.
pub(crate) fn chart() -> String {
    harness::root().join("charts/quorate").display().to_string()
}

/// A run of Helm. It waits for its hooks, so the node has to work meanwhile.
pub(crate) struct Helm {
    process: KillOnDrop,
    output: PathBuf,
}

impl Helm {
    pub(super) fn start(
        kube: &Kube,
        namespace: &str,
        folder: &Path,
        args: &[String],
    ) -> Result<Self> {
        let output = folder.join("helm.log");
        let file = File::create(&output)?;
        let mut helm = Command::new("helm");
        helm.args(args).args(["--namespace", namespace]).env("KUBECONFIG", &kube.api.kubeconfig);
        for variable in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME", "KUBECACHEDIR"] {
            helm.env(variable, kube.work.join("helm"));
        }
        let process = helm.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
        Ok(Self { process: KillOnDrop(process), output })
    }

    /// Once Helm has ended: its output, as an error if it has failed.
    pub(super) fn result(&mut self) -> Result<Option<std::result::Result<String, String>>> {
        let Some(status) = self.process.0.try_wait()? else { return Ok(None) };
        let output = fs::read_to_string(&self.output)?;
        Ok(Some(if status.success() { Ok(output) } else { Err(output) }))
    }
}

//! Runs an operator's commands: Helm, or a shell with Helm and kubectl.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use harness::process::KillOnDrop;

use super::Kube;
use crate::Result;

/// Defines the stand-in for `kubectl exec`.
const KUBECTL: &str = include_str!("kubectl.sh");

/// The folder of the chart under test.
pub(crate) fn chart() -> String {
    harness::root().join("charts/quorate").display().to_string()
}

/// Makes `folder` the working directory of an operator: it has the charts, and a kubeconfig for this namespace.
pub(super) fn prepare(kube: &Kube, namespace: &str, folder: &Path) -> Result {
    symlink(harness::root().join("charts"), folder.join("charts"))?;
    Ok(fs::write(folder.join("kubeconfig"), kube.api.kubeconfig(namespace))?)
}

pub(super) fn helm(args: &[String]) -> Command {
    let mut helm = Command::new("helm");
    helm.args(args);
    helm
}

/// A shell that ends at the first command that fails.
pub(super) fn shell(commands: &str) -> Command {
    let mut bash = Command::new("bash");
    bash.args(["-eo", "pipefail", "-c", &format!("{KUBECTL}\n{commands}")]);
    bash
}

/// A command that runs. It may wait for hooks or pods, so the node has to work meanwhile.
pub(super) struct Running {
    process: KillOnDrop,
    output: PathBuf,
}

impl Running {
    pub(super) fn start(kube: &Kube, folder: &Path, mut command: Command) -> Result<Self> {
        let output = folder.join("terminal.log");
        let file = File::create(&output)?;
        command.current_dir(folder).env("KUBECONFIG", folder.join("kubeconfig"));
        for variable in ["HELM_CACHE_HOME", "HELM_CONFIG_HOME", "HELM_DATA_HOME", "KUBECACHEDIR"] {
            command.env(variable, kube.work.join("helm"));
        }
        let process =
            command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).spawn()?;
        Ok(Self { process: KillOnDrop(process), output })
    }

    /// Once the command has ended: its output, as an error if it has failed.
    pub(super) fn result(&mut self) -> Result<Option<std::result::Result<String, String>>> {
        let Some(status) = self.process.0.try_wait()? else { return Ok(None) };
        let output = fs::read_to_string(&self.output)?;
        Ok(Some(if status.success() { Ok(output) } else { Err(output) }))
    }
}

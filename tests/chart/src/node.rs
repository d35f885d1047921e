//! A node of `node.sh`, as this program sees it from outside.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use harness::process;

use crate::{Options, Result, TIMEOUT};

/// The address of the first node, at which pods reach its programs.
pub(crate) const ADDRESS: &str = "10.99.0.1";

/// A node that runs. When this is dropped, its logs are kept below `target/chart/logs`, and the
/// rest is deleted.
pub(crate) struct Node {
    name: String,
    quorate: PathBuf,
    /// The server in the node's image of etcd, if it has one.
    etcd: PathBuf,
}

const FIRST_NODE: &str = "node";

/// The directory of a node's files. On the node, nothing else of the machine can be written.
fn state_dir(name: &str) -> PathBuf {
    match env::var_os("STATE") {
        Some(dir) if is_inside() => dir.into(),
        _ => work_dir().join(name),
    }
}

fn is_inside() -> bool {
    env::args().any(|arg| arg == "--inside")
}

fn work_dir() -> PathBuf {
    harness::target_dir().join("chart")
}

/// The working directory of a scenario.
pub(crate) fn dir(scenario: &str) -> PathBuf {
    state_dir(FIRST_NODE).join("log/stories").join(scenario)
}

fn script(name: &str, verb: &str) -> Command {
    let mut command = Command::new("bash");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/node.sh")).arg(verb);
    command.env("STATE", state_dir(name));
    command
}

/// This process's `PATH`, with `dir` prepended.
pub(crate) fn path_with(dir: &Path) -> String {
    format!("{}:{}", dir.display(), env::var("PATH").unwrap_or_default())
}

fn run(command: &mut Command) -> std::result::Result<(), String> {
    match command.status().map_err(|error| error.to_string())? {
        status if status.success() => Ok(()),
        status => {
            Err(format!("{status}; the logs are kept in {}", work_dir().join("logs").display()))
        }
    }
}

impl Node {
    /// Fails with the reason if this machine cannot run the node.
    pub(crate) fn check() -> std::result::Result<(), String> {
        process::run(&mut script(FIRST_NODE, "check"), b"", TIMEOUT)?.success("node.sh").map(drop)
    }

    /// Lays out the image with the programs beside `quorate`, and starts the first node. `kubeadm`
    /// has further settings of its cluster.
    pub(crate) fn start(quorate: &Path, etcd: Option<&Path>, kubeadm: &str) -> Result<Self> {
        // A run that was killed has left its nodes.
        for entry in fs::read_dir(work_dir()).into_iter().flatten() {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if name.starts_with(FIRST_NODE) {
                run(&mut script(&name, "down"))?;
            }
        }
        // There may be none from an earlier run.
        let _ = fs::remove_dir_all(work_dir().join("logs"));
        fs::create_dir_all(work_dir().join("logs"))?;
        let bin_dir = quorate.parent().ok_or("the server has no folder")?;
        let built = env::current_exe()?.with_file_name("dist");
        let mut dist = if built.exists() { Command::new(built) } else { xtask_dist() };
        process::succeed(dist.arg("--binaries").arg(bin_dir).arg("image"), TIMEOUT)?;
        let etcd = etcd.map(Path::to_owned).unwrap_or_default();
        let node = Self { name: FIRST_NODE.to_owned(), quorate: fs::canonicalize(quorate)?, etcd };
        run(node.with_images("up").env("KUBEADM", kubeadm))?;
        Ok(node)
    }

    /// Starts a further control plane node for the cluster of this one. Its address ends with
    /// `number`.
    pub(crate) fn join(&self, number: u8) -> Result<Self> {
        let name = format!("{FIRST_NODE}{number}");
        let node = Self { name, quorate: self.quorate.clone(), etcd: self.etcd.clone() };
        run(node.with_images("join").arg(state_dir(&self.name)).arg(number.to_string()))?;
        Ok(node)
    }

    fn with_images(&self, verb: &str) -> Command {
        let mut command = script(&self.name, verb);
        command.env("DIST", harness::target_dir().join("dist")).env("ETCD", &self.etcd);
        command
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Gives the node the images of the Kubernetes whose programs are in this directory.
    pub(crate) fn add_images(&self, bin_dir: &Path) -> std::result::Result<(), String> {
        run(script(&self.name, "images").env("PATH", path_with(bin_dir)).env_remove("ETCD"))
    }

    /// Gives the node an image with this server of etcd.
    pub(crate) fn add_etcd(&self, etcd: &Path) -> std::result::Result<(), String> {
        run(script(&self.name, "images").env("ETCD", etcd))
    }

    /// A shell on the node that ends at the first command that fails. Our programs are on its path.
    pub(crate) fn command(&self, commands: &str) -> Command {
        let mut bash = script(&self.name, "run");
        bash.args(["bash", "-eo", "pipefail", "-c", commands]);
        bash.env("PATH", path_with(self.quorate.parent().unwrap_or(&self.quorate)));
        bash
    }

    /// Runs this program on the node, for one scenario or a part of one.
    pub(crate) fn run_step(
        &self,
        part: &str,
        options: &Options,
    ) -> std::result::Result<(), String> {
        let mut inside = script(&self.name, "run");
        inside.arg(env::current_exe().map_err(|error| error.to_string())?);
        inside.args(["--inside", part, "--ours"]).arg(&self.quorate);
        if let Some(chart) = &options.bitnami {
            inside.arg("--bitnami").arg(chart);
        }
        run(&mut inside)
    }

    pub(crate) fn reboot(&self) -> std::result::Result<(), String> {
        run(&mut script(&self.name, "reboot"))
    }
}

fn xtask_dist() -> Command {
    let mut cargo = harness::cargo();
    cargo.args(["xtask", "dist"]);
    cargo
}

impl Drop for Node {
    fn drop(&mut self) {
        let logs = work_dir().join("logs").join(&self.name);
        let mut copy = Command::new("cp");
        copy.arg("--recursive").arg(state_dir(&self.name).join("log")).arg(logs);
        if let Err(reason) = run(&mut copy).and(run(&mut script(&self.name, "down"))) {
            println!("!! The node was not cleaned up: {reason}");
        }
    }
}

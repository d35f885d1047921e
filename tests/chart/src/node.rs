//! The node of `node.sh`, as this program sees it from outside.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use harness::process;

use crate::{Options, PATIENCE, Result};

/// The address at which pods reach programs on the node.
pub(crate) const ADDRESS: &str = "10.99.0.1";

/// A node that runs. When this is dropped, its logs are kept in `target/chart/logs`, and the rest is deleted.
pub(crate) struct Node {
    ours: PathBuf,
}

/// The folder of the node's files. On the node, nothing else of the machine can be written.
fn state() -> PathBuf {
    env::var_os("STATE").filter(|_| is_inside()).map_or_else(|| work().join("node"), Into::into)
}

fn is_inside() -> bool {
    env::args().any(|word| word == "--inside")
}

fn work() -> PathBuf {
    harness::target_dir().join("chart")
}

/// The working directory of a story.
pub(crate) fn folder(story: &str) -> PathBuf {
    state().join("log/stories").join(story)
}

fn script(verb: &str) -> Command {
    let mut command = Command::new("bash");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/node.sh")).arg(verb).env("STATE", state());
    command
}

fn run(command: &mut Command) -> std::result::Result<(), String> {
    match command.status().map_err(|error| error.to_string())? {
        status if status.success() => Ok(()),
        status => Err(format!("{status}; the logs are kept in {}", work().join("logs").display())),
    }
}

impl Node {
    /// Fails with the reason if this machine cannot run the node.
    pub(crate) fn check() -> std::result::Result<(), String> {
        process::run(&mut script("check"), b"", PATIENCE)?.success("node.sh").map(drop)
    }

    /// Lays out the image with the programs beside `ours`, and starts the node. `kubeadm` configures the etcd of its API server.
    pub(crate) fn start(ours: &Path, etcd: Option<&Path>, kubeadm: &str) -> Result<Self> {
        // A run that was killed has left its node.
        if state().exists() {
            run(&mut script("down"))?;
        }
        let programs = ours.parent().ok_or("the server has no folder")?;
        let built = env::current_exe()?.with_file_name("dist");
        let mut dist = if built.exists() { Command::new(built) } else { xtask_dist() };
        process::succeed(dist.arg("--binaries").arg(programs).arg("image"), PATIENCE)?;
        let node = Self { ours: fs::canonicalize(ours)? };
        let mut up = script("up");
        up.env("DIST", harness::target_dir().join("dist")).env("KUBEADM", kubeadm);
        run(up.env("ETCD", etcd.unwrap_or(Path::new(""))))?;
        Ok(node)
    }

    /// Runs this program on the node, for one story or a part of one.
    pub(crate) fn perform(&self, part: &str, options: &Options) -> std::result::Result<(), String> {
        let mut inside = script("run");
        inside.arg(env::current_exe().map_err(|error| error.to_string())?);
        inside.args(["--inside", part, "--ours"]).arg(&self.ours);
        if let Some(chart) = &options.bitnami {
            inside.arg("--bitnami").arg(chart);
        }
        run(&mut inside)
    }

    #[expect(clippy::unused_self, reason = "only a node that runs can reboot")]
    pub(crate) fn reboot(&self) -> std::result::Result<(), String> {
        run(&mut script("reboot"))
    }
}

fn xtask_dist() -> Command {
    let mut cargo = harness::cargo();
    cargo.args(["xtask", "dist"]);
    cargo
}

impl Drop for Node {
    fn drop(&mut self) {
        let logs = work().join("logs");
        // There may be none from an earlier run.
        let _ = fs::remove_dir_all(&logs);
        let mut copy = Command::new("cp");
        copy.arg("--recursive").arg(state().join("log")).arg(logs);
        if let Err(why) = run(&mut copy).and(run(&mut script("down"))) {
            println!("!! The node was not cleaned up: {why}");
        }
    }
}

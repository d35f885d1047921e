//! Reads the flags that the Helm chart gives a member by default.

use std::process::Command;

use testkit::{PATIENCE, process};

/// The flags that say where a member runs. The tests have their own values for these.
const PLACEMENT: [&str; 7] = [
    "--name=",
    "--data-dir=",
    "--listen-client-urls=",
    "--listen-peer-urls=",
    "--listen-metrics-urls=",
    "--advertise-client-urls=",
    "--initial-advertise-peer-urls=",
];

/// Renders the chart with `helm`, and returns the server's arguments except for those that say
/// where it runs.
pub fn default_flags() -> Result<Vec<String>, String> {
    let mut helm = Command::new("helm");
    helm.args([
        "template",
        "--set=image.repository=etcd",
        // The tests have certificates of their own.
        "--set=tls.peer.enabled=false",
        "--show-only=templates/statefulset.yaml",
    ])
    .arg(crate::root().join("charts/quorate"));
    let output = process::run(&mut helm, b"", PATIENCE)
        .map_err(|e| format!("--chart needs helm in PATH: {e}"))?;
    let manifest = output.clone().success("helm")?;
    let list = manifest.lines().map(str::trim).skip_while(|line| *line != "args:").skip(1);
    let flags: Vec<String> = list
        .map_while(|line| line.strip_prefix("- "))
        // A member that restarts is like a container that restarts within its pod.
        .map(|item| item.trim_matches('"').replace("$(POD_UID)", "pod"))
        .filter(|flag| !PLACEMENT.iter().any(|name| flag.starts_with(name)))
        .collect();
    if flags.is_empty() {
        return Err(format!(
            "helm has printed no flags: {}",
            String::from_utf8_lossy(&output.stderr)
        ));
    }
    Ok(flags)
}

//! Stands in for the kubelet: keeps the container of one pod running, and probes it.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use harness::process::{self, KillOnDrop};
use harness::wait_for;
use serde_json::Value;

use super::api::Objects;
use super::container::Manifest;
use super::network::Sandbox;
use super::{Kube, items, name_of, text};
use crate::{PATIENCE, Result};

/// The pause before a container is started again. The kubelet's grows to minutes.
const BACKOFF: Duration = Duration::from_secs(1);

pub(crate) struct Pod {
    pub(super) manifest: Manifest,
    /// The template of the object that has made the pod.
    pub(super) template: Value,
    container: Option<KillOnDrop>,
    sandbox: Sandbox,
    start_at: Instant,
    /// When the liveness probe last succeeded, or the container started.
    alive_at: Instant,
    /// Whether the startup probe has succeeded.
    has_started: bool,
    pub(crate) is_ready: bool,
    /// For each container that has ended, whether it succeeded.
    pub(crate) ends: Vec<bool>,
    /// Why the container could not be started.
    pub(super) obstacle: Option<String>,
}

impl Pod {
    pub(super) fn new(kube: &Kube, manifest: Manifest, template: Value) -> Result<Self> {
        fs::create_dir_all(&manifest.folder)?;
        Ok(Self {
            manifest,
            template,
            container: None,
            sandbox: kube.network.sandbox()?,
            start_at: Instant::now(),
            alive_at: Instant::now(),
            has_started: false,
            is_ready: false,
            ends: Vec::new(),
            obstacle: None,
        })
    }

    pub(super) fn address(&self) -> Ipv4Addr {
        self.sandbox.address
    }

    pub(crate) fn uid(&self) -> &str {
        text(&self.manifest.object["metadata"]["uid"])
    }

    pub(crate) fn matches(&self, selector: &Value) -> bool {
        super::has_labels(&self.template, selector)
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.manifest.log_path()).unwrap_or_default()
    }

    /// Starts or probes the container. Fails where the kubelet would kill it.
    pub(super) fn tend(&mut self, kube: &Kube, objects: &Objects) -> Result {
        let Some(container) = &mut self.container else {
            let restarts = self.template["spec"]["restartPolicy"] != "Never";
            if (restarts || self.ends.is_empty()) && Instant::now() >= self.start_at {
                let started = self.manifest.start(kube, &self.sandbox, objects);
                self.obstacle = started.as_ref().err().map(ToString::to_string);
                self.container = started.ok();
                self.alive_at = Instant::now();
            }
            return Ok(());
        };
        if let Some(status) = container.0.try_wait()? {
            self.ends.push(status.success());
            self.container = None;
            self.start_at = Instant::now() + BACKOFF;
            self.has_started = false;
            self.is_ready = false;
            return Ok(());
        }
        let probe = if self.has_started { "livenessProbe" } else { "startupProbe" };
        if self.probe(probe) {
            self.has_started = true;
            self.alive_at = Instant::now();
        }
        let number = |field: &str| self.manifest.container()[probe][field].as_u64().unwrap_or(1);
        if self.alive_at.elapsed().as_secs() > number("periodSeconds") * number("failureThreshold")
        {
            return Err(format!("the {probe} kills {}", name_of(&self.manifest.object)).into());
        }
        self.is_ready = self.has_started && self.probe("readinessProbe");
        Ok(())
    }

    /// Makes one probe, such as `livenessProbe`. One that the container does not have succeeds.
    pub(crate) fn probe(&self, name: &str) -> bool {
        let Some(probe) = self.manifest.container().get(name) else { return true };
        let limit = Duration::from_secs(probe["timeoutSeconds"].as_u64().unwrap_or(1));
        let request = &probe["httpGet"];
        self.has_page(&request["port"], text(&request["path"]), limit).unwrap_or(false)
    }

    /// Whether the port of this name or number answers with the status 200.
    pub(crate) fn has_page(&self, port: &Value, path: &str, limit: Duration) -> Result<bool> {
        let named = items(&self.manifest.container()["ports"]).find(|it| it["name"] == *port);
        let port = named.map_or(port, |it| &it["containerPort"]).as_u64().ok_or("no such port")?;
        let mut stream =
            TcpStream::connect_timeout(&(self.address(), u16::try_from(port)?).into(), limit)?;
        stream.set_read_timeout(Some(limit))?;
        stream.write_all(
            format!("GET {path} HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n").as_bytes(),
        )?;
        let mut status = String::new();
        BufReader::new(stream).read_line(&mut status)?;
        Ok(status.starts_with("HTTP/1.1 200"))
    }
}

/// Sends SIGTERM to all these pods at once, and waits for their end.
pub(super) fn terminate(pods: Vec<Pod>) -> Result {
    for container in pods.iter().filter_map(|pod| pod.container.as_ref()) {
        process::signal(&container.0, "-TERM")?;
    }
    for mut pod in pods {
        let Some(container) = &mut pod.container else { continue };
        let ended =
            wait_for(PATIENCE, Duration::from_millis(20), || container.0.try_wait().transpose());
        ended.ok_or(format!("{} does not end after SIGTERM", name_of(&pod.manifest.object)))??;
    }
    Ok(())
}

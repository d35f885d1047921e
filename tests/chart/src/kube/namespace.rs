//! A namespace as a story sees it. While the story waits for something, [`controllers`] and the pods do their work.

mod claims;
mod controllers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use harness::page::Page;
use harness::process;
use serde_json::{Value, json};

use super::Kube;
use super::api::Objects;
use super::issuer::Issuer;
use super::pod::{self, Pod};
use super::terminal::{self, Running};
use crate::{PATIENCE, Result};

/// The pause between two rounds of the controllers and the probes.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

pub(crate) struct Namespace<'a> {
    kube: &'a Kube,
    pub(crate) name: &'static str,
    pub(crate) folder: PathBuf,
    /// The objects as they were last read. They are read anew after a change by the story, and while a command runs.
    pub(crate) objects: Objects,
    pub(crate) pods: BTreeMap<String, Pod>,
    /// The pods that are not created, as if no node had room for them.
    pub(crate) pending: BTreeSet<String>,
    /// Whether the end of a job is kept from Helm, as by a slow controller.
    pub(crate) delays_jobs: bool,
    /// The log of the last job that has ended.
    pub(crate) job_log: String,
    command: Option<Running>,
    issuer: Issuer,
    pods_made: usize,
    begun: Instant,
}

impl<'a> Namespace<'a> {
    pub(super) fn create(kube: &'a Kube, name: &'static str) -> Result<Self> {
        let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
        kube.api
            .post("api/v1/namespaces", &json!({"metadata": {"name": name, "labels": labels}}))?;
        let account = json!({"metadata": {"name": "default"}});
        kube.api.post(&format!("api/v1/namespaces/{name}/serviceaccounts"), &account)?;
        let folder = kube.work.join(name);
        fs::create_dir(&folder)?;
        terminal::prepare(kube, name, &folder)?;
        Ok(Self {
            kube,
            name,
            folder,
            objects: Objects::default(),
            pods: BTreeMap::new(),
            pending: BTreeSet::new(),
            delays_jobs: false,
            job_log: String::new(),
            command: None,
            issuer: Issuer::new()?,
            pods_made: 0,
            begun: Instant::now(),
        })
    }

    /// Prints what the story does next.
    pub(crate) fn step(&self, what: &str) {
        println!("{}: {:3} s: {what}", self.name, self.begun.elapsed().as_secs());
    }

    /// Runs Helm, which must succeed.
    pub(crate) fn helm(&mut self, args: &[String]) -> Result<String> {
        self.start_helm(args)?;
        self.finish_command()
    }

    /// Runs Helm, which must fail, and returns what it has printed.
    pub(crate) fn refused_helm(&mut self, args: &[String]) -> Result<String> {
        self.start_helm(args)?;
        Ok(self.wait_for_command()?.err().ok_or(format!("helm {args:?} has succeeded"))?)
    }

    pub(crate) fn start_helm(&mut self, args: &[String]) -> Result {
        self.start_command(terminal::helm(args))
    }

    /// Runs the commands below a heading of the manual's page, with these texts replaced.
    pub(crate) fn follow(
        &mut self,
        page: &mut Page,
        heading: &str,
        changes: &[(&str, &str)],
    ) -> Result {
        self.step(&format!("the page: {heading}"));
        let run = |commands: &str| self.shell(commands).map_err(|error| error.to_string());
        Ok(page.follow(heading, changes, run).map(drop)?)
    }

    /// Runs commands in a shell, which must succeed.
    pub(crate) fn shell(&mut self, commands: &str) -> Result<String> {
        self.start_command(terminal::shell(commands))?;
        self.finish_command()
    }

    fn start_command(&mut self, command: Command) -> Result {
        self.report_status()?;
        self.command = Some(Running::start(self.kube, &self.folder, command)?);
        Ok(())
    }

    pub(crate) fn finish_command(&mut self) -> Result<String> {
        Ok(self.wait_for_command()?.map_err(|output| format!("{output}{}", self.job_log))?)
    }

    fn wait_for_command(&mut self) -> Result<std::result::Result<String, String>> {
        let mut result = None;
        self.wait("the end of a command", |it| {
            result = it.command.as_mut().ok_or("no command runs")?.result()?;
            Ok(result.is_some())
        })?;
        // This round sees the command's last changes.
        self.reconcile()?;
        self.command = None;
        Ok(result.expect("the wait has ended"))
    }

    /// Runs the cluster until a condition holds.
    pub(crate) fn wait(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&mut Self) -> Result<bool>,
    ) -> Result {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            self.reconcile()?;
            if condition(self)? {
                return Ok(());
            }
            thread::sleep(ROUND_PAUSE);
        }
        let unready = self.pods.iter().filter(|(_, pod)| !pod.is_ready).map(|(name, pod)| {
            let why = pod.obstacle.clone().unwrap_or_else(|| process::last_lines(&pod.log(), 3));
            format!("\n{name} is not ready: {why}")
        });
        Err(format!("waited in vain for {what}{}", unready.collect::<String>()).into())
    }

    /// Waits until all pods exist, have their newest template, and are ready.
    pub(crate) fn wait_for_rollout(&mut self) -> Result {
        self.wait("the rollout", |it| Ok(it.is_rolled_out()))
    }

    pub(crate) fn wait_for_log(&mut self, pod: &str, part: &str) -> Result {
        let has_logged =
            |it: &mut Self| Ok(it.pods.get(pod).is_some_and(|pod| pod.log().contains(part)));
        self.wait(&format!("{part:?} in the log of {pod}"), has_logged)
    }

    pub(crate) fn pod(&self, name: &str) -> Result<&Pod> {
        Ok(self.pods.get(name).ok_or(format!("no pod {name}"))?)
    }

    /// Ends these pods at the same time. Their controller makes new ones, unless they are [pending](Self::pending).
    pub(crate) fn delete_pods(&mut self, names: &[impl AsRef<str>]) -> Result {
        pod::terminate(names.iter().filter_map(|name| self.pods.remove(name.as_ref())).collect())
    }

    /// The folder of a persistent volume.
    pub(crate) fn volume(&self, claim: &str) -> PathBuf {
        self.folder.join("volumes").join(claim)
    }

    /// Kills a member's pod, and deletes its volume.
    pub(crate) fn lose_volume(&mut self, pod: &str) -> Result {
        self.pods.remove(pod);
        Ok(fs::remove_dir_all(self.volume(&format!("data-{pod}")))?)
    }

    pub(crate) fn create_secret(&mut self, name: &str, data: &Value) -> Result {
        let secret = json!({"metadata": {"name": name}, "stringData": data});
        self.kube.api.post(&self.path("api/v1", "secrets"), &secret)?;
        self.read_objects()
    }

    /// Makes a secret like one of cert-manager, for the `spec` of a Certificate.
    pub(crate) fn issue(&mut self, spec: &Value) -> Result {
        self.create_secret(super::text(&spec["secretName"]), &self.issuer.issue(spec)?)
    }

    /// Runs one of our programs outside of any pod, which must succeed.
    pub(crate) fn run(&self, program: &str, args: &[&str]) -> Result<String> {
        let mut command = Command::new(self.kube.ours.with_file_name(program));
        Ok(process::succeed(command.current_dir(&self.folder).args(args), PATIENCE)?)
    }

    fn read_objects(&mut self) -> Result {
        self.objects = self.kube.api.objects(self.name)?;
        Ok(())
    }

    fn path(&self, group: &str, resource: &str) -> String {
        format!("{group}/namespaces/{}/{resource}", self.name)
    }
}

//! Stands in for the controllers of StatefulSets, Deployments, Jobs and Certificates, and for DNS.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Namespace;
use crate::Result;
use crate::kube::container::Manifest;
use crate::kube::pod::Pod;
use crate::kube::{items, name_of, text};

/// The API server requires the times of a job, and nothing here reads them.
const ANY_TIME: &str = "2030-01-01T00:00:00Z";

impl Namespace<'_> {
    /// One round of all controllers and of the kubelet.
    pub(super) fn reconcile(&mut self) -> Result {
        if self.command.is_some() {
            self.read_objects()?;
        }
        let lacks_secret =
            |spec: &Value| self.objects.get("Secret", text(&spec["secretName"])).is_err();
        let specs = self.objects.all("Certificate").map(|it| it["spec"].clone());
        for spec in specs.filter(lacks_secret).collect::<Vec<_>>() {
            self.issue(&spec)?;
        }
        let wanted = self.wanted_pods();
        self.delete_pods(&self.obsolete_pods(&wanted))?;
        self.release_claims()?;
        for (name, template) in wanted {
            if !self.pods.contains_key(&name) && !self.pending.contains(&name) {
                self.create_pod(name, template)?;
            }
        }
        self.publish_names()?;
        for pod in self.pods.values_mut() {
            pod.tend(self.kube, &self.objects)?;
        }
        if self.command.is_some() {
            self.report_status()?;
        }
        self.finish_jobs()
    }

    /// The pods that should exist, with their templates.
    fn wanted_pods(&self) -> BTreeMap<String, Value> {
        let mut wanted = BTreeMap::new();
        for set in self.objects.all("StatefulSet") {
            for ordinal in 0..set["spec"]["replicas"].as_u64().unwrap_or(1) {
                let name = format!("{}-{ordinal}", name_of(set));
                let mut template = set["spec"]["template"].clone();
                let claims = items(&set["spec"]["volumeClaimTemplates"]).map(name_of).map(|claim| {
                    json!({"name": claim, "persistentVolumeClaim": {"claimName": format!("{claim}-{name}")}})
                });
                template["spec"]["volumes"] =
                    claims.chain(items(&template["spec"]["volumes"]).cloned()).collect();
                template["spec"]["subdomain"] = set["spec"]["serviceName"].clone();
                wanted.insert(name, template);
            }
        }
        let jobs = self.objects.all("Job").filter(|job| job["status"]["conditions"].is_null());
        let deployments = self.objects.all("Deployment").filter(|it| it["spec"]["replicas"] != 0);
        for owner in jobs.chain(deployments) {
            wanted.insert(name_of(owner).to_owned(), owner["spec"]["template"].clone());
        }
        wanted
    }

    /// The pods to delete now. A rolling update takes the last outdated member, once all members are ready.
    fn obsolete_pods(&self, wanted: &BTreeMap<String, Value>) -> Vec<String> {
        let is_member = |template: &Value| template["spec"].get("subdomain").is_some();
        let is_ready = |name| self.pods.get(name).is_some_and(|pod: &Pod| pod.is_ready);
        let mut may_roll =
            wanted.iter().filter(|(_, it)| is_member(it)).all(|(name, _)| is_ready(name));
        let obsolete = self.pods.iter().rev().filter(|(name, pod)| match wanted.get(*name) {
            Some(template) if *template == pod.template => false,
            Some(template) if is_member(template) => std::mem::take(&mut may_roll),
            _ => true,
        });
        obsolete.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn is_rolled_out(&self) -> bool {
        let runs = |(name, template): (&String, &Value)| {
            self.pods.get(name).is_some_and(|pod| pod.is_ready && pod.template == *template)
        };
        self.wanted_pods().iter().all(runs)
    }

    fn create_pod(&mut self, name: String, template: Value) -> Result {
        self.create_claims(&name)?;
        let mut object = template.clone();
        object["metadata"]["name"] = json!(name);
        // The API server checks the pod, also against the standard "restricted" of the namespace.
        self.kube.api.post(&self.path("api/v1", "pods?dryRun=All"), &object)?;
        self.pods_made += 1;
        let uid = format!("{:02}-{name}", self.pods_made);
        object["metadata"]["uid"] = json!(uid);
        let manifest = Manifest { object, folder: self.folder.join(uid), claims: self.volume("") };
        self.pods.insert(name, Pod::new(self.kube, manifest, template)?);
        Ok(())
    }

    /// Gives a name to each pod that its headless service publishes.
    fn publish_names(&self) -> Result {
        let names = self.pods.iter().filter_map(|(name, pod)| {
            let subdomain = pod.template["spec"]["subdomain"].as_str()?;
            let service = &self.objects.get("Service", subdomain).ok()?["spec"];
            let is_published = service["clusterIP"] == "None"
                && pod.matches(&service["selector"])
                && (pod.is_ready || service["publishNotReadyAddresses"] == true);
            is_published.then(|| {
                (pod.address(), format!("{name}.{subdomain}.{}.svc.cluster.local", self.name))
            })
        });
        self.kube.network.publish(&names.collect::<Vec<_>>())
    }

    /// Reports the jobs whose pod has ended. None gets a second attempt.
    fn finish_jobs(&mut self) -> Result {
        for job in self.objects.all("Job").filter(|job| job["status"]["conditions"].is_null()) {
            let Some(pod) = self.pods.get(name_of(job)) else { continue };
            let Some(has_succeeded) = pod.ends.first().filter(|_| !self.delays_jobs) else {
                continue;
            };
            self.job_log = pod.log();
            let conditions =
                |types: [&str; 2]| types.map(|it| json!({"type": it, "status": "True"}));
            let mut status = match has_succeeded {
                true => {
                    json!({"conditions": conditions(["SuccessCriteriaMet", "Complete"]), "completionTime": ANY_TIME})
                }
                false => json!({"conditions": conditions(["FailureTarget", "Failed"])}),
            };
            status["startTime"] = json!(ANY_TIME);
            let path = self.path("apis/batch/v1", &format!("jobs/{}/status", name_of(job)));
            self.kube.api.patch(&path, &json!({"status": status}))?;
        }
        Ok(())
    }

    /// Writes the status of the StatefulSet, which the chart looks up and `kubectl rollout status` waits for.
    pub(super) fn report_status(&self) -> Result {
        let wanted = self.wanted_pods();
        for set in self.objects.all("StatefulSet") {
            let selector = &set["spec"]["selector"]["matchLabels"];
            let pods = || self.pods.iter().filter(|(_, pod)| pod.matches(selector));
            let is_updated = pods().all(|(name, pod)| wanted.get(name) == Some(&pod.template));
            let status = json!({
                "observedGeneration": set["metadata"]["generation"],
                "replicas": pods().count(),
                "readyReplicas": pods().filter(|(_, pod)| pod.is_ready).count(),
                "currentRevision": if is_updated { "new" } else { "old" },
                "updateRevision": "new",
            });
            let path = self.path("apis/apps/v1", &format!("statefulsets/{}/status", name_of(set)));
            self.kube.api.patch(&path, &json!({"status": status}))?;
        }
        Ok(())
    }
}

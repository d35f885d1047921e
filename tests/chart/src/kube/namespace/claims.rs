//! Stands in for the controllers that create and delete the claims of volumes.

use std::fs;

use serde_json::{Value, json};

use super::Namespace;
use crate::Result;
use crate::kube::{items, name_of};

const KIND: &str = "PersistentVolumeClaim";

impl Namespace<'_> {
    /// Creates the claims that a pod lacks, if it is one of a StatefulSet.
    pub(super) fn create_claims(&mut self, pod: &str) -> Result {
        let owner = pod.rsplit_once('-').map(|(set, _)| self.objects.get("StatefulSet", set));
        let Some(Ok(set)) = owner else { return Ok(()) };
        for mut claim in items(&set["spec"]["volumeClaimTemplates"]).cloned().collect::<Vec<_>>() {
            let name = format!("{}-{pod}", name_of(&claim));
            if self.objects.get(KIND, &name).is_err() {
                claim["metadata"]["name"] = json!(name);
                self.kube.api.post(&self.path("api/v1", "persistentvolumeclaims"), &claim)?;
                self.read_objects()?;
            }
        }
        Ok(())
    }

    /// The pod of a job counts also after its end, until the job is deleted.
    fn is_mounted(&self, claim: &str) -> bool {
        let of_jobs = self.objects.all("Job").map(|job| &job["spec"]["template"]);
        let templates = self.pods.values().map(|pod| &pod.template).chain(of_jobs);
        let mut volumes = templates.flat_map(|template| items(&template["spec"]["volumes"]));
        volumes.any(|volume| volume["persistentVolumeClaim"]["claimName"] == claim)
    }

    /// Deletes the volume of each claim that is being deleted and that no pod mounts, and lets the claim go.
    pub(super) fn release_claims(&mut self) -> Result {
        let is_deleted = |claim: &&Value| claim["metadata"]["deletionTimestamp"].is_string();
        let deleted = self.objects.all(KIND).filter(is_deleted).map(name_of);
        let unused = deleted.filter(|name| !self.is_mounted(name));
        for name in unused.map(str::to_owned).collect::<Vec<_>>() {
            if self.volume(&name).exists() {
                fs::remove_dir_all(self.volume(&name))?;
            }
            let path = self.path("api/v1", &format!("persistentvolumeclaims/{name}"));
            self.kube.api.patch(&path, &json!({"metadata": {"finalizers": null}}))?;
            self.read_objects()?;
        }
        Ok(())
    }
}

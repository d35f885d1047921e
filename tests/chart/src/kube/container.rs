//! Starts the container of a pod: its variables, its volumes, and a root with only the programs and their libraries.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use harness::process::KillOnDrop;
use serde_json::Value;

use super::api::Objects;
use super::network::Sandbox;
use super::{IMAGE, Kube, items, name_of, text};
use crate::Result;

/// The `PATH` of the image.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// What programs that are not static need of this machine, and what every container has.
const SYSTEM: [&str; 6] = ["/lib", "/lib64", "/usr/lib", "/usr/lib64", "/proc", "/dev"];
/// Takes a root, pairs of a source and its place up to `--`, and a command. It runs before the container, not in it.
const ENTER: &str = r#"root=$1; shift; mount --bind "$root" "$root"
    while [ "$1" != -- ]; do mount --rbind "$1" "$root$2"; shift 2; done; shift
    mount -o remount,bind,ro "$root"; exec chroot "$root" "$@""#;

/// What a pod is made from.
pub(super) struct Manifest {
    /// The pod's template, with its name and UID in `metadata`.
    pub(super) object: Value,
    /// The pod's own folder.
    pub(super) folder: PathBuf,
    /// The folder with a folder for each persistent volume.
    pub(super) claims: PathBuf,
}

impl Manifest {
    pub(super) fn container(&self) -> &Value {
        &self.object["spec"]["containers"][0]
    }

    pub(super) fn log_path(&self) -> PathBuf {
        self.folder.join("log")
    }

    /// Starts the container. Like the kubelet, it reads secrets and config maps at each start, and fails if one is missing.
    pub(super) fn start(
        &self,
        kube: &Kube,
        sandbox: &Sandbox,
        objects: &Objects,
    ) -> Result<KillOnDrop> {
        let container = self.container();
        let variables = self.variables(objects)?;
        let root = self.folder.join("root");
        let mut command = sandbox.command();
        command.args(["sh", "-ec", ENTER, "sh"]).arg(&root);
        for (source, place) in self.mounts(kube, objects)? {
            let target = root.join(place.trim_start_matches('/'));
            if source.is_dir() {
                fs::create_dir_all(target)?;
            } else {
                fs::create_dir_all(target.parent().ok_or("no folder")?)?;
                File::create(target)?;
            }
            command.arg(source).arg(place);
        }
        let words = items(&container["command"]).chain(items(&container["args"]));
        command.arg("--").args(words.map(|word| expand(text(word), &variables)));
        let log = File::options().create(true).append(true).open(self.log_path())?;
        command.env_clear().env("PATH", PATH).envs(variables);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let process = KillOnDrop(command.spawn()?);
        // The stand-in for `kubectl exec` reads this file.
        let id_file = self.folder.with_file_name(format!("{}.pid", name_of(&self.object)));
        fs::write(id_file, process.0.id().to_string())?;
        Ok(process)
    }

    fn variables(&self, objects: &Objects) -> Result<Vec<(String, String)>> {
        let mut variables = Vec::new();
        for variable in items(&self.container()["env"]) {
            let source = &variable["valueFrom"];
            let look_up =
                |kind, key: &Value| objects.value(kind, text(&key["name"]), text(&key["key"]));
            let value = if let Some(path) = source["fieldRef"]["fieldPath"].as_str() {
                let field = self.object.pointer(&format!("/{}", path.replace('.', "/")));
                text(field.ok_or(format!("no field {path}"))?).to_owned()
            } else if let Some(key) = source.get("secretKeyRef") {
                look_up("Secret", key)?
            } else if let Some(key) = source.get("configMapKeyRef") {
                look_up("ConfigMap", key)?
            } else {
                expand(text(&variable["value"]), &variables)
            };
            variables.push((text(&variable["name"]).to_owned(), value));
        }
        Ok(variables)
    }

    /// All that the container sees, with its place.
    fn mounts(&self, kube: &Kube, objects: &Objects) -> Result<Vec<(PathBuf, String)>> {
        let system = SYSTEM.into_iter().filter(|path| Path::new(path).exists());
        let mut mounts: Vec<_> = system.map(|path| (path.into(), path.to_owned())).collect();
        for name in ["hosts", "nsswitch.conf"] {
            mounts.push((kube.network.etc.join(name), format!("/etc/{name}")));
        }
        if text(&self.container()["image"]).starts_with(IMAGE) {
            for name in ["etcd", "etcdctl", "etcdutl"] {
                mounts.push((kube.ours.with_file_name(name), format!("/usr/local/bin/{name}")));
            }
        } else {
            mounts.push((kube.predecessor.clone(), "/usr/local/bin/etcd".to_owned()));
        }
        for mount in items(&self.container()["volumeMounts"]) {
            mounts.push((
                self.volume(text(&mount["name"]), objects)?,
                text(&mount["mountPath"]).to_owned(),
            ));
        }
        Ok(mounts)
    }

    /// Fills a volume, and returns its folder.
    fn volume(&self, name: &str, objects: &Objects) -> Result<PathBuf> {
        let volume = items(&self.object["spec"]["volumes"]).find(|volume| volume["name"] == name);
        let volume = volume.ok_or(format!("{} has no volume {name}", name_of(&self.object)))?;
        let folder = match volume["persistentVolumeClaim"]["claimName"].as_str() {
            Some(claim) => self.claims.join(name_of(objects.get("PersistentVolumeClaim", claim)?)),
            None => self.folder.join(name),
        };
        fs::create_dir_all(&folder)?;
        for source in items(&volume["projected"]["sources"]).chain([volume]) {
            for (field, kind) in [("secret", "Secret"), ("configMap", "ConfigMap")] {
                source
                    .get(field)
                    .map(|source| project(objects, kind, source, &folder))
                    .transpose()?;
            }
        }
        Ok(folder)
    }
}

/// Writes the selected keys of a Secret or a ConfigMap as files.
fn project(objects: &Objects, kind: &str, source: &Value, folder: &Path) -> Result {
    let name = text(source.get("secretName").unwrap_or(&source["name"]));
    let mut files: Vec<_> =
        items(&source["items"]).map(|it| (text(&it["key"]), text(&it["path"]))).collect();
    if files.is_empty() {
        let data = objects.get(kind, name)?["data"].as_object().ok_or("no data")?;
        files.extend(data.keys().map(|key| (key.as_str(), key.as_str())));
    }
    for (key, path) in files {
        fs::write(folder.join(path), objects.value(kind, name, key)?)?;
    }
    Ok(())
}

/// Replaces each `$(NAME)`.
fn expand(word: &str, variables: &[(String, String)]) -> String {
    variables
        .iter()
        .fold(word.to_owned(), |word, (name, value)| word.replace(&format!("$({name})"), value))
}

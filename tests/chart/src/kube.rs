//! As much of Kubernetes as the chart needs. The API server, Helm and kubectl are real. The rest reads their objects, and acts
//! as the documentation of Kubernetes says.

mod api;
mod container;
mod issuer;
mod namespace;
mod network;
mod pod;
mod terminal;

use std::path::{Path, PathBuf};

use serde_json::Value;

use self::api::Api;
pub(crate) use self::namespace::Namespace;
use self::network::Network;
pub(crate) use self::terminal::chart;
use crate::Result;

/// The repository of the image with our programs, as docs/helm.md names it. Any other has only the predecessor's server.
pub(crate) const IMAGE: &str = "registry.example.com/quorate/etcd";

/// A cluster with one node.
pub(crate) struct Kube {
    api: Api,
    network: Network,
    work: PathBuf,
    /// Our server, which has the other programs beside it.
    ours: PathBuf,
    predecessor: PathBuf,
}

impl Kube {
    pub(crate) fn start(work: &Path, ours: PathBuf, predecessor: PathBuf) -> Result<Self> {
        let network = Network::create(work)?;
        let api = Api::start(&ours, &work.join("api"))?;
        Ok(Self { api, network, work: work.to_owned(), ours, predecessor })
    }

    pub(crate) fn namespace(&self, name: &'static str) -> Result<Namespace<'_>> {
        Namespace::create(self, name)
    }
}

/// The elements of a list, which may be absent.
pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A string; empty if it is absent.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn name_of(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// Whether an object has all labels of a selector.
pub(crate) fn has_labels(object: &Value, selector: &Value) -> bool {
    let labels = &object["metadata"]["labels"];
    selector.as_object().is_some_and(|it| it.iter().all(|(key, value)| labels[key] == *value))
}

//! Follows ConfigMaps as an informer does: it resumes at the last version, and lists again only if
//! the API server demands that.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::apiserver::ApiServer;

pub(super) const OBJECTS: &str = "/api/v1/namespaces/default/configmaps";
/// The status of a watch whose version is too old.
const GONE: u16 = 410;

pub(super) struct Watcher {
    names: BTreeSet<String>,
    version: String,
    pub(super) relists: usize,
}

impl Watcher {
    pub(super) fn list(apiserver: &ApiServer) -> Result<Self, String> {
        let list = parse(&apiserver.request("GET", OBJECTS, "")?.body)?;
        let items = list["items"].as_array().ok_or_else(|| format!("not a list: {list}"))?;
        let names = items.iter().map(|item| field(item, "name")).collect();
        Ok(Self { names, version: field(&list, "resourceVersion"), relists: 0 })
    }

    /// Watches for a second.
    pub(super) fn follow(&mut self, apiserver: &ApiServer) -> Result<(), String> {
        let path =
            format!("{OBJECTS}?watch=true&timeoutSeconds=1&resourceVersion={}", self.version);
        let body = apiserver.request("GET", &path, "")?.body;
        for event in serde_json::Deserializer::from_str(&body).into_iter::<Value>() {
            let event = event.map_err(|e| format!("{e}: {body}"))?;
            let object = &event["object"];
            match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => self.names.insert(field(object, "name")),
                Some("DELETED") => self.names.remove(&field(object, "name")),
                _ if object["code"] == GONE => {
                    *self = Self { relists: self.relists + 1, ..Self::list(apiserver)? };
                    return Ok(());
                }
                _ => return Err(event.to_string()),
            };
            self.version = field(object, "resourceVersion");
        }
        Ok(())
    }

    pub(super) fn compare(&self, expected: &BTreeSet<String>) -> Result<(), String> {
        let wrong: Vec<_> = self.names.symmetric_difference(expected).collect();
        if wrong.is_empty() { Ok(()) } else { Err(format!("missing or left over: {wrong:?}")) }
    }
}

fn parse(json: &str) -> Result<Value, String> {
    serde_json::from_str(json).map_err(|e| format!("{e}: {json}"))
}

fn field(object: &Value, name: &str) -> String {
    object["metadata"][name].as_str().unwrap_or_default().to_owned()
}

//! Extracts a member's command line and environment from a pod manifest, such as kubeadm's.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::invocation::{Invocation, Variables, flags_of, is_server};
use crate::file::budget::Budget;
use crate::file::yaml::{self, Node, Value};

/// The single values that Kubernetes accepts in a `fieldRef`.
const FIELD_PATHS: [&str; 7] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.podIP",
];

pub(super) fn parse(manifest: &str) -> Result<Invocation, String> {
    let mut expander = Expander::default();
    let pod = yaml::parse(manifest, &mut expander.budget)?.ok_or("it is empty")?;
    let containers = items(&pod, "spec.containers");
    let runs_server = |container_node: &&Rc<Node>| {
        text(container_node, "name") == Some("etcd")
            || texts(container_node, "command").next().is_some_and(is_server)
    };
    let container = containers.iter().find(runs_server);
    let container = container.ok_or("expected a pod with a container that runs etcd")?;
    if !items(container, "envFrom").is_empty() {
        return Err(unresolved_value_error("envFrom"));
    }
    let pod_fields = BTreeMap::from(FIELD_PATHS.map(|path| (path, text(&pod, path))));
    for variable in items(container, "env") {
        let name = text(variable, "name").ok_or("a variable has no name")?;
        let value =
            match (field(variable, "valueFrom"), text(variable, "valueFrom.fieldRef.fieldPath")) {
                (None, _) => expander.expand(text(variable, "value").unwrap_or_default())?,
                (_, path) => match path.and_then(|path| *pod_fields.get(path)?) {
                    Some(value) => {
                        expander.budget.spend_on(value)?;
                        value.to_owned()
                    }
                    None if name.starts_with("ETCD_") => return Err(unresolved_value_error(name)),
                    None => {
                        expander.unresolved_names.insert(name.to_owned());
                        continue;
                    }
                },
            };
        expander.variables.insert(name.to_owned(), value);
    }
    // Without a command, the arguments take the place of the image's own.
    let args = texts(container, "command").chain(texts(container, "args"));
    let mut command = args.map(|arg| expander.expand(arg)).collect::<Result<Vec<_>, _>>()?;
    if command.first().is_none_or(|first| first.starts_with('-')) {
        command.insert(0, "etcd".to_owned());
    }
    let mounts = items(container, "volumeMounts");
    let mounts = mounts.iter().filter(|mount| text(mount, "readOnly") != Some("true"));
    Ok(Invocation {
        provided_dirs: mounts
            .filter_map(|mount| text(mount, "mountPath"))
            .map(Into::into)
            .collect(),
        flags: flags_of(command)?,
        variables: expander.variables,
        ..Invocation::default()
    })
}

fn unresolved_value_error(name: &str) -> String {
    format!("only Kubernetes knows the value of {name}; name the member's process with --pid")
}

/// Replaces `$(NAME)` as the kubelet does.
#[derive(Default)]
struct Expander {
    variables: Variables,
    /// The variables whose values are not in the manifest.
    unresolved_names: BTreeSet<String>,
    budget: Budget,
}

impl Expander {
    fn expand(&mut self, mut rest: &str) -> Result<String, String> {
        let mut text = String::new();
        while let Some((before, after)) = rest.split_once('$') {
            let reference = after.strip_prefix('(').and_then(|inner| {
                let end = inner.find([')', '$']).filter(|end| inner[*end..].starts_with(')'))?;
                Some((&inner[..end], &inner[end + 1..]))
            });
            let (part, tail) = match reference {
                Some((name, _)) if self.unresolved_names.contains(name) => {
                    return Err(unresolved_value_error(name));
                }
                Some((name, tail)) if self.variables.contains_key(name) => {
                    (&*self.variables[name], tail)
                }
                _ => ("$", after.strip_prefix('$').unwrap_or(after)),
            };
            self.budget.spend_on(part)?;
            text.extend([before, part]);
            rest = tail;
        }
        Ok(text + rest)
    }
}

/// The value at a path such as `spec.containers`.
fn field<'a>(node: &'a Node, path: &str) -> Option<&'a Node> {
    path.split('.').try_fold(node, |node, key| match &node.value {
        Value::Section(entries) => {
            entries.iter().rfind(|(name, _)| name == key).map(|(_, value)| &**value)
        }
        _ => None,
    })
}

fn scalar(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Scalar { text, .. } if !node.is_null() => Some(text),
        _ => None,
    }
}

fn text<'a>(node: &'a Node, path: &str) -> Option<&'a str> {
    scalar(field(node, path)?)
}

fn items<'a>(node: &'a Node, path: &str) -> &'a [Rc<Node>] {
    match field(node, path).map(|list| &list.value) {
        Some(Value::List(items)) => items,
        _ => &[],
    }
}

fn texts<'a>(node: &'a Node, path: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    items(node, path).iter().filter_map(|item| scalar(item))
}

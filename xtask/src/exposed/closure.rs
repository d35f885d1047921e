//! Finds the items of internal crates that the API of the public crates reaches.
//!
//! The input is rustdoc's JSON with private and hidden items. Types are searched for paths without
//! regard to their shape, so a new kind of type needs no change here.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde_json::Value;

/// An item of an internal crate that users of the public crates can reach.
#[derive(Debug)]
pub(super) struct Exposed {
    /// The shortest path of the item that is not deprecated.
    pub(super) name: String,
    /// All paths of the item, with re-exports and deprecated aliases.
    pub(super) paths: BTreeSet<String>,
    /// The steps that lead to the item from a public crate.
    pub(super) route: String,
}

/// Returns what the `public` crates expose of the others. `crates` has the description of each.
pub(super) fn exposed(
    crates: &BTreeMap<String, Value>,
    public: &[String],
) -> Result<Vec<Exposed>, String> {
    let workspace = Workspace::new(crates);
    let mut paths: BTreeMap<Id<'_>, Vec<Export<'_>>> = BTreeMap::new();
    let mut search = Search::new(&workspace, public);
    for (name, description) in crates {
        let root = Id { krate: name, index: index(&description["root"]) };
        for export in workspace.exports(root, name, &mut Vec::new())? {
            if public.contains(name) {
                search.reach(export.item, export.path);
            } else {
                paths.entry(workspace.renamed_to(export.item)?).or_default().push(export);
            }
        }
    }

    let mut exposed = Vec::new();
    for (item, route) in search.run()? {
        // The item behind a deprecated alias has been reached, too.
        if search.is_public(item) || workspace.renamed_to(item)? != item {
            continue;
        }
        let exports = paths.remove(&item).unwrap_or_default();
        let best = exports.iter().min_by_key(|export| {
            let is_elsewhere = export.path.split("::").next() != Some(item.krate);
            (export.is_deprecated, is_elsewhere, export.path.matches("::").count(), &export.path)
        });
        // A type can be in a signature although no path leads to it.
        let name = best.map_or_else(|| workspace.definition(item), |export| export.path.clone());
        let paths = exports.into_iter().map(|export| export.path).chain([name.clone()]).collect();
        exposed.push(Exposed { name, paths, route });
    }
    exposed.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(exposed)
}

/// An item, by its crate and its number in that crate's description.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Id<'a> {
    krate: &'a str,
    index: u64,
}

impl Id<'_> {
    /// Another item in the same description.
    fn sibling(self, id: &Value) -> Self {
        Self { index: index(id), ..self }
    }
}

/// A path by which other crates can name an item.
struct Export<'a> {
    path: String,
    item: Id<'a>,
    is_deprecated: bool,
}

struct Workspace<'a> {
    crates: &'a BTreeMap<String, Value>,
    /// The items by the place of their definition, which is how other crates refer to them.
    definitions: BTreeMap<String, Id<'a>>,
}

impl<'a> Workspace<'a> {
    fn new(crates: &'a BTreeMap<String, Value>) -> Self {
        let mut definitions = BTreeMap::new();
        for (krate, description) in crates {
            for (id, summary) in description["paths"].as_object().into_iter().flatten() {
                if let (Some(0), Ok(index)) = (summary["crate_id"].as_u64(), id.parse()) {
                    definitions.insert(definition_key(summary), Id { krate, index });
                }
            }
        }
        Self { crates, definitions }
    }

    fn item(&self, id: Id<'_>) -> &'a Value {
        &self.crates[id.krate]["index"][id.index.to_string()]
    }

    fn summary(&self, id: Id<'_>) -> &'a Value {
        &self.crates[id.krate]["paths"][id.index.to_string()]
    }

    fn definition(&self, id: Id<'_>) -> String {
        join(&self.summary(id)["path"])
    }

    /// Follows a reference into the crate that defines the item. Returns `None` for an item from
    /// outside the workspace.
    fn resolve(&self, id: Id<'a>) -> Result<Option<Id<'a>>, String> {
        let summary = self.summary(id);
        if summary["crate_id"].as_u64().is_none_or(|krate| krate == 0) {
            return Ok((!self.item(id).is_null()).then_some(id));
        }
        if !self.crates.contains_key(text(&summary["path"][0])) {
            return Ok(None);
        }
        let key = definition_key(summary);
        let found = self.definitions.get(&key).copied();
        found.map(Some).ok_or_else(|| format!("rustdoc has not described the {key}"))
    }

    /// The items of the workspace that a part of the description of `owner` mentions.
    fn mentioned(&self, owner: Id<'a>, part: &Value) -> Result<Vec<Id<'a>>, String> {
        let mut items = Vec::new();
        let mut parts = vec![part];
        while let Some(part) = parts.pop() {
            if part["path"].is_string() && part["id"].is_u64() {
                items.extend(self.resolve(owner.sibling(&part["id"]))?);
            }
            parts.extend(list(part));
            parts.extend(part.as_object().into_iter().flat_map(|object| object.values()));
        }
        Ok(items)
    }

    /// The type for which a deprecated alias stands, or else the item itself.
    fn renamed_to(&self, id: Id<'a>) -> Result<Id<'a>, String> {
        let item = self.item(id);
        let target = &item["inner"]["type_alias"]["type"]["resolved_path"]["id"];
        if item["deprecation"].is_null() || target.is_null() {
            return Ok(id);
        }
        Ok(self.resolve(id.sibling(target))?.unwrap_or(id))
    }

    /// All that a module with this path exports, also through its modules. `open` has the modules
    /// around it, since re-exports can form a cycle.
    fn exports(
        &self,
        module: Id<'a>,
        path: &str,
        open: &mut Vec<Id<'a>>,
    ) -> Result<Vec<Export<'a>>, String> {
        let mut exports = Vec::new();
        if open.contains(&module) {
            return Ok(exports);
        }
        open.push(module);
        for id in list(&self.item(module)["inner"]["module"]["items"]) {
            let id = module.sibling(id);
            let entry = self.item(id);
            if entry["visibility"] != "public" || is_hidden(entry) {
                continue;
            }
            let import = &entry["inner"]["use"];
            let (name, target) = match kind(entry) {
                "use" => (&import["name"], self.resolve(id.sibling(&import["id"]))?),
                "extern_crate" => {
                    // For `extern crate a as b`, rustdoc has `a` in `rename` and `b` in `name`.
                    let names = &entry["inner"]["extern_crate"];
                    let key = |field: &str| format!("module {}", text(&names[field]));
                    let root = ["rename", "name"]
                        .iter()
                        .find_map(|field| self.definitions.get(&key(field)));
                    (&entry["name"], root.copied())
                }
                _ => (&entry["name"], Some(id)),
            };
            let Some(item) = target else { continue };
            let is_glob = import["is_glob"] == true;
            let path = if is_glob { path.to_owned() } else { format!("{path}::{}", text(name)) };
            if kind(self.item(item)) == "module" {
                exports.extend(self.exports(item, &path, open)?);
            } else {
                exports.push(Export { path, item, is_deprecated: !entry["deprecation"].is_null() });
            }
        }
        open.pop();
        Ok(exports)
    }
}

/// A breadth-first search, so that each item gets a short route.
struct Search<'a> {
    workspace: &'a Workspace<'a>,
    public: &'a [String],
    routes: BTreeMap<Id<'a>, String>,
    queue: VecDeque<Id<'a>>,
    /// The impls of the items found so far that users cannot use yet, each with its item.
    impls: Vec<(Id<'a>, Id<'a>)>,
}

impl<'a> Search<'a> {
    fn new(workspace: &'a Workspace<'a>, public: &'a [String]) -> Self {
        Self {
            workspace,
            public,
            routes: BTreeMap::new(),
            queue: VecDeque::new(),
            impls: Vec::new(),
        }
    }

    fn is_public(&self, item: Id<'_>) -> bool {
        self.public.iter().any(|name| name == item.krate)
    }

    fn reach(&mut self, item: Id<'a>, route: String) {
        if let Entry::Vacant(entry) = self.routes.entry(item) {
            entry.insert(route);
            self.queue.push_back(item);
        }
    }

    /// Returns each item that can be reached, with its route.
    fn run(&mut self) -> Result<BTreeMap<Id<'a>, String>, String> {
        while !self.queue.is_empty() {
            for item in std::mem::take(&mut self.queue) {
                self.visit(item, &self.routes[&item].clone())?;
            }
            for (block, item) in std::mem::take(&mut self.impls) {
                if self.is_usable(block)? {
                    self.visit(block, &self.routes[&item].clone())?;
                } else {
                    self.impls.push((block, item));
                }
            }
        }
        Ok(std::mem::take(&mut self.routes))
    }

    /// Whether an impl is a part of the API. It exposes neither its trait nor, in an internal
    /// crate, the type that it is for: those must be reached in another way.
    fn is_usable(&self, id: Id<'a>) -> Result<bool, String> {
        let workspace = self.workspace;
        let item = workspace.item(id);
        let block = &item["inner"]["impl"];
        if is_hidden(item) || !block["blanket_impl"].is_null() || block["is_synthetic"] == true {
            return Ok(false);
        }
        let is_private = |id: &Id<'_>| workspace.item(*id)["visibility"] != "public";
        if workspace.mentioned(id, block)?.iter().any(is_private) {
            return Ok(false);
        }
        let implemented = workspace.resolve(id.sibling(&block["trait"]["id"]))?;
        let mut needed: Vec<Id<'_>> = implemented.into_iter().collect();
        if !self.is_public(id) {
            needed.extend(workspace.mentioned(id, &block["for"])?);
        }
        Ok(needed.iter().all(|item| self.routes.contains_key(item)))
    }

    /// Reaches the types in the declaration of an item, and in those of its members.
    fn visit(&mut self, id: Id<'a>, route: &str) -> Result<(), String> {
        let workspace = self.workspace;
        let item = workspace.item(id);
        let inner = &item["inner"][kind(item)];
        let route = match inner["trait"]["path"].as_str() {
            Some(name) => &format!("{route} as {name}"),
            None => route,
        };
        for found in workspace.mentioned(id, inner)? {
            self.reach(found, format!("{route} -> {}", text(&workspace.item(found)["name"])));
        }
        let impls = list(&inner["impls"]).iter().chain(list(&inner["implementations"]));
        self.impls.extend(impls.map(|block| (id.sibling(block), id)));

        let shape = &inner["kind"];
        let members = [
            &inner["fields"],
            &inner["variants"],
            &inner["items"],
            &shape["plain"]["fields"],
            &shape["struct"]["fields"],
            &shape["tuple"],
        ];
        // Variants, their fields and the items of traits have no visibility of their own.
        let inherits =
            matches!(kind(item), "enum" | "variant" | "trait") || inner["trait"].is_object();
        for member in members.into_iter().flat_map(list).map(|member| id.sibling(member)) {
            let entry = workspace.item(member);
            if (inherits || entry["visibility"] == "public") && !is_hidden(entry) {
                self.visit(member, &format!("{route}::{}", text(&entry["name"])))?;
            }
        }
        Ok(())
    }
}

/// Whether an item is `#[doc(hidden)]`, which keeps it out of the API. A deprecated item is still
/// a part of it, as for cargo-semver-checks.
fn is_hidden(item: &Value) -> bool {
    item["deprecation"].is_null()
        && list(&item["attrs"]).iter().any(|attr| attr["other"] == "#[doc(hidden)]")
}

/// What an item is, such as `struct`.
fn kind(item: &Value) -> &str {
    item["inner"].as_object().and_then(|inner| inner.keys().next()).map_or("", String::as_str)
}

/// The kind is a part of the key, because a function and a module can have the same path.
fn definition_key(summary: &Value) -> String {
    format!("{} {}", text(&summary["kind"]), join(&summary["path"]))
}

fn join(path: &Value) -> String {
    list(path).iter().map(text).collect::<Vec<_>>().join("::")
}

/// The number in an ID. An absent ID gets one that no item has.
fn index(id: &Value) -> u64 {
    id.as_u64().unwrap_or(u64::MAX)
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

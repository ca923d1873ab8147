//! The public items of a crate, in a form that can be compared between commits.

use std::collections::BTreeMap;

use serde_json::Value;

use super::rustdoc::{Crate, Crates};

/// JSON keys left out of a signature: unstable IDs, and parts that get an entry of their own.
const OMITTED_KEYS: [&str; 9] = [
    "id",
    "items",
    "impls",
    "variants",
    "implementations",
    "fields",
    "has_stripped_fields",
    "has_body",
    "is_const",
];

/// Traits that callers cannot use: stable Rust cannot name the first two or call `Drop::drop`.
const IGNORED_TRAITS: [&str; 3] = ["Freeze", "UnsafeUnpin", "Drop"];

/// The public items of a crate, keyed by `path (kind)`.
#[derive(Debug, Default)]
pub(super) struct Surface {
    pub(super) items: BTreeMap<String, Entry>,
}

#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) signature: String,
    /// Whether callers must name this member in a match, a struct literal or an `impl`.
    pub(super) is_required: bool,
}

/// The crate whose IDs are being read, and the crates that it may re-export from.
#[derive(Clone, Copy)]
struct Scope<'a> {
    all: &'a Crates,
    current: &'a Crate,
}

impl Surface {
    /// Collects the items of the crate `name`. A crate that does not exist has none.
    pub(super) fn of(all: &Crates, name: &str) -> Self {
        let mut surface = Self::default();
        if let Some(current) = all.get(name)
            && let Some(root) = current.root()
        {
            surface.visit(Scope { all, current }, root, name, false);
        }
        surface
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns the differences that can break code written against `old`.
    pub(super) fn breaking_changes_since(&self, old: &Self) -> Vec<String> {
        let mut breaks = Vec::new();
        for (item, before) in &old.items {
            match self.items.get(item) {
                None => breaks.push(format!("removed: {item}")),
                Some(now) if now.signature != before.signature => {
                    breaks.push(format!("changed: {item}"));
                }
                Some(_) => {}
            }
        }
        for (item, now) in &self.items {
            let parent = item.rsplit_once("::").map_or("", |(parent, _)| parent);
            let was_required = old.items.get(item).is_some_and(|before| before.is_required);
            let was_exhaustive = old.items.contains_key(&format!("{parent} (exhaustive)"));
            if now.is_required && !was_required && was_exhaustive {
                breaks.push(format!("added to an exhaustive item: {item}"));
            }
        }
        breaks
    }

    /// Records the item that callers reach as `path`, and its members.
    fn visit(&mut self, scope: Scope<'_>, item: &Value, path: &str, is_required: bool) {
        let Some((kind, inner)) = item["inner"].as_object().and_then(|inner| inner.iter().next())
        else {
            return;
        };
        match kind.as_str() {
            "module" => return self.visit_all(scope, &inner["items"], path, false),
            "use" => return self.visit_use(scope, inner, path),
            "impl" => return self.visit_impl(scope, inner, path),
            _ => {}
        }
        let is_required = is_required && inner["has_body"] != true;
        let entry = Entry { signature: scope.signature(inner), is_required };
        self.items.insert(format!("{path} ({kind})"), entry);
        let layout = &inner["kind"];
        let (plain, tuple) = (&layout["plain"], &layout["tuple"]);
        let is_exhaustive = matches!(kind.as_str(), "struct" | "enum" | "variant" | "trait")
            && !item["attrs"].to_string().contains("non_exhaustive")
            && plain["has_stripped_fields"] != true
            && !tuple.as_array().is_some_and(|ids| ids.contains(&Value::Null));
        // An item may gain these properties but not lose them.
        let is_const = inner["header"]["is_const"] == true;
        for (property, holds) in [("exhaustive", is_exhaustive), ("const", is_const)] {
            if holds {
                self.items.insert(format!("{path} ({property})"), Entry::default());
            }
        }
        let fields = [&inner["fields"], &plain["fields"], &layout["struct"]["fields"], tuple];
        for members in fields.into_iter().chain([&inner["items"], &inner["variants"]]) {
            self.visit_all(scope, members, path, is_exhaustive);
        }
        self.visit_all(scope, &inner["impls"], path, false);
    }

    /// Records the public members among `ids`.
    fn visit_all(&mut self, scope: Scope<'_>, ids: &Value, path: &str, is_required: bool) {
        for item in ids.as_array().into_iter().flatten().filter_map(|id| scope.current.item(id)) {
            // Impl blocks and the members of traits and enums have the visibility `default`.
            if !matches!(item["visibility"].as_str(), Some("public" | "default")) {
                continue;
            }
            match item["name"].as_str() {
                Some(name) if item["inner"].get("use").is_none() => {
                    self.visit(scope, item, &format!("{path}::{name}"), is_required);
                }
                _ => self.visit(scope, item, path, is_required),
            }
        }
    }

    /// Follows a `pub use`, also into other crates of the workspace.
    fn visit_use(&mut self, scope: Scope<'_>, inner: &Value, path: &str) {
        let named = format!("{path}::{}", inner["name"].as_str().unwrap_or_default());
        if let Some((scope, target)) = scope.resolve(&inner["id"]) {
            self.visit(scope, target, if inner["is_glob"] == true { path } else { &named }, false);
        } else {
            let entry = Entry { signature: inner["source"].to_string(), is_required: false };
            self.items.insert(format!("{named} (use)"), entry);
        }
    }

    /// Records a trait implementation, or the members of an inherent `impl`.
    fn visit_impl(&mut self, scope: Scope<'_>, inner: &Value, path: &str) {
        let implemented = &inner["trait"];
        if implemented.is_null() {
            return self.visit_all(scope, &inner["items"], path, false);
        }
        let is_ignored = IGNORED_TRAITS.iter().any(|name| implemented["path"] == *name);
        if is_ignored || inner["is_negative"] == true || !inner["blanket_impl"].is_null() {
            return;
        }
        // `From<A> for B` is listed under `A` only if one crate has both. `B` always lists it.
        let target = scope.type_name(&inner["for"]["resolved_path"]["id"]);
        if target.is_some_and(|it| !it.contains("::") && !path.ends_with(&format!("::{it}"))) {
            return;
        }
        let entry = Entry { signature: scope.signature(&inner["generics"]), is_required: false };
        self.items.insert(format!("{path}: {} (impl)", scope.signature(implemented)), entry);
    }
}

impl<'a> Scope<'a> {
    fn resolve(self, id: &Value) -> Option<(Self, &'a Value)> {
        if let Some(item) = self.current.item(id) {
            return Some((self, item));
        }
        let current = self.all.get(*self.current.path(id)?.first()?)?;
        Some((Self { current, ..self }, current.item_for(self.current, id)?))
    }

    /// Renders `value` without parameter names and independently of how types were imported.
    fn signature(self, value: &Value) -> String {
        match value {
            Value::Object(members) => {
                let render = |(key, member): (&String, &Value)| match key.as_str() {
                    key if OMITTED_KEYS.contains(&key) => None,
                    "tuple" if is_id_list(member) => None,
                    "path" => self.type_name(&value["id"]).or_else(|| Some(member.to_string())),
                    "inputs" => Some(self.parameters(member)),
                    _ => Some(format!("{key}:{}", self.signature(self.evaluate(key, member)))),
                };
                format!("{{{}}}", members.iter().filter_map(render).collect::<Vec<_>>().join(","))
            }
            Value::Array(values) => {
                let texts: Vec<_> = values.iter().map(|value| self.signature(value)).collect();
                format!("[{}]", texts.join(","))
            }
            plain => plain.to_string(),
        }
    }

    /// Replaces a constant's expression by the value of the constant that it names, if it does.
    fn evaluate<'v>(self, key: &str, member: &'v Value) -> &'v Value
    where
        'a: 'v,
    {
        let named = |expression: &Value| {
            let path = expression.as_str().filter(|it| it.contains("::"))?;
            let names: Vec<_> = path.split("::").map(Value::from).collect();
            self.all.values().find_map(|it| it.constant(&names))
        };
        match key {
            "const" => named(&member["expr"]),
            "value" => named(member).map(|it| &it["expr"]),
            _ => None,
        }
        .unwrap_or(member)
    }

    /// Renders `[name, type]` pairs, or the bare types of an `Fn` bound.
    /// Only `self` keeps its name.
    fn parameters(self, inputs: &Value) -> String {
        let inputs = inputs.as_array().into_iter().flatten();
        let types = inputs.map(|it| it.get(1).filter(|_| it[0] != "self").unwrap_or(it));
        types.map(|it| self.signature(it)).collect::<Vec<_>>().join(",")
    }

    /// Returns the full path of a third-party type, or the bare name of ours, which may move.
    fn type_name(self, id: &Value) -> Option<String> {
        let path = self.current.path(id)?;
        let is_ours = self.all.contains_key(*path.first()?);
        if is_ours { path.last().map(ToString::to_string) } else { Some(path.join("::")) }
    }
}

/// Returns whether `value` lists the fields of a tuple struct, not the types of a tuple.
fn is_id_list(value: &Value) -> bool {
    value.as_array().is_some_and(|ids| ids.iter().all(|id| id.is_u64() || id.is_null()))
}

//! Generates and reads rustdoc's JSON output.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value;
use xtask::workspace;

/// The published libraries of a workspace, by crate name.
pub(super) type Crates = BTreeMap<String, Crate>;

/// One crate's output.
#[derive(Debug)]
pub(super) struct Crate(Value);

impl Crate {
    pub(super) fn format(&self) -> Option<u64> {
        self.0["format_version"].as_u64()
    }

    pub(super) fn root(&self) -> Option<&Value> {
        self.item(&self.0["root"])
    }

    pub(super) fn item(&self, id: &Value) -> Option<&Value> {
        self.0["index"].get(id.to_string())
    }

    /// Returns where an item is defined: the crate name, and a path that may be private.
    pub(super) fn path(&self, id: &Value) -> Option<Vec<&str>> {
        self.0["paths"][id.to_string()]["path"].as_array()?.iter().map(Value::as_str).collect()
    }

    /// Returns the value of the constant whose path ends with `names`.
    pub(super) fn constant(&self, names: &[Value]) -> Option<&Value> {
        let mut items =
            self.defined(|it| it["path"].as_array().is_some_and(|it| it.ends_with(names)));
        items.find_map(|item| item["inner"]["constant"].get("const"))
    }

    /// Returns the item that `other` knows as `id`.
    pub(super) fn item_for(&self, other: &Self, id: &Value) -> Option<&Value> {
        let theirs = &other.0["paths"][id.to_string()];
        self.defined(|it| it["path"] == theirs["path"] && it["kind"] == theirs["kind"]).next()
    }

    fn defined(&self, is_match: impl Fn(&Value) -> bool) -> impl Iterator<Item = &Value> {
        let paths = self.0["paths"].as_object().into_iter().flatten();
        paths.filter(move |(_, it)| is_match(it)).filter_map(|(id, _)| self.0["index"].get(id))
    }
}

/// Runs rustdoc on the published libraries of the workspace at `root`.
pub(super) fn generate(root: &Path, target: &Path, with_hidden: bool) -> Result<Crates> {
    let mut packages = workspace::packages_in(root)?;
    // The library target of the CLI is documented as unstable.
    packages.retain(|package| package.is_published && package.name != "alluvium");
    let mut doc = workspace::cargo();
    doc.current_dir(root).env("CARGO_TARGET_DIR", target);
    doc.env("RUSTDOC", workspace::root().join("xtask/src/semver/rustdoc.sh"));
    let hidden = if with_hidden { " --document-hidden-items" } else { "" };
    doc.env(
        "RUSTDOCFLAGS",
        format!("-Zunstable-options --output-format json --cap-lints allow{hidden}"),
    );
    doc.args(["doc", "--quiet", "--no-deps", "--all-features", "--lib"]);
    if root == workspace::root() {
        // These targets select the features of `lint`, whose third-party crates are then reused.
        doc.env("CARGO_BUILD_BUILD_DIR", root.join(workspace::target()));
        doc.args(["--workspace", "--example", "batch"]);
    } else {
        workspace::skip_host_c_libraries(&mut doc)?;
        doc.args(packages.iter().flat_map(|package| ["--package", &package.name]));
    }
    workspace::run(&mut doc)?;
    let mut crates = Crates::new();
    for package in packages {
        let name = package.name.replace('-', "_");
        let path = target.join("doc").join(format!("{name}.json"));
        let context = || format!("cannot read {}", path.display());
        let json = fs::read(&path).with_context(context)?;
        crates.insert(name, Crate(serde_json::from_slice(&json).with_context(context)?));
    }
    Ok(crates)
}

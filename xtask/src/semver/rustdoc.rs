//! Generates and reads rustdoc's JSON output.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::Value;

use crate::workspace;

/// The published libraries of a workspace, by crate name.
pub(super) type Crates = BTreeMap<String, Crate>;

#[derive(Debug, Deserialize)]
pub(super) struct Crate {
    pub(super) root: Value,
    index: HashMap<u64, Item>,
    paths: HashMap<u64, Definition>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Item {
    pub(super) name: Option<String>,
    pub(super) visibility: Value,
    pub(super) attrs: Value,
    pub(super) inner: Value,
}

/// Where an item is defined. The path starts with the crate name and may include private modules.
#[derive(Debug, Deserialize, PartialEq, Eq)]
pub(super) struct Definition {
    pub(super) path: Vec<String>,
    kind: String,
}

impl Crate {
    pub(super) fn item(&self, id: &Value) -> Option<&Item> {
        self.index.get(&id.as_u64()?)
    }

    pub(super) fn definition(&self, id: &Value) -> Option<&Definition> {
        self.paths.get(&id.as_u64()?)
    }

    /// Returns the value of the constant whose path ends with `names`.
    pub(super) fn constant(&self, names: &[String]) -> Option<&Value> {
        let mut matching = self.paths.iter().filter(|(_, it)| it.path.ends_with(names));
        matching.find_map(|(id, _)| self.index.get(id)?.inner.get("constant")?.get("const"))
    }

    /// Returns the item at `definition`, which comes from another crate's output.
    pub(super) fn item_at(&self, definition: &Definition) -> Option<&Item> {
        let mut matching = self.paths.iter().filter(|(_, own)| *own == definition);
        matching.find_map(|(id, _)| self.index.get(id))
    }
}

/// Runs rustdoc on the published libraries of the workspace at `root`.
pub(super) fn generate(root: &Path, target: &Path) -> Result<Crates> {
    let mut packages = workspace::packages_in(root)?;
    // The library target of the CLI is documented as unstable.
    packages.retain(|package| package.is_published() && package.name != "alluvium");
    let mut doc = workspace::cargo();
    doc.current_dir(root).env("CARGO_TARGET_DIR", target);
    doc.env("RUSTC_BOOTSTRAP", "1");
    doc.env("RUSTDOCFLAGS", "-Zunstable-options --output-format json --cap-lints allow");
    doc.args(["doc", "--quiet", "--no-deps", "--all-features", "--lib"]);
    let host = workspace::output(workspace::command("rustc").args(["--print", "host-tuple"]))?;
    workspace::skip_c_libraries(&mut doc, String::from_utf8_lossy(&host).trim());
    workspace::run(doc.args(packages.iter().flat_map(|package| ["--package", &package.name])))?;
    let mut crates = Crates::new();
    for package in packages {
        let name = package.name.replace('-', "_");
        let path = target.join("doc").join(format!("{name}.json"));
        let context = || format!("cannot read {}", path.display());
        let json = fs::read(&path).with_context(context)?;
        crates.insert(name, serde_json::from_slice(&json).with_context(context)?);
    }
    Ok(crates)
}

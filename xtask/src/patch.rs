//! Source patches that turn a copy of the workspace into a mutant.

pub mod durability;
pub mod models;
pub mod replication;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use crate::workspace;

/// A text replacement in one source file.
#[derive(Debug)]
pub struct Patch {
    pub file: &'static str,
    /// The text to replace, which must occur exactly once.
    pub old: &'static str,
    pub new: String,
}

impl Patch {
    /// Patches the file under `tree` and returns its previous content.
    pub fn apply(&self, tree: &Path) -> Result<String> {
        let text = self.read_matching(tree)?;
        fs::write(tree.join(self.file), text.replace(self.old, &self.new))?;
        Ok(text)
    }

    fn read_matching(&self, tree: &Path) -> Result<String> {
        let Self { file, old, .. } = self;
        let text = fs::read_to_string(tree.join(file))?;
        let count = text.matches(old).count();
        ensure!(count == 1, "{file}: expected {old:?} once, found it {count} times");
        Ok(text)
    }
}

/// Checks that every patch applies to the workspace, without changing or building anything.
pub fn check(patches: &[Patch]) -> Result<()> {
    let errors = patches.iter().filter_map(|patch| patch.read_matching(workspace::root()).err());
    let stale: Vec<_> = errors.map(|error| format!("{error:#}")).collect();
    ensure!(stale.is_empty(), "update these patches in xtask/src:\n{}", stale.join("\n"));
    println!("patches: all {} apply", patches.len());
    Ok(())
}

/// Confirms that a run failed because of its mutant. `control` is the same run without the mutant.
pub fn confirm_catch(name: &str, control: Result<()>) -> Result<()> {
    control.with_context(|| format!("mutant `{name}` is not caught: the run also fails without it"))
}

/// Copies all files that git does not ignore into an emptied `tree`.
pub fn copy_sources(tree: &Path) -> Result<()> {
    workspace::empty_dir(tree)?;
    for path in workspace::files()? {
        let from = workspace::root().join(&path);
        let to = tree.join(&path);
        if let Some(parent) = to.parent() {
            fs::create_dir_all(parent)?;
        }
        fs::copy(&from, &to)?;
    }
    Ok(())
}

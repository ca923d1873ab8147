//! The API listing of a release, committed so that the check builds only the current code.
//!
//! `api.jsonl.gz` starts with rustdoc's format version. Each further line is an array: the crate,
//! the item, its signature, and whether callers must name it.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde_json::json;
use xtask::workspace;

use super::rustdoc::{Crate, Crates};
use super::surface::{Entry, Surface};

/// The public items of all libraries at one commit.
#[derive(Debug)]
pub(super) struct Listing {
    /// The version of rustdoc's JSON format. Signatures are comparable only within one version.
    pub(super) format: u64,
    pub(super) crates: BTreeMap<String, Surface>,
}

impl Listing {
    pub(super) fn of(all: &Crates) -> Self {
        let crates = all.keys().map(|name| (name.clone(), Surface::of(all, name))).collect();
        Self { format: all.values().find_map(Crate::format).unwrap_or_default(), crates }
    }

    pub(super) fn read(dir: &Path) -> Result<Self> {
        let path = dir.join("api.jsonl.gz");
        let text = workspace::output(workspace::command("gzip").arg("-dc").arg(&path))?;
        Self::parse(&String::from_utf8(text)?)
            .with_context(|| format!("cannot parse {}", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let (format, items) = text.split_once('\n').context("the format version is missing")?;
        let mut crates = BTreeMap::<String, Surface>::new();
        for line in items.lines() {
            let (name, item, signature, is_required) = serde_json::from_str(line)?;
            crates.entry(name).or_default().items.insert(item, Entry { signature, is_required });
        }
        ensure!(!crates.is_empty(), "the listing is empty");
        Ok(Self { format: format.parse()?, crates })
    }

    pub(super) fn write(&self, dir: &Path) -> Result<()> {
        let mut text = format!("{}\n", self.format);
        for (name, surface) in &self.crates {
            for (item, Entry { signature, is_required }) in &surface.items {
                writeln!(text, "{}", json!([name, item, signature, is_required]))?;
            }
        }
        let path = dir.join("api.jsonl");
        fs::write(&path, text)?;
        workspace::run(
            workspace::command("gzip").args(["--best", "--no-name", "--force"]).arg(path),
        )
    }
}

//! The results file: one JSON line for each campaign's last pass.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use fs_err as fs;
use serde_json::{Value, json};
use xtask::workspace;

use crate::stage::Outcome;

pub(super) const FILE: &str = "xtask/campaigns.jsonl";

/// The last pass of each campaign, by name.
#[derive(Debug)]
pub(super) struct Passes(BTreeMap<String, Value>);

impl Passes {
    /// Reads the file under `root`. A missing file has no passes.
    pub(super) fn read(root: &Path) -> Result<Self> {
        let text = match fs::read_to_string(root.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let mut passes = BTreeMap::new();
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines());
        for (number, line) in lines.filter(|(_, line)| !line.trim().is_empty()) {
            let context = || format!("{FILE}:{number} is not a campaign's pass; delete the line");
            let pass: Value = line.parse().with_context(context)?;
            passes.insert(pass["campaign"].as_str().with_context(context)?.to_owned(), pass);
        }
        Ok(Self(passes))
    }

    /// Replaces the file under `root` atomically.
    pub(super) fn write(&self, root: &Path) -> Result<()> {
        let text: String = self.0.values().map(|pass| pass.to_string() + "\n").collect();
        let temporary = root.join(FILE).with_extension("tmp");
        fs::write(&temporary, text)?;
        Ok(fs::rename(temporary, root.join(FILE))?)
    }

    /// Returns whether the campaign has passed on the code with this fingerprint.
    pub(super) fn has(&self, name: &str, fingerprint: &str) -> bool {
        self.0.get(name).is_some_and(|pass| pass["fingerprint"] == fingerprint)
    }

    pub(super) fn describe(&self, name: &str) -> String {
        let Some(pass) = self.0.get(name) else { return "no pass is recorded".into() };
        let commit = pass["commit"].as_str().unwrap_or_default();
        format!("passed at {commit} with seed {}, in {} s", pass["seed"], pass["seconds"])
    }

    pub(super) fn record(
        &mut self,
        name: &str,
        fingerprint: &str,
        commit: &str,
        seed: u32,
        outcomes: &[Outcome],
    ) {
        let stage = |it: &Outcome| {
            // The last line of a stage has its counts. Paths would be specific to this machine.
            let result = it.tail.back().filter(|line| !line.contains('/')).map(|line| line.trim());
            json!({ "command": it.task, "result": result, "seconds": it.seconds })
        };
        let pass = json!({
            "campaign": name,
            "commit": commit,
            "fingerprint": fingerprint,
            "seconds": outcomes.iter().map(|it| it.seconds).sum::<u64>(),
            "seed": seed,
            "stages": outcomes.iter().map(stage).collect::<Vec<_>>(),
        });
        self.0.insert(name.to_owned(), pass);
    }

    /// Removes the campaign's pass if it was on the code with this fingerprint.
    pub(super) fn withdraw(&mut self, name: &str, fingerprint: &str) {
        if self.has(name, fingerprint) {
            self.0.remove(name);
        }
    }
}

/// Returns the abbreviated commit that the working tree is based on.
pub(super) fn head() -> Result<String> {
    let out = workspace::output(workspace::command("git").args(["rev-parse", "--short", "HEAD"]))?;
    Ok(String::from_utf8(out)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn root() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("xtask")).unwrap();
        root
    }

    #[test]
    fn a_pass_holds_until_it_is_replaced_or_the_same_code_fails() {
        let root = root();
        let mut passes = Passes::read(root.path()).unwrap();
        for (name, fingerprint) in [("fuzz", "old"), ("kafka", "old"), ("fuzz", "new")] {
            passes.record(name, fingerprint, "commit", 1, &[]);
        }
        passes.write(root.path()).unwrap();
        let mut passes = Passes::read(root.path()).unwrap();
        assert!(passes.has("fuzz", "new") && !passes.has("fuzz", "old"));
        passes.withdraw("fuzz", "new");
        passes.withdraw("kafka", "new");
        assert!(!passes.has("fuzz", "new") && passes.has("kafka", "old"));
    }

    #[test]
    fn line_endings_are_accepted_and_a_merge_conflict_is_located() {
        let root = root();
        let saved = "\u{feff}{\"campaign\":\"fuzz\",\"fingerprint\":\"1\"}\r\n\r\n";
        fs::write(root.path().join(FILE), saved).unwrap();
        assert!(Passes::read(root.path()).unwrap().has("fuzz", "1"));
        fs::write(root.path().join(FILE), format!("{saved}=======\n")).unwrap();
        assert!(Passes::read(root.path()).unwrap_err().to_string().contains("jsonl:3 "));
    }
}

//! The results file: one JSON line for each campaign's last pass, or its unresolved failure.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result};
use fs_err as fs;
use serde_json::{Value, json};
use xtask::workspace;

use crate::stage::Outcome;

pub(super) const FILE: &str = "xtask/campaigns.jsonl";

/// The last pass or failure of each campaign. A merge can leave several lines for one.
#[derive(Debug)]
pub(super) struct Passes(Vec<Value>);

impl Passes {
    /// Reads the file under `root`. A missing file has no passes.
    pub(super) fn read(root: &Path) -> Result<Self> {
        let text = match fs::read_to_string(root.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text?,
        };
        let mut passes = Vec::new();
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines());
        for (number, line) in lines.filter(|(_, line)| !line.trim().is_empty()) {
            let context = || format!("{FILE}:{number} is not a campaign's pass; delete the line");
            let pass: Value = line.parse().with_context(context)?;
            pass["campaign"].as_str().with_context(context)?;
            passes.push(pass);
        }
        Ok(Self(passes))
    }

    /// Replaces the file under `root` atomically.
    pub(super) fn write(&self, root: &Path) -> Result<()> {
        let text: String = self.0.iter().map(|pass| pass.to_string() + "\n").collect();
        let temporary = root.join(FILE).with_extension("tmp");
        fs::write(&temporary, text)?;
        Ok(fs::rename(temporary, root.join(FILE))?)
    }

    /// Returns whether the campaign has passed on the code with this fingerprint.
    pub(super) fn has(&self, name: &str, fingerprint: &str) -> bool {
        self.failed_seed(name).is_none()
            && self.of(name).any(|pass| pass["fingerprint"] == fingerprint)
    }

    /// Returns the seed of a failure that no pass with the same seed has followed.
    pub(super) fn failed_seed(&self, name: &str) -> Option<u32> {
        self.of(name).find_map(|line| line["failed_seed"].as_u64()?.try_into().ok())
    }

    pub(super) fn describe(&self, name: &str) -> String {
        if let Some(seed) = self.failed_seed(name) {
            return format!("failed with seed {seed}");
        }
        let Some(pass) = self.of(name).last() else { return "no pass is recorded".into() };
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
            // Paths would be specific to this machine.
            let result = it.result().filter(|line| !line.contains('/'));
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
        self.replace(name, seed, pass);
    }

    /// Records a failure, which keeps the campaign due until it passes with this seed.
    pub(super) fn record_failure(&mut self, name: &str, seed: u32) {
        self.replace(name, seed, json!({ "campaign": name, "failed_seed": seed }));
    }

    /// Replaces the campaign's lines, except for failures with other seeds.
    fn replace(&mut self, name: &str, seed: u32, line: Value) {
        let is_unresolved = |old: &Value| old.get("failed_seed").is_some_and(|it| *it != seed);
        self.0.retain(|old| old["campaign"] != name || is_unresolved(old));
        self.0.push(line);
        self.0.sort_by_key(|line| line["campaign"].to_string());
    }

    fn of(&self, name: &str) -> impl Iterator<Item = &Value> {
        self.0.iter().filter(move |line| line["campaign"] == name)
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
    use crate::stage::{Runner, stage};

    fn root() -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("xtask")).unwrap();
        root
    }

    #[test]
    fn a_pass_holds_until_it_is_replaced_and_a_failure_until_its_seed_passes() {
        let root = root();
        let mut passes = Passes::read(root.path()).unwrap();
        for (name, fingerprint) in [("fuzz", "old"), ("kafka", "old"), ("fuzz", "new")] {
            passes.record(name, fingerprint, "commit", 1, &[]);
        }
        passes.write(root.path()).unwrap();
        let mut passes = Passes::read(root.path()).unwrap();
        assert!(passes.has("fuzz", "new") && !passes.has("fuzz", "old"));
        passes.record_failure("fuzz", 2);
        passes.record("fuzz", "new", "commit", 3, &[]);
        assert!(!passes.has("fuzz", "new") && passes.has("kafka", "old"));
        assert_eq!(passes.failed_seed("fuzz"), Some(2));
        passes.record("fuzz", "new", "commit", 2, &[]);
        assert!(passes.has("fuzz", "new"));
    }

    /// Returns the recorded result of a stage that prints `output`.
    fn recorded(output: &str) -> Value {
        let root = root();
        let script = root.path().join("stage");
        fs::write(&script, format!("echo '{output}'")).unwrap();
        let task = script.display().to_string().leak();
        let mut runner = Runner::new("sh".into(), 1);
        runner.run(&stage("stage", task, &[])).unwrap();
        let mut passes = Passes(Vec::new());
        passes.record("backup", "fingerprint", "commit", 1, &runner.outcomes);
        passes.0[0]["stages"][0]["result"].clone()
    }

    /// With a filter, cargo also runs many executables that have no matching test.
    #[test]
    fn the_result_is_the_last_line_that_counts_a_test() {
        let summary = |count: u32| format!("test result: ok. {count} passed; 0 failed");
        let executable = |count| format!("running {count} tests\n{}\n", summary(count));
        let unmatched = executable(0).repeat(20);
        let output = [executable(3), executable(10), unmatched.clone()].concat();
        assert_eq!(recorded(&output), summary(10));
        assert_eq!(recorded(&(output + "model: seed 1 passes")), "model: seed 1 passes");
        assert_eq!(recorded(&unmatched), summary(0));
    }

    #[test]
    fn line_endings_and_merged_lines_are_accepted_and_a_merge_conflict_is_located() {
        let root = root();
        let saved = "\u{feff}{\"campaign\":\"fuzz\",\"fingerprint\":\"1\"}\r\n\r\n";
        let merged = format!("{saved}{}", json!({ "campaign": "fuzz", "fingerprint": "0" }));
        fs::write(root.path().join(FILE), merged).unwrap();
        assert!(Passes::read(root.path()).unwrap().has("fuzz", "1"));
        fs::write(root.path().join(FILE), format!("{saved}=======\n")).unwrap();
        assert!(Passes::read(root.path()).unwrap_err().to_string().contains("jsonl:3 "));
    }
}

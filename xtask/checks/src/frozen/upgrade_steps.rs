//! Reads the upgrade steps of the changelogs.

use anyhow::Result;
use fs_err as fs;
use xtask::workspace;

/// The heading under which a changelog may name a frozen program or name.
pub(super) const HEADING: &str = "### Upgrade steps";

/// The text of the upgrade steps of each crate's newest version.
pub(super) struct UpgradeSteps(String);

impl UpgradeSteps {
    pub(super) fn read() -> Result<Self> {
        let mut changelogs = workspace::files()?;
        changelogs.retain(|path| path.ends_with("CHANGELOG.md"));
        let read = |path| fs::read_to_string(workspace::root().join(path));
        let texts: Vec<_> = changelogs.iter().map(read).collect::<Result<_, _>>()?;
        Ok(Self::of(&texts))
    }

    pub(super) fn of(changelogs: &[impl AsRef<str>]) -> Self {
        let newest = changelogs.iter().filter_map(|it| it.as_ref().split("\n## ").nth(1));
        let steps = newest.flat_map(|version| {
            let lines = version.lines().skip_while(|line| *line != HEADING).skip(1);
            lines.take_while(|line| !line.starts_with("### "))
        });
        Self(steps.collect::<Vec<_>>().join("\n"))
    }

    /// Returns whether a step has `name` in backticks.
    pub(super) fn mention(&self, name: &str) -> bool {
        self.0.contains(&format!("`{name}`"))
    }
}

#[test]
fn only_the_upgrade_steps_of_the_newest_version_count() {
    let steps =
        UpgradeSteps::of(&["# Log\n\n## 2\n`before`\n### Upgrade steps\n- `readme-log.rs`\n\
         ### Fixes\n`after`\n## 1\n### Upgrade steps\n`old`"]);
    assert!(steps.mention("readme-log.rs"));
    for other in ["before", "after", "old", "log.rs"] {
        assert!(!steps.mention(other), "{other}");
    }
}

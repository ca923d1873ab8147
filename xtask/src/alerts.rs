//! `alerts`: checks and tests the Prometheus rules with `promtool`.

use std::fs;

use anyhow::{Result, bail, ensure};
use xtask::tools::Tool;
use xtask::workspace;

const RULES: &str = "docs/alerts/rules.yml";
const TESTS: &str = "docs/alerts/tests.yml";

/// Fails if a rule is invalid, a test fails, or an alert fires in no test.
pub(crate) fn run() -> Result<()> {
    if let Some(reason) = Tool::Promtool.missing() {
        bail!("{reason}");
    }
    let promtool = || workspace::command(Tool::Promtool.name());
    workspace::run(promtool().args(["check", "rules", "--lint-fatal", RULES]))?;
    workspace::run(promtool().args(["test", "rules", TESTS]))?;
    let read = |path| fs::read_to_string(workspace::root().join(path));
    let (rules, tests) = (read(RULES)?, read(TESTS)?);
    for alert in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
        let expectation = format!("labels: '{{alertname=\"{alert}\"");
        ensure!(tests.contains(&expectation), "{TESTS} has no case in which {alert} fires");
    }
    Ok(())
}

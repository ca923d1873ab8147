//! Runs the `alluvium` commands that the checks share.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::conformance::Alluvium;

/// The notes that `verify` correctly prints for the fixtures, which include killed processes.
const EXPECTED_NOTES: [&str; 2] = ["index-missing", "index-padding"];

/// Checks that `verify` accepts a log directory.
pub(super) fn verify(alluvium: &Alluvium, dir: &Path) -> Result<()> {
    verify_target(alluvium, dir, ".")
}

/// Checks that `verify` accepts a directory that serves as a bucket.
pub(super) fn verify_bucket(alluvium: &Alluvium, bucket: &Path) -> Result<()> {
    verify_target(alluvium, bucket, &format!("file://{}", bucket.display()))
}

fn verify_target(alluvium: &Alluvium, dir: &Path, target: &str) -> Result<()> {
    let output = alluvium.output(dir, &["verify", "--json", target])?;
    let (shown, mut records) = (dir.display(), 0);
    for line in String::from_utf8(output.stdout)?.lines() {
        let object: Value = serde_json::from_str(line)?;
        if let Some(summary) = object.get("summary") {
            records = summary["records"].as_u64().context("the summary has no record count")?;
        } else {
            let is_expected = EXPECTED_NOTES.iter().any(|kind| object["kind"] == *kind);
            ensure!(is_expected, "`verify` raised a false alarm for {shown}: {line}");
        }
    }
    let (status, stderr) = (output.status, String::from_utf8_lossy(&output.stderr));
    ensure!(status.success(), "`verify` failed for {shown} ({status}): {stderr}");
    ensure!(records > 0, "`verify` read no record in {shown}");
    Ok(())
}

/// Runs a command in `dir` and returns its stdout. The words are separated by spaces.
pub(super) fn run(alluvium: &Alluvium, dir: &Path, command: &str) -> Result<Vec<u8>> {
    let words: Vec<&str> = command.split(' ').collect();
    alluvium.stdout(dir, &words).with_context(|| format!("`alluvium {command}` failed"))
}

//! Packs fixtures as `.tar.zst`. Padded indexes and dumps compress very well.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;

/// Packs `dir` into `file`.
pub(crate) fn pack(dir: &Path, file: &Path) -> Result<()> {
    let mut tar = workspace::command("tar");
    tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    // Modification times are kept because Kafka uses them as the age of empty segments.
    tar.arg("--directory").arg(dir).arg(".");
    let mut child = tar.stdout(Stdio::piped()).spawn().context("cannot start tar")?;
    let from = child.stdout.take().context("stdout is piped")?;
    if let Some(parent) = file.parent() {
        fs::create_dir_all(parent)?;
    }
    let to = File::create(file).with_context(|| format!("cannot write {}", file.display()))?;
    zstd::stream::copy_encode(from, to, 19).context("cannot compress")?;
    ensure!(child.wait().context("cannot wait for tar")?.success(), "tar failed");
    Ok(())
}

/// Empties `dir` and unpacks `file` into it.
pub(crate) fn unpack(file: &Path, dir: &Path) -> Result<()> {
    workspace::empty_dir(dir)?;
    let from = File::open(file).with_context(|| format!("cannot open {}", file.display()))?;
    let mut from = zstd::Decoder::new(from).context("cannot decompress")?;
    let mut tar = workspace::command("tar");
    tar.args(["--extract", "--directory"]).arg(dir);
    let mut child = tar.stdin(Stdio::piped()).spawn().context("cannot start tar")?;
    let mut to = child.stdin.take().context("stdin is piped")?;
    io::copy(&mut from, &mut to).context("cannot unpack")?;
    drop(to);
    ensure!(child.wait().context("cannot wait for tar")?.success(), "tar failed");
    Ok(())
}

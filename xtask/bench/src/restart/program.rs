//! Builds `xtask/peers/restart/main.rs`, which depends only on the log manager.

use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use xtask::workspace;

/// Builds the program as a user's project would, and returns its executable.
pub(super) fn build() -> Result<PathBuf> {
    let root = workspace::root();
    let manifest = format!(
        "package = {{ name = 'restart', edition = '2024' }}\n\
         bin = [{{ name = 'restart', path = '{}' }}]\n\
         dependencies.alluvium-log-manager.path = '{}'\n\
         [workspace]\n",
        root.join("xtask/peers/restart/main.rs").display(),
        root.join("log-manager").display()
    );
    let project = workspace::target().join("restart");
    fs::create_dir_all(&project)?;
    fs::write(project.join("Cargo.toml"), manifest)?;
    fs::copy(root.join("Cargo.lock"), project.join("Cargo.lock"))?;
    let target = project.join("target");
    let mut cargo = workspace::cargo();
    cargo.args(["build", "--quiet", "--release", "--target-dir"]).arg(&target);
    workspace::run(cargo.arg("--manifest-path").arg(project.join("Cargo.toml")))?;
    Ok(target.join("release/restart"))
}

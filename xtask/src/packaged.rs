//! `packaged`: uses the crates as a registry would deliver them.
//!
//! The `.crate` archives are unpacked into a separate workspace with the project in
//! `xtask/outside`. The lock file, dependency profiles and build directory are this workspace's, so
//! third-party crates are reused.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use xtask::workspace::{self, Package};

/// Runs the packages' doctests and the outside project, then verifies its log with the CLI.
pub(crate) fn run() -> Result<()> {
    let home = workspace::scratch().join("packaged");
    workspace::empty_dir(&home)?;
    let mut packages = workspace::packages()?;
    packages.retain(|package| package.is_published);
    unpack(&packages, &home)?;
    write_workspace(&packages, &home)?;
    // `--examples` enables the same dependency features as the doctests.
    for args in [&["build", "--bins", "--examples"][..], &["test", "--doc"]] {
        let mut cargo = workspace::cargo_in_copy(&home);
        workspace::run(cargo.args(args).args(["--workspace", "--all-features", "--quiet"]))?;
    }
    let (programs, data) = (home.join("target/debug"), home.join("data"));
    workspace::empty_dir(&data)?;
    workspace::run(workspace::command(programs.join("outside")).arg(&data))?;
    workspace::run(
        workspace::command(programs.join("alluvium")).arg("verify").arg(data.join("orders-0")),
    )?;
    println!("packaged: {} crates work outside the repository", packages.len());
    Ok(())
}

/// Packages each crate and unpacks it into `crates/<name>`.
fn unpack(packages: &[Package], home: &Path) -> Result<()> {
    let mut cargo = workspace::cargo();
    cargo.args(["package", "--quiet", "--no-verify", "--allow-dirty", "--exclude-lockfile"]);
    cargo.args(packages.iter().flat_map(|package| ["--package", &package.name]));
    workspace::run(cargo.arg("--target-dir").arg(home))?;
    for Package { name, version, .. } in packages {
        let dir = home.join("crates").join(name);
        workspace::empty_dir(&dir)?;
        // `-m` discards the archive's fixed timestamps, which would hide changes from cargo.
        let mut tar = workspace::command("tar");
        tar.arg("-xzmf").arg(home.join(format!("package/{name}-{version}.crate")));
        workspace::run(tar.arg("--strip-components=1").current_dir(dir))?;
    }
    Ok(())
}

/// Copies the outside project and points its dependencies at the unpacked crates.
fn write_workspace(packages: &[Package], home: &Path) -> Result<()> {
    let root = workspace::root();
    fs::copy(root.join("Cargo.lock"), home.join("Cargo.lock"))?;
    fs::copy(root.join("xtask/outside/main.rs"), home.join("main.rs"))?;
    let mut manifest = fs::read_to_string(root.join("xtask/outside/manifest.toml"))?;
    manifest.push_str("[patch.crates-io]\n");
    for Package { name, .. } in packages {
        writeln!(manifest, "{name}.path = \"crates/{name}\"")?;
    }
    let ours = fs::read_to_string(root.join("Cargo.toml"))?;
    let profiles = ours.find("[profile.dev]").context("the manifest has no dev profile")?;
    // Our crates are compiled again here, and the doctests are too small to need optimization.
    let is_ours = |table: &&str| table.contains("[profile.dev.package.alluvium");
    manifest.extend(ours[profiles..].split_inclusive("\n\n").filter(|table| !is_ours(table)));
    Ok(fs::write(home.join("Cargo.toml"), manifest)?)
}

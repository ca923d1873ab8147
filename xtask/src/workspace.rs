//! Repository paths, file listings and process helpers.

use std::env;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde::Deserialize;

/// Returns the repository root.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is in the repository root")
}

/// Returns cargo's target directory.
pub(crate) fn target() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Returns the directory for task output.
pub(crate) fn scratch() -> PathBuf {
    target().join("xtask")
}

/// Returns a command for the cargo that started this process.
pub(crate) fn cargo() -> Command {
    command(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// Returns a cargo command for a copy of our crates in `dir`, reusing the compiled third-party
/// crates. Executables are written to `dir/target`.
pub(crate) fn cargo_in_copy(dir: &Path) -> Command {
    let mut cargo = cargo();
    cargo.current_dir(dir).env("CARGO_TARGET_DIR", dir.join("target"));
    cargo.env("CARGO_BUILD_BUILD_DIR", root().join(target()));
    // Cargo hashes the wrapper into artifact names, so the copies never overwrite the originals.
    cargo.env("RUSTC_WORKSPACE_WRAPPER", "env");
    cargo
}

/// Builds an executable with the dev profile and returns its path.
///
/// The features match the `test` stage, so nothing is recompiled after it. `--examples` adds the
/// features that dev-dependencies enable.
pub(crate) fn build_executable(name: &str) -> Result<PathBuf> {
    let mut build = cargo();
    build.args(["build", "--quiet", "--workspace", "--all-features", "--examples", "--bin", name]);
    run(&mut build)?;
    Ok(target().join("debug").join(name))
}

/// The `links` keys of the dependencies that compile C code.
const C_LIBRARIES: [&str; 2] = ["zstd", "ring_core_0_17_14_"];

/// Disables the build scripts that compile C code for `triple`. The command must not link.
pub(crate) fn skip_c_libraries(cargo: &mut Command, triple: &str) {
    for library in C_LIBRARIES {
        cargo.arg("--config").arg(format!("target.{triple}.{library}.rustc-link-lib=[]"));
    }
}

/// Returns a command that runs in the repository root.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root()).stdin(Stdio::null());
    command
}

/// Runs a command with inherited output. The error includes the command line.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("cannot start `{}`", shown(command)))?;
    if !status.success() {
        bail!("`{}` failed ({status})", shown(command));
    }
    Ok(())
}

/// Runs a command and returns its stdout.
pub(crate) fn output(command: &mut Command) -> Result<Vec<u8>> {
    let shown = shown(command);
    let out = command
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot start `{shown}`"))?;
    if !out.status.success() {
        bail!("`{shown}` failed ({})", out.status);
    }
    Ok(out.stdout)
}

/// Returns whether a program can be started. The exit code is ignored, because not every program
/// accepts `--version`.
pub(crate) fn has(program: &str) -> bool {
    Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok()
}

/// Formats a command line for display.
pub(crate) fn shown(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    let words = std::iter::once(program).chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

/// Returns all tracked and unignored files, relative to the root.
pub(crate) fn files() -> Result<Vec<PathBuf>> {
    let mut git = command("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    let out = String::from_utf8(output(&mut git)?).context("a file name is not UTF-8")?;
    let listed = out.split('\0').filter(|name| !name.is_empty()).map(PathBuf::from);
    Ok(listed.filter(|path| root().join(path).is_file()).collect())
}

/// Returns a directory's entries, sorted by name.
pub(crate) fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let read = fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))?;
    let mut paths = Vec::new();
    for entry in read {
        paths.push(entry.with_context(|| format!("cannot list {}", dir.display()))?.path());
    }
    paths.sort();
    Ok(paths)
}

/// Returns the `.log` files of a partition directory in offset order.
pub(crate) fn segments(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = entries(dir)?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    Ok(paths)
}

/// Creates a directory, or empties it if it exists.
pub(crate) fn empty_dir(dir: &Path) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir).with_context(|| format!("cannot remove {}", dir.display()))?;
    }
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))
}

/// Returns the last component of a path.
pub(crate) fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the members of this workspace.
pub(crate) fn packages() -> Result<Vec<Package>> {
    packages_in(root())
}

/// Returns the members of the workspace in `dir`.
pub(crate) fn packages_in(dir: &Path) -> Result<Vec<Package>> {
    #[derive(Deserialize)]
    struct Metadata {
        packages: Vec<Package>,
    }
    let mut cargo = cargo();
    cargo.current_dir(dir).args(["metadata", "--format-version", "1", "--no-deps"]);
    let out = output(&mut cargo)?;
    let metadata: Metadata =
        serde_json::from_slice(&out).context("cannot read the output of cargo metadata")?;
    Ok(metadata.packages)
}

/// One crate of the workspace.
#[derive(Debug, Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) manifest_path: PathBuf,
    pub(crate) publish: Option<Vec<String>>,
    pub(crate) description: Option<String>,
    pub(crate) readme: Option<String>,
    pub(crate) license: Option<String>,
    pub(crate) rust_version: Option<String>,
    pub(crate) keywords: Vec<String>,
    pub(crate) categories: Vec<String>,
    pub(crate) dependencies: Vec<Dependency>,
}

impl Package {
    /// Returns the crate's directory.
    pub(crate) fn dir(&self) -> &Path {
        self.manifest_path.parent().unwrap_or(&self.manifest_path)
    }

    /// Returns whether the crate is published to a registry.
    pub(crate) fn is_published(&self) -> bool {
        self.publish.as_ref().is_none_or(|to| !to.is_empty())
    }
}

/// One line of a `[dependencies]` table.
#[derive(Debug, Deserialize)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    pub(crate) kind: Option<String>,
    pub(crate) optional: bool,
    pub(crate) path: Option<PathBuf>,
}

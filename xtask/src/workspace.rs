//! Repository paths, file listings and process helpers.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use serde_json::Value;

/// Returns the repository root.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is in the repository root")
}

/// Returns cargo's target directory.
pub fn target() -> PathBuf {
    env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Returns the directory for task output.
pub fn scratch() -> PathBuf {
    target().join("xtask")
}

/// Returns the directory in which tools are installed.
pub fn tools() -> PathBuf {
    root().join(target()).join("tools")
}

/// Returns a command for the cargo that started this process.
pub fn cargo() -> Command {
    let mut cargo = command(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` sets these. Build scripts that watch them would rerun after a plain `cargo test`.
    let is_set_by_run = |name: &str| name.starts_with("CARGO_PKG_") || name == "CARGO_MANIFEST_DIR";
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_set_by_run)) {
        cargo.env_remove(name);
    }
    cargo
}

/// Returns a cargo command for a copy of our crates in `dir`, reusing the compiled third-party
/// crates. Executables are written to `dir/target`.
pub fn cargo_in_copy(dir: &Path) -> Command {
    let mut cargo = cargo();
    cargo.current_dir(dir).env("CARGO_TARGET_DIR", dir.join("target"));
    cargo.env("CARGO_BUILD_BUILD_DIR", root().join(target()));
    // Cargo names artifacts by workspace-relative paths, so it would take another copy's newer ones
    // for this copy's. It also hashes the wrapper's path into the names.
    let wrapper = root().join(dir).join(".rustc-wrapper");
    // The link may exist already. Cargo reports a missing one.
    drop(std::os::unix::fs::symlink("/usr/bin/env", &wrapper));
    cargo.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
    cargo
}

/// Returns a cargo command with the [`additive_features`], whose executables no other build
/// replaces. It shares the crates below the cloud clients, and their tests, with `cargo test`.
pub fn cargo_with_all_features(subcommand: &str) -> Result<Command> {
    let mut cargo = cargo();
    cargo.env("CARGO_TARGET_DIR", scratch().join(ALL_FEATURES_DIR));
    cargo.env("CARGO_BUILD_BUILD_DIR", root().join(target()));
    cargo.args([subcommand, "--quiet"]).args(additive_features()?);
    // A test contains the path in `CARGO_BIN_EXE_*`, which is not part of the test's file name. A
    // distinct profile keeps a build for another output directory from sharing that file.
    for package in ["alluvium", "alluvium-broker"] {
        cargo.arg(format!("--config=profile.dev.package.{package}.codegen-units=3"));
    }
    Ok(cargo)
}

/// The output directory of [`cargo_with_all_features`], in [`scratch`].
const ALL_FEATURES_DIR: &str = "all-features";

/// Returns the flags for every product feature except `lz4-safe-decode`. That one replaces the
/// default decoder, and would recompile every crate above record-format.
pub fn additive_features() -> Result<Vec<String>> {
    let mut flags = Vec::new();
    for package in packages()?.iter().filter(|it| it.is_default) {
        let features = package.features().filter(|it| *it != "lz4-safe-decode");
        flags.extend(features.map(|it| format!("--features={}/{it}", package.name)));
    }
    Ok(flags)
}

/// Builds an executable with the dev profile and returns its path.
pub fn build_executable(name: &str) -> Result<PathBuf> {
    run(as_tested(&mut cargo(), name)).map(|()| target().join("debug").join(name))
}

/// Like [`build_executable`], with the cloud clients. Also builds `example`.
pub fn build_with_all_features(name: &str, example: &str) -> Result<PathBuf> {
    run(cargo_with_all_features("build")?.args(["--bin", name, "--example", example]))?;
    Ok(scratch().join(ALL_FEATURES_DIR).join("debug").join(name))
}

/// Like [`build_executable`], from a copy of our crates in `dir`.
pub fn build_in_copy(dir: &Path, name: &str) -> Result<PathBuf> {
    run(as_tested(&mut cargo_in_copy(dir), name)).map(|()| dir.join("target/debug").join(name))
}

/// Selects the features of the `test` stage, so that no dependency is compiled twice. The example
/// adds the features that dev-dependencies enable.
fn as_tested<'a>(cargo: &'a mut Command, name: &str) -> &'a mut Command {
    cargo.args(["build", "--quiet", "--workspace", "--example", "quickstart", "--bin", name])
}

/// Builds a package's executable with the `dev`, `release` or `bench` profile.
pub fn build_with(profile: &str, package: &str) -> Result<PathBuf> {
    if profile == "dev" {
        return build_executable(package);
    }
    run(cargo().args(["build", "--quiet", "--package", package, "--profile", profile]))?;
    Ok(target().join("release").join(package))
}

/// Runs a cargo command that builds tests, and returns their manifests and executables.
pub fn test_executables(cargo: &mut Command) -> Result<Vec<(PathBuf, PathBuf)>> {
    let out = String::from_utf8(output(cargo)?)?;
    let test = |line: &str| {
        let message = line.parse::<Value>().ok().filter(|it| it["profile"]["test"] == true)?;
        Some((message["manifest_path"].as_str()?.into(), message["executable"].as_str()?.into()))
    };
    let tests: Vec<_> = out.lines().filter_map(test).collect();
    ensure!(!tests.is_empty(), "`{}` built no tests", shown(cargo));
    Ok(tests)
}

/// The `links` keys of the dependencies that compile C code.
const C_LIBRARIES: [&str; 3] = ["zstd", "lz4", "ring_core_0_17_14_"];

/// Disables the build scripts that compile C code for `triple`. The command must not link.
pub fn skip_c_libraries(cargo: &mut Command, triple: &str) {
    for library in C_LIBRARIES {
        cargo.arg("--config").arg(format!("target.{triple}.{library}.rustc-link-lib=[]"));
    }
}

/// Like [`skip_c_libraries`], for this machine's target.
pub fn skip_host_c_libraries(cargo: &mut Command) -> Result<&mut Command> {
    let host = output(command("rustc").args(["--print", "host-tuple"]))?;
    skip_c_libraries(cargo, String::from_utf8_lossy(&host).trim());
    Ok(cargo)
}

/// Returns a command that runs in the repository root, and finds the installed tools.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.current_dir(root()).stdin(Stdio::null());
    let mut dirs: Vec<_> = env::split_paths(&env::var_os("PATH").unwrap_or_default()).collect();
    let installed = tools().join("bin");
    if !dirs.contains(&installed) {
        dirs.insert(0, installed);
        dirs.extend(["/usr/sbin".into(), "/sbin".into()]);
        command.envs(env::join_paths(dirs).map(|path| ("PATH", path)));
    }
    command
}

/// Runs a command with inherited output. The error includes the command line.
pub fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("cannot start `{}`", shown(command)))?;
    if !status.success() {
        bail!("`{}` failed ({status})", shown(command));
    }
    Ok(())
}

/// Runs a command and returns its stdout.
pub fn output(command: &mut Command) -> Result<Vec<u8>> {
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
pub fn has(program: &str) -> bool {
    command(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
}

/// Formats a command line for display.
pub fn shown(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    let words = std::iter::once(program).chain(command.get_args());
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

/// Returns all tracked and unignored files, relative to the root.
pub fn files() -> Result<Vec<PathBuf>> {
    let mut git = command("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    let out = String::from_utf8(output(&mut git)?).context("a file name is not UTF-8")?;
    let listed = out.split('\0').filter(|name| !name.is_empty()).map(PathBuf::from);
    Ok(listed.filter(|path| root().join(path).is_file()).collect())
}

/// Returns a directory's entries, sorted by name.
pub fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths: Vec<_> =
        fs::read_dir(dir)?.map(|it| anyhow::Ok(it?.path())).collect::<Result<_>>()?;
    paths.sort();
    Ok(paths)
}

/// Returns the sorted paths of all files below a directory.
pub fn files_below(dir: &Path) -> Result<Vec<PathBuf>> {
    let below = |path: PathBuf| if path.is_dir() { files_below(&path) } else { Ok(vec![path]) };
    Ok(entries(dir)?.into_iter().map(below).collect::<Result<Vec<_>>>()?.concat())
}

/// Returns the `.log` files of a partition directory in offset order.
pub fn segments(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = entries(dir)?;
    paths.retain(|path| has_extension(path, &["log"]));
    Ok(paths)
}

/// Returns whether a path has one of the extensions.
pub fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|found| extensions.iter().any(|it| found == *it))
}

/// Creates a directory, or empties it if it exists.
pub fn empty_dir(dir: &Path) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    Ok(fs::create_dir_all(dir)?)
}

/// Returns the last component of a path.
pub fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the members of this workspace.
pub fn packages() -> Result<Vec<Package>> {
    let mut cargo = cargo();
    cargo.args(["metadata", "--format-version", "1", "--no-deps"]);
    let metadata: Value = serde_json::from_slice(&output(&mut cargo)?)?;
    let package = |json: &Value| {
        Some(Package {
            name: json["name"].as_str()?.into(),
            version: json["version"].as_str()?.into(),
            dir: Path::new(json["manifest_path"].as_str()?).parent()?.into(),
            is_published: json["publish"].as_array().is_none_or(|to| !to.is_empty()),
            is_default: metadata["workspace_default_members"].as_array()?.contains(&json["id"]),
            json: json.clone(),
        })
    };
    let packages = metadata["packages"].as_array().and_then(|it| it.iter().map(package).collect());
    packages.context("cannot read the output of cargo metadata")
}

/// One crate of the workspace.
#[derive(Debug)]
pub struct Package {
    pub name: String,
    pub version: String,
    pub dir: PathBuf,
    pub is_published: bool,
    /// Whether a cargo command in the workspace root selects the crate by default.
    pub is_default: bool,
    /// The crate's entry in the output of `cargo metadata`.
    pub json: Value,
}

impl Package {
    /// Returns the names of the crate's features.
    pub fn features(&self) -> impl Iterator<Item = &str> {
        self.json["features"].as_object().into_iter().flatten().map(|(name, _)| name.as_str())
    }

    /// Returns an array of the crate's metadata, such as `dependencies` or `targets`.
    pub fn list(&self, key: &str) -> &[Value] {
        self.json[key].as_array().map_or(&[], Vec::as_slice)
    }
}

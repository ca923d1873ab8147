//! `released`: runs the last release's integration tests and examples against the current crates.
//!
//! They replace the current ones in a copy of the workspace. The copy keeps our lock file, profiles
//! and dependencies, so it reuses the compiled third-party crates.

mod patches;

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde_json::Value;
use xtask::release::{RELEASES, check_out};
use xtask::workspace::{self, Package};
use xtask::{flags, patch};

/// The release's tests that must fail, because they expect a wrong result. Empty this list after
/// each release.
const CORRECTED: &[Corrected] = &[
    (
        "alluvium-broker",
        "stalls::a_request_for_both_disks_cannot_keep_the_last_memory",
        "a stalled disk closes a producer's connection",
    ),
    (
        "alluvium",
        "restore_check::only_retention_and_compaction_explain_a_missing_record",
        "`diff` fails an only copy whose records had all expired before the backup",
    ),
];

/// A crate's name, a test's full name, and the wrong result that the test expects.
type Corrected = (&'static str, &'static str, &'static str);

/// The composition guide's server. It uses the crates as an application does.
const GUIDE: &str = "long-poll";

pub(crate) fn run(flags: &flags::Released) -> Result<()> {
    let commit = RELEASES.last().context("there is no release")?.commit;
    let home = workspace::root().join(workspace::scratch()).join("released");
    let [release, draft, tree] = ["release", "draft", "tree"].map(|it| home.join(it));
    check_out(commit, &home, &release).context("this task needs the git history")?;
    let mut packages = workspace::packages_in(&release)?;
    packages.retain(|it| (it.is_default || it.name == GUIDE) && programs(it).next().is_some());
    for name in flags.package.iter().map(String::as_str).chain(CORRECTED.iter().map(|it| it.0)) {
        let is_known = packages.iter().any(|it| it.name == name);
        ensure!(is_known, "{commit} has no integration test or example in a crate named `{name}`");
    }
    let is_selected = |name: &str| flags.package.is_empty() || flags.package.contains(&name.into());
    assemble(&release, &packages, is_selected, &draft)?;
    update(&draft, &tree)?;
    packages.retain(|it| is_selected(&it.name));
    let (artifacts, mut findings) = (build(&tree)?, Vec::new());
    for package in &packages {
        let dir = tree.join(package.dir.strip_prefix(&release)?);
        let found = run_package(package, &dir, &artifacts)?;
        findings.extend(found.iter().map(|it| format!("{}: {it}", package.name)));
    }
    ensure!(
        findings.is_empty(),
        "{}\nrestore the behaviour of {commit}, or update `CORRECTED` in {}",
        findings.join("\n"),
        file!()
    );
    println!("released: the tests and examples of {commit} pass in {} crates", packages.len());
    Ok(())
}

/// Returns the kind and metadata of each integration test and example.
fn programs(package: &Package) -> impl Iterator<Item = (&str, &Value)> {
    let all = package.list("targets").iter().filter_map(|it| Some((it["kind"][0].as_str()?, it)));
    all.filter(|it| matches!(it.0, "test" | "example"))
}

/// Copies the current sources to `draft`, with the release's tests, examples and test helpers.
fn assemble(
    release: &Path,
    packages: &[Package],
    is_selected: impl Fn(&str) -> bool,
    draft: &Path,
) -> Result<()> {
    patch::copy_sources(draft)?;
    // Tests also read the fixtures and modules of crates that are not selected.
    let dirs = packages.iter().flat_map(|it| [it.dir.join("tests"), it.dir.join("examples")]);
    let sources = ["testkit", GUIDE].map(|it| release.join("xtask").join(it).join("src"));
    for dir in dirs.filter(|it| it.is_dir()).chain(sources) {
        update(&dir, &draft.join(dir.strip_prefix(release)?))?;
    }
    for patch in patches::all() {
        patch.apply(draft)?;
    }
    // Tests compare these pages with the release's tests and examples.
    for page in ["docs/internals/kafka-facts.md", "docs/guides/composition.md"] {
        fs::copy(release.join(page), draft.join(page))?;
    }
    for current in workspace::packages()? {
        let path = draft.join(current.dir.strip_prefix(workspace::root())?).join("Cargo.toml");
        let mut manifest = without_programs(&fs::read_to_string(&path)?);
        // Cargo's `--package` would select other features, and recompile the dependencies.
        if let Some(old) =
            packages.iter().find(|it| it.name == current.name && is_selected(&it.name))
        {
            for (kind, target) in programs(old) {
                writeln!(manifest, "[[{kind}]]\nname = {}", target["name"])?;
            }
        }
        fs::write(path, manifest)?;
    }
    Ok(())
}

/// Removes the integration tests and examples from a manifest.
fn without_programs(manifest: &str) -> String {
    let mut is_program = false;
    let kept = manifest.split_inclusive('\n').filter(|line| {
        if line.starts_with('[') {
            is_program = matches!(line.trim_end(), "[[test]]" | "[[example]]");
        }
        !is_program
    });
    let package = "[package]\nautotests = false\nautoexamples = false\n";
    kept.collect::<String>().replace("[package]\n", package)
}

/// Makes the directory `to` a copy of `from`. Unchanged files keep their modification times, so a
/// second run compiles only the changes.
fn update(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for old in workspace::entries(to)? {
        let new = from.join(workspace::name(&old));
        if old.is_dir() && !new.is_dir() {
            fs::remove_dir_all(old)?;
        } else if old.is_file() && (!new.is_file() || fs::read(&old)? != fs::read(new)?) {
            fs::remove_file(old)?;
        }
    }
    for new in workspace::entries(from)? {
        let copy = to.join(workspace::name(&new));
        if new.is_dir() {
            update(&new, &copy)?;
        } else if !copy.exists() {
            fs::copy(new, copy)?;
        }
    }
    Ok(())
}

/// Builds the integration tests and examples, and returns Cargo's messages.
fn build(tree: &Path) -> Result<Vec<Value>> {
    let mut cargo = workspace::cargo_in_copy(tree);
    cargo.args(["build", "--quiet", "--workspace", "--test=*", "--examples"]);
    cargo.args(workspace::additive_features()?).arg("--message-format=json-render-diagnostics");
    let messages = String::from_utf8(workspace::output(&mut cargo)?)?;
    messages.lines().map(|it| Ok(it.parse()?)).collect()
}

/// Returns whether a corrected test passes. One that expects an error can now wait forever.
fn passes(test: &mut Command) -> Result<bool> {
    let mut child = test.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let deadline = Instant::now() + Duration::from_secs(30);
    while child.try_wait()?.is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    child.kill()?;
    Ok(child.wait()?.success())
}

/// Runs a crate's tests and examples in `dir`, and returns the unexpected results.
fn run_package(package: &Package, dir: &Path, artifacts: &[Value]) -> Result<Vec<String>> {
    let corrected: Vec<_> = CORRECTED.iter().filter(|it| it.0 == package.name).collect();
    let mut missing: BTreeSet<_> = corrected.iter().map(|it| it.1).collect();
    let (manifest, mut findings) = (dir.join("Cargo.toml"), Vec::new());
    for (kind, target) in programs(package) {
        let name = format!("{kind} {}", target["name"]);
        if kind == "example" && target["test"] == false {
            // These take arguments. The store's integration tests call them.
            println!("released: {}: {name} builds", package.name);
            continue;
        }
        println!("released: {}: {name}", package.name);
        let artifact = artifacts.iter().find(|it| {
            it["manifest_path"].as_str() == manifest.to_str()
                && ["kind", "name"].iter().all(|key| it["target"][key] == target[key])
        });
        let executable = artifact.and_then(|it| it["executable"].as_str());
        let executable = executable.with_context(|| format!("cargo did not build {name}"))?;
        let command = |args: &[&str]| -> Command {
            let mut command = workspace::command(executable);
            command.current_dir(dir).env("CARGO_MANIFEST_DIR", dir).args(args);
            command
        };
        let mut others = command(&[]);
        if kind == "test" {
            others.args(["--quiet", "--exact"]);
            let list = String::from_utf8(workspace::output(&mut command(&["--list"]))?)?;
            let tests: Vec<_> = list.lines().filter_map(|it| it.strip_suffix(": test")).collect();
            for (_, test, wrong) in corrected.iter().filter(|it| tests.contains(&it.1)) {
                missing.remove(test);
                others.args(["--skip", test]);
                if passes(&mut command(&["--exact", test]))? {
                    findings.push(format!("`{test}` is listed as corrected, but passes"));
                } else {
                    println!("released: `{test}` fails, because it expects: {wrong}");
                }
            }
        }
        if !others.status()?.success() {
            findings.push(format!("{name} fails"));
        }
    }
    findings.extend(missing.iter().map(|it| format!("`{it}` is listed, but does not exist")));
    Ok(findings)
}

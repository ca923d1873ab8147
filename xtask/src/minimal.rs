//! `minimal`: type-checks the published crates with the lowest versions that they require.
//!
//! In the workspace, another crate or a feature can force a higher version, and so hide a
//! requirement that is too low. Each crate is therefore resolved as the only dependency of an
//! application, with all features, each feature and none. Indirect dependencies keep the versions
//! in our lock file where they can, because their own requirements are often too low.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde_json::Value;
use xtask::workspace::{self, Package};

/// The names and versions of third-party crates.
type Versions = BTreeSet<(String, String)>;

pub(crate) fn run() -> Result<()> {
    let home = workspace::root().join(workspace::scratch()).join("minimal");
    fs::create_dir_all(home.join("src"))?;
    fs::write(home.join("src/lib.rs"), "")?;
    let mut packages = workspace::packages()?;
    packages.retain(|it| it.is_published);
    // The check of an upper crate covers most of the crates below it.
    packages.sort_by_key(|it| Reverse(it.list("dependencies").len()));
    let (mut covered, mut reached) = (BTreeSet::new(), Versions::new());
    for package in &packages {
        for features in feature_sets(package) {
            let name = format!("{} with features {features:?}", package.name);
            let versions = resolve(&home, package, &features)
                .with_context(|| format!("cannot resolve {name}"))?;
            reached.extend(versions);
            let uses = uses(&home)?;
            if uses.is_subset(&covered) {
                continue;
            }
            covered.extend(uses);
            println!("minimal: {name}");
            check(&home).with_context(|| {
                format!("{name} does not build; raise the requirement at fault")
            })?;
        }
    }
    let findings = unreached(&packages, &reached);
    ensure!(findings.is_empty(), "{}", findings.join("\n"));
    println!("minimal: {} crates build with their lowest requirements", packages.len());
    Ok(())
}

fn feature_sets(package: &Package) -> Vec<Vec<&str>> {
    let mut sets = vec![package.features().collect()];
    sets.extend(package.features().map(|it| vec![it]));
    sets.push(Vec::new());
    sets.dedup();
    sets
}

/// Writes an application that uses `package`, and pins each direct dependency of our crates to the
/// lowest version that Cargo accepts. Returns those versions.
fn resolve(home: &Path, package: &Package, features: &[&str]) -> Result<Versions> {
    let mut manifest = format!(
        "package = {{ name = 'application', edition = '2024' }}\n\
         profile.dev = {{ debug = false, incremental = false }}\n\
         [workspace]\n\
         [dependencies]\n\
         {} = {{ path = '{}', default-features = false, features = {features:?} }}\n",
        package.name,
        package.dir.display()
    );
    fs::write(home.join("Cargo.toml"), &manifest)?;
    // `-Zdirect-minimal-versions` fails if another dependency requires a higher version.
    let mut lock = cargo(home, "generate-lockfile");
    workspace::run(lock.env("RUSTC_BOOTSTRAP", "1").arg("-Zminimal-versions"))?;
    let versions = direct_versions(&fs::read_to_string(home.join("Cargo.lock"))?);
    for (name, version) in &versions {
        writeln!(manifest, "{name} = {{ version = '={version}', default-features = false }}")?;
    }
    fs::write(home.join("Cargo.toml"), manifest)?;
    fs::copy(workspace::root().join("Cargo.lock"), home.join("Cargo.lock"))?;
    Ok(versions)
}

/// Returns the third-party crates that the path dependencies in a lock file use directly.
fn direct_versions(lock: &str) -> Versions {
    let (mut third_party, mut used) = (Versions::new(), BTreeSet::new());
    for entry in lock.split("[[package]]") {
        let strings: Vec<_> = entry.split('"').skip(1).step_by(2).collect();
        let [name, version, rest @ ..] = &strings[..] else { continue };
        if entry.contains("\nsource = ") {
            third_party.insert(((*name).into(), (*version).into()));
        } else {
            used.extend(rest.iter().copied());
        }
    }
    // A dependency includes its version only if the lock file has several.
    third_party.retain(|(name, version)| {
        used.contains(&**name) || used.contains(&*format!("{name} {version}"))
    });
    third_party
}

/// Returns each combination of one of our crates, an enabled feature and a dependency's version.
fn uses(home: &Path) -> Result<BTreeSet<String>> {
    let mut metadata = cargo(home, "metadata");
    metadata.args(["--format-version=1", "--filter-platform=host-tuple"]);
    let metadata: Value = serde_json::from_slice(&workspace::output(&mut metadata)?)?;
    let (graph, mut uses) = (&metadata["resolve"], BTreeSet::new());
    for node in graph["nodes"].as_array().context("cannot read the output of cargo metadata")? {
        let id = &node["id"];
        if *id != graph["root"] && id.as_str().is_some_and(|it| it.starts_with("path+")) {
            let list = |key| node[key].as_array().into_iter().flatten().chain([&Value::Null]);
            for feature in list("features") {
                uses.extend(list("dependencies").map(|it| format!("{id} {feature} {it}")));
            }
        }
    }
    Ok(uses)
}

/// Type-checks the application. Old macros cause warnings, so only a failure shows the output.
fn check(home: &Path) -> Result<()> {
    let mut check = cargo(home, "check");
    check.args(["--keep-going", "--message-format=short"]);
    let output = workspace::skip_host_c_libraries(&mut check)?.output()?;
    ensure!(output.status.success(), "\n{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Reports each requirement whose lowest version no application selects. Cargo skips a yanked
/// version, for example, but keeps it in an existing lock file.
fn unreached(packages: &[Package], reached: &Versions) -> Vec<String> {
    let mut findings = BTreeMap::new();
    let all = packages.iter().flat_map(|it| it.list("dependencies"));
    for dependency in all.filter(|it| it["kind"] != "dev" && it["path"].is_null()) {
        let [name, required] = ["name", "req"].map(|it| dependency[it].as_str().unwrap_or(""));
        let parts = required.trim_start_matches('^').split('.').chain(["0", "0"]);
        let lowest = parts.take(3).collect::<Vec<_>>().join(".");
        let found: Vec<_> = reached.iter().filter(|it| it.0 == name).map(|it| &it.1).collect();
        if !found.contains(&&lowest) {
            let finding =
                format!("{name} {required} resolves only to {found:?}; require the lowest");
            findings.insert((name, required), finding);
        }
    }
    findings.into_values().collect()
}

fn cargo(home: &Path, subcommand: &str) -> Command {
    let mut cargo = workspace::cargo();
    cargo.current_dir(home).env("CARGO_TARGET_DIR", home.join("target"));
    cargo.args([subcommand, "--quiet"]);
    cargo
}

#[test]
fn only_the_versions_that_our_crates_use_are_pinned() {
    let entry = |name, version, rest| {
        format!("[[package]]\nname = \"{name}\"\nversion = \"{version}\"\n{rest}\n")
    };
    let foreign = "source = \"registry\"\ndependencies = [\"indirect\"]";
    let lock = [
        entry("upper", "0.1.0", r#"dependencies = ["lower", "one", "two 2.0.0"]"#),
        entry("lower", "0.1.0", ""),
        entry("indirect", "1.0.0", foreign),
        entry("one", "1.0.0", foreign),
        entry("two", "1.0.0", foreign),
        entry("two", "2.0.0", foreign),
    ];
    let expected = [("one", "1.0.0"), ("two", "2.0.0")].map(|it| (it.0.into(), it.1.into()));
    assert_eq!(direct_versions(&lock.concat()), expected.into());
}

//! `layers`: checks that dependencies point down, that manifests are complete, and that the user
//! chooses the TLS provider.

use anyhow::{Result, bail};
use serde_json::Value;
use xtask::workspace::{self, Package};

/// Each library, lowest first, with the libraries directly below it. It may also use whatever those
/// may use. The executables may use any library. No storage crate may use `zerocopy-net`.
const LAYERS: &[(&str, &[&str])] = &[
    ("record-format", &[]),
    ("platform", &[]),
    ("metadata", &["record-format"]),
    ("sparse-index", &["platform", "record-format"]),
    ("key-index", &["record-format"]),
    ("segment", &["sparse-index"]),
    ("zerocopy-net", &["segment"]),
    ("recovery", &["metadata", "segment"]),
    ("node", &["recovery"]),
    ("validation", &["node"]),
    ("tasks", &["platform", "record-format"]),
    ("log", &["tasks", "validation"]),
    ("repair", &["log"]),
    ("log-manager", &["repair"]),
    ("cleaner", &["log-manager"]),
    ("replication", &["log-manager"]),
    ("tiered", &["log-manager"]),
    ("store", &["cleaner", "key-index", "tiered"]),
    ("auth", &[]),
    ("testkit", &[]),
    ("xtask", &[]),
    ("xtask-rig", &["xtask"]),
];

/// The CLI. Its library target exists for tests and tools.
const PROGRAM: &str = "alluvium";

/// The crates that may use any library. The runner and the rig in `xtask` use none.
const EXECUTABLES: [&str; 11] = [
    PROGRAM,
    "benches",
    "quickstart",
    "long-poll",
    "alluvium-broker",
    "xtask-bench",
    "xtask-checks",
    "xtask-frozen",
    "xtask-histories",
    "xtask-upgrades",
    "xtask-years",
];

/// Checks every crate and prints each violation.
pub(crate) fn run() -> Result<()> {
    let packages = workspace::packages()?;
    let mut findings = Vec::new();
    for package in &packages {
        check_dependencies(package, &mut findings);
        check_requirements(package, &packages, &mut findings);
        if package.is_default == package.dir.starts_with(workspace::root().join("xtask")) {
            let name = &package.name;
            findings
                .push(format!("{name}: `default-members` lists exactly the crates outside xtask"));
        }
        if package.is_published {
            check_manifest(package, &mut findings);
        }
    }
    check_store(&mut findings)?;
    check_tls_providers(&packages, &mut findings)?;
    for finding in &findings {
        println!("{finding}");
    }
    if !findings.is_empty() {
        bail!("{} manifest violations; see ARCHITECTURE.md and CONTRIBUTING.md", findings.len());
    }
    println!("layers: {} crates, dependencies point down", packages.len());
    Ok(())
}

/// Checks that no folder of the store names a higher one, or an item of the crate root.
fn check_store(findings: &mut Vec<String>) -> Result<()> {
    const FOLDERS: [&str; 6] = ["handles", "services", "commit", "log", "disk", "values"];
    let source = workspace::root().join("store/src");
    for (level, folder) in FOLDERS.iter().enumerate() {
        let mut paths = vec![source.join(folder), source.join(folder).with_extension("rs")];
        while let Some(path) = paths.pop() {
            if path.is_dir() {
                paths.extend(workspace::entries(&path)?);
            } else if !path.ends_with("tests.rs") {
                let text = fs_err::read_to_string(&path)?;
                let lines = text.lines().take_while(|it| *it != "mod tests {");
                let code = lines.filter(|it| !it.trim_start().starts_with("//"));
                let is_upward =
                    |used: &&str| !FOLDERS[level..].iter().any(|it| used.starts_with(it));
                let upward = code.flat_map(|it| it.split("crate::").skip(1)).filter(is_upward);
                findings.extend(
                    upward.map(|it| format!("{}: `crate::{it}` points up", path.display())),
                );
            }
        }
    }
    Ok(())
}

/// Checks that no published crate enables a rustls provider, except for a cloud bucket. With a
/// second provider, the application's own `ClientConfig::builder()` panics.
fn check_tls_providers(packages: &[Package], findings: &mut Vec<String>) -> Result<()> {
    const CLOUD: [&str; 4] = ["cloud", "s3", "gcs", "azure"];
    const PROVIDERS: [&str; 3] = ["ring", "aws_lc_rs", "custom-provider"];
    let mut tree = workspace::cargo();
    tree.args(["tree", "--quiet", "--edges=normal", "--prefix=none", "--format={p} {f}"]);
    for package @ Package { name, .. } in packages.iter().filter(|it| it.is_published) {
        let features = package.features().filter(|it| !CLOUD.contains(it));
        tree.args(["--package", name]).args(features.map(|it| format!("--features={name}/{it}")));
    }
    let text = String::from_utf8(workspace::output(&mut tree)?)?;
    let rustls = text.lines().filter(|it| it.starts_with("rustls "));
    if let Some(name) = rustls.flat_map(|it| it.split([' ', ','])).find(|it| PROVIDERS.contains(it))
    {
        findings.push(format!("a library enables rustls's `{name}`; only a cloud feature may"));
    }
    Ok(())
}

fn check_dependencies(package: &Package, findings: &mut Vec<String>) {
    let name = &package.name;
    if EXECUTABLES.contains(&name.as_str()) {
        return;
    }
    let short = |name: &str| name.trim_start_matches("alluvium-").to_owned();
    if LAYERS.iter().all(|(of, _)| *of != short(name)) {
        findings.push(format!("{name}: has no layer; give it one in xtask/src/layers.rs"));
    }
    let is_test_helper = |it: &Value| it["name"] == "testkit" && it["kind"] == "dev";
    let ours = package
        .list("dependencies")
        .iter()
        .filter(|it| !it["path"].is_null() && !is_test_helper(it));
    for dependency in ours.filter_map(|it| it["name"].as_str()) {
        if !is_above(&short(name), &short(dependency)) {
            findings.push(format!("{name}: must not depend on {dependency}"));
        }
    }
}

/// A lower requirement would let Cargo choose a version without the items that the crate uses.
fn check_requirements(package: &Package, all: &[Package], findings: &mut Vec<String>) {
    for dependency in package.list("dependencies") {
        let ours = all.iter().find(|it| it.is_published && dependency["name"] == it.name);
        if let Some(lower) = ours.filter(|it| dependency["req"] != format!("^{}", it.version)) {
            findings
                .push(format!("{}: must require {} {}", package.name, lower.name, lower.version));
        }
    }
}

fn is_above(upper: &str, lower: &str) -> bool {
    let below = LAYERS.iter().filter(|(of, _)| *of == upper).flat_map(|(_, below)| *below);
    below.into_iter().any(|next| *next == lower || is_above(next, lower))
}

fn check_manifest(package: &Package, findings: &mut Vec<String>) {
    let Package { name, json, .. } = package;
    let text = std::fs::read_to_string(package.dir.join("Cargo.toml")).unwrap_or_default();
    let mut demand = |met: bool, what: &str| {
        if !met {
            findings.push(format!("{name}: {what}"));
        }
    };
    demand(
        json["description"].as_str().is_some_and(|text| text.ends_with('.')),
        "description: one sentence",
    );
    demand(json["readme"] == "README.md", "readme = \"README.md\"");
    demand(json["license"].is_string(), "license.workspace = true");
    demand(json["rust_version"].is_string(), "rust-version.workspace = true");
    demand((1..=5).contains(&package.list("keywords").len()), "keywords: one to five");
    demand((1..=5).contains(&package.list("categories").len()), "categories: one to five");
    demand(text.lines().any(|line| line.starts_with("include = ")), "include = [...]");
    demand(text.contains("[lints]\nworkspace = true"), "[lints] workspace = true");
    demand(text.contains("[package.metadata.docs.rs]"), "[package.metadata.docs.rs] all-features");
    demand(package.dir.join("README.md").is_file(), "has no README.md");
    demand(package.dir.join("CHANGELOG.md").is_file(), "has no CHANGELOG.md");
}

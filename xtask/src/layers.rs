//! `layers`: checks that dependencies point down, that libraries stay small, and that manifests are
//! complete.

use anyhow::{Result, bail};

use crate::workspace::{self, Package};

/// Each library, lowest first, with the libraries directly below it. It may also use whatever those
/// may use. The executables may use any library. No storage crate may use `zerocopy-net`.
const LAYERS: &[(&str, &[&str])] = &[
    ("record-format", &[]),
    ("platform", &[]),
    ("metadata", &["record-format"]),
    ("sparse-index", &["platform", "record-format"]),
    ("segment", &["sparse-index"]),
    ("zerocopy-net", &["segment"]),
    ("recovery", &["metadata", "segment"]),
    ("node", &["recovery"]),
    ("validation", &["node"]),
    ("log", &["validation"]),
    ("repair", &["log"]),
    ("log-manager", &["repair"]),
    ("cleaner", &["log-manager"]),
    ("replication", &["log-manager"]),
    ("tiered", &["log-manager"]),
    ("store", &["cleaner", "tiered"]),
];

/// The CLI. Its library target exists for tests and tools.
const PROGRAM: &str = "alluvium";

const EXECUTABLES: [&str; 3] = [PROGRAM, "alluvium-broker", "xtask"];

/// The limit on the lines under a library's `src`.
const MAX_LINES: usize = 12_000;

/// The limit on a library's required third-party dependencies.
const MAX_EXTERNAL: usize = 10;

/// Checks every crate and prints each violation.
pub(crate) fn run() -> Result<()> {
    let packages = workspace::packages()?;
    let mut findings = Vec::new();
    for package in &packages {
        check_dependencies(package, &mut findings)?;
        if package.is_published() {
            check_manifest(package, &mut findings);
        }
    }
    for finding in &findings {
        println!("{finding}");
    }
    if !findings.is_empty() {
        bail!("{} manifest violations; see ARCHITECTURE.md for the layers", findings.len());
    }
    println!("layers: {} crates, all dependencies point down", packages.len());
    Ok(())
}

fn check_dependencies(package: &Package, findings: &mut Vec<String>) -> Result<()> {
    let name = &package.name;
    if EXECUTABLES.contains(&name.as_str()) {
        return Ok(());
    }
    let short = |name: &str| name.trim_start_matches("alluvium-").to_owned();
    if LAYERS.iter().all(|(of, _)| *of != short(name)) {
        findings.push(format!("{name}: has no layer; give it one in xtask/src/layers.rs"));
    }
    for dependency in package.dependencies.iter().filter(|dependency| dependency.path.is_some()) {
        if !is_above(&short(name), &short(&dependency.name)) {
            findings.push(format!("{name}: must not depend on {}", dependency.name));
        }
    }
    let (sources, mut lines) = (package.dir().join("src"), 0);
    for path in workspace::files()?.iter().map(|path| workspace::root().join(path)) {
        if path.starts_with(&sources) {
            lines += std::fs::read_to_string(path)?.lines().count();
        }
    }
    if lines > MAX_LINES {
        findings.push(format!("{name}: {lines} lines exceed the limit of {MAX_LINES}; split it"));
    }
    Ok(())
}

fn is_above(upper: &str, lower: &str) -> bool {
    let below = LAYERS.iter().filter(|(of, _)| *of == upper).flat_map(|(_, below)| *below);
    below.into_iter().any(|next| *next == lower || is_above(next, lower))
}

fn check_manifest(package: &Package, findings: &mut Vec<String>) {
    let name = &package.name;
    let text = std::fs::read_to_string(&package.manifest_path).unwrap_or_default();
    let mut demand = |met: bool, what: &str| {
        if !met {
            findings.push(format!("{name}: {what}"));
        }
    };
    demand(
        package.description.as_ref().is_some_and(|text| text.ends_with('.')),
        "description: one sentence",
    );
    demand(package.readme.as_deref() == Some("README.md"), "readme = \"README.md\"");
    demand(package.license.is_some(), "license.workspace = true");
    demand(package.rust_version.is_some(), "rust-version.workspace = true");
    demand((1..=5).contains(&package.keywords.len()), "keywords: one to five");
    demand((1..=5).contains(&package.categories.len()), "categories: one to five");
    demand(text.lines().any(|line| line.starts_with("include = ")), "include = [...]");
    demand(text.contains("[lints]\nworkspace = true"), "[lints] workspace = true");
    demand(text.contains("[package.metadata.docs.rs]"), "[package.metadata.docs.rs] all-features");
    demand(package.dir().join("README.md").is_file(), "has no README.md");
    demand(package.dir().join("CHANGELOG.md").is_file(), "has no CHANGELOG.md");
    let external = package.dependencies.iter().filter(|dependency| {
        dependency.path.is_none() && !dependency.optional && dependency.kind.is_none()
    });
    let count = external.count();
    let is_library = package.name != PROGRAM;
    demand(
        !is_library || count <= MAX_EXTERNAL,
        &format!("{count} external dependencies, at most {MAX_EXTERNAL}"),
    );
}

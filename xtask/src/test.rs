//! `test`: runs the groups of tests that the gate and the campaigns consist of.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use xtask::{flags, workspace};

/// The variables that seed the property tests, the store's model test and the simulation.
pub(crate) const SEED_VARIABLES: [&str; 3] = ["PROPTEST_RNG_SEED", "MODEL_SEED", "SIMULATION_SEED"];

/// Runs one group.
pub(crate) fn run(flags: &flags::Test) -> Result<()> {
    let seed = flags.seed.unwrap_or(1).to_string();
    let run = |cargo: &mut Command, args: &[&str]| {
        cargo.arg("--no-fail-fast").args(args);
        workspace::run(cargo.envs(SEED_VARIABLES.map(|name| (name, &seed))))
    };
    let cargo_test = |args: &[&str]| run(workspace::cargo().args(["test", "--quiet"]), args);
    match flags.group.as_deref().unwrap_or("product") {
        "product" => cargo_test(&[]),
        "cloud" => run(&mut workspace::cargo_with_all_features("test")?, &["--test=cloud"]),
        // `packaged` runs the doctests with all features.
        "all-features" => {
            // With `TMPDIR` set, the tests that `cargo test` runs on tmpfs also run on a disk.
            let mut cargo = workspace::cargo_with_all_features("test")?;
            let additive = run(cargo.env("TMPDIR", std::env::temp_dir()), &["--tests"]);
            // Only record-format calls the LZ4 decoder that the remaining feature replaces.
            let codecs = ["--package=alluvium-record-format", "--all-features", "--tests"];
            additive.and(cargo_test(&codecs))
        }
        "build" => {
            let args = ["build", "--quiet", "--workspace", "--tests", "--example=quickstart"];
            let programs =
                ["checks", "frozen", "histories", "years"].map(|it| format!("--bin=xtask-{it}"));
            workspace::run(workspace::cargo().args(args).args(programs))
        }
        "tools" => tools(),
        "random" => {
            let filters = random_modules()?;
            let filters = filters.iter().map(String::as_str);
            cargo_test(&["--tests", "--"].into_iter().chain(filters).collect::<Vec<_>>())?;
            println!("test: the property and model tests passed; seed {seed}");
            Ok(())
        }
        other => bail!(
            "unknown group `{other}`; the groups are product, build, tools, cloud, random and \
             all-features"
        ),
    }
}

/// Runs the tests of the crates under `xtask`.
fn tools() -> Result<()> {
    for (manifest, executable) in tool_executables()? {
        let dir = manifest.parent().context("a manifest has no directory")?;
        workspace::run(workspace::command(executable).current_dir(dir).arg("--quiet"))?;
    }
    // This separate workspace checks the published figures against the saved results.
    let mut report = workspace::cargo();
    report.args(["test", "--quiet", "--manifest-path=xtask/report/Cargo.toml", "--target-dir"]);
    workspace::run(report.arg(workspace::target().join("report")))
}

/// Returns the [`executables`] of the crates under `xtask`.
pub(crate) fn tool_executables() -> Result<Vec<(PathBuf, PathBuf)>> {
    // A subset of the workspace would select other features and be recompiled.
    let args = ["test", "--quiet", "--workspace", "--tests"];
    let mut all = executables(workspace::cargo().args(args))?;
    all.retain(|(manifest, _)| manifest.starts_with(workspace::root().join("xtask")));
    Ok(all)
}

/// Builds the executables of a `cargo test` command, and returns each with its manifest.
pub(crate) fn executables(cargo: &mut Command) -> Result<Vec<(PathBuf, PathBuf)>> {
    workspace::test_executables(
        cargo.args(["--no-run", "--message-format=json-render-diagnostics"]),
    )
}

/// Returns whether a source file has tests that depend on a seed.
fn is_seeded(path: &Path, text: &str) -> bool {
    let reads_seed = SEED_VARIABLES.iter().any(|name| text.contains(&format!("\"{name}\"")));
    !path.starts_with("xtask") && (reads_seed || text.contains("proptest!"))
}

/// Returns a name filter for each module whose tests depend on a seed.
fn random_modules() -> Result<Vec<String>> {
    let mut filters = Vec::new();
    for path in workspace::files()?.iter().filter(|it| workspace::has_extension(it, &["rs"])) {
        if is_seeded(path, &fs::read_to_string(workspace::root().join(path))?) {
            let filter = module_filter(&path.to_string_lossy());
            filters.push(filter.with_context(|| {
                format!("{}: put seeded tests in a module under src or tests/it", path.display())
            })?);
        }
    }
    ensure!(!filters.is_empty(), "found no seeded test");
    Ok(filters)
}

fn module_filter(path: &str) -> Option<String> {
    let (_, file) = path.split_once("/src/").or_else(|| path.split_once("/tests/it/"))?;
    let module = file.strip_suffix(".rs").filter(|it| !matches!(*it, "lib" | "main"))?;
    Some(format!("{}::", module.replace('/', "::")))
}

/// Otherwise the gate compiles the affected crates and their tests twice.
#[test]
fn the_tooling_enables_no_feature_that_the_product_tests_lack() {
    let features = |selection: &[&str]| {
        let mut tree = workspace::cargo();
        tree.args(["tree", "--prefix=none", "--format={p} {f}"]).args(selection);
        let text = String::from_utf8(workspace::output(&mut tree).unwrap()).unwrap();
        text.lines().map(|it| it.replace(" (*)", "")).collect::<std::collections::BTreeSet<_>>()
    };
    let changed = &features(&[]) - &features(&["--workspace"]);
    assert!(
        changed.is_empty(),
        "enable the tooling's features of {changed:?} in broker/Cargo.toml"
    );
}

/// A dev-dependency of a crate with tests is compiled even if no test uses it.
#[test]
fn the_product_tests_compile_no_benchmark_library_or_model_checker() {
    let mut tree = workspace::cargo();
    tree.args(["tree", "--workspace", "--exclude=benches", "--prefix=none"]);
    let text = String::from_utf8(workspace::output(&mut tree).unwrap()).unwrap();
    for name in ["criterion ", "loom ", "shuttle "] {
        assert!(!text.lines().any(|it| it.starts_with(name)), "`cargo test` compiles {name}");
    }
}

#[test]
fn the_random_group_has_the_property_tests_and_the_models() {
    let filters = random_modules().unwrap();
    for module in ["varint::tests::", "codec::prop_codec::", "model::", "simulation::"] {
        assert!(filters.iter().any(|it| it == module), "{module} is not in {filters:?}");
    }
}

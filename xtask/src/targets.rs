//! `msrv` and `targets`: check the libraries with their oldest compiler, and for other machines.

use std::process::Command;

use anyhow::{Result, ensure};
use xtask::tools::Tool;
use xtask::workspace;

const AARCH64: &str = "aarch64-unknown-linux-gnu";

/// Builds every library with all features, with the compiler that its manifest names.
pub(crate) fn msrv() -> Result<()> {
    let mut build = cargo_with(Tool::OldestRust, "build")?;
    let is_library = |it: &workspace::Package| it.is_published && it.name != "alluvium";
    for package in workspace::packages()?.into_iter().filter(is_library) {
        let declared = format!("rust-{}", package.json["rust_version"].as_str().unwrap_or(""));
        ensure!(declared == Tool::OldestRust.name(), "{} declares {declared}", package.name);
        build.args(["--package", &package.name]);
    }
    workspace::run(workspace::skip_host_c_libraries(build.args([
        "--lib",
        "--all-features",
        "--profile",
        "quick",
    ]))?)
}

/// Type-checks record-format for wasm32 and Windows, and tests the lower crates on aarch64.
pub(crate) fn run() -> Result<()> {
    for target in ["wasm32-unknown-unknown", "x86_64-pc-windows-msvc"] {
        let mut check = cargo_with(Tool::CrossRust, "check")?;
        check.args(["--package", "alluvium-record-format", "--target", target]);
        // zstd needs the target's C compiler.
        workspace::run(check.args(["--features", "bytes,serde,gzip,snappy,lz4"]))?;
    }
    let mut test = on_aarch64("test")?;
    for name in ["record-format", "sparse-index", "segment"] {
        test.args(["--package", &format!("alluvium-{name}")]);
    }
    workspace::run(test.args(["--tests", "--no-fail-fast"]))?;

    let dir = workspace::scratch().join("aarch64-quickstart");
    workspace::empty_dir(&dir)?;
    let mut run = on_aarch64("run")?;
    run.current_dir(dir).arg("--manifest-path").arg(workspace::root().join("Cargo.toml"));
    let printed = String::from_utf8(workspace::output(run.args(["--package", "quickstart"]))?)?;
    ensure!(printed.contains("sent 500 batches"), "the quickstart printed: {printed}");
    println!(
        "targets: wasm32 and Windows type-check; the tests and the quickstart pass on aarch64"
    );
    Ok(())
}

fn on_aarch64(subcommand: &str) -> Result<Command> {
    Tool::Aarch64.missing().map_or(Ok(()), |reason| Err(anyhow::anyhow!(reason)))?;
    let mut cargo = cargo_with(Tool::CrossRust, subcommand)?;
    cargo.args(["--target", AARCH64, "--ignore-rust-version"]).envs([
        ("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", "aarch64-linux-gnu-gcc"),
        ("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER", "qemu-aarch64"),
        ("QEMU_LD_PREFIX", "/usr/aarch64-linux-gnu"),
        // A test starts its child processes through the emulator too.
        ("TESTKIT_RUNNER", "qemu-aarch64"),
    ]);
    Ok(cargo)
}

fn cargo_with(compiler: Tool, subcommand: &str) -> Result<Command> {
    compiler.missing().map_or(Ok(()), |reason| Err(anyhow::anyhow!(reason)))?;
    let mut cargo = workspace::cargo();
    cargo.env("RUSTC", compiler.rustc()).args([subcommand, "--quiet", "--target-dir"]);
    cargo.arg(workspace::scratch().join(compiler.name()));
    Ok(cargo)
}

//! `features`: checks that each feature builds alone, and record-format without `std`.

use anyhow::{Result, bail};
use xtask::tools::Tool;
use xtask::workspace;

/// Checks every product crate with no features, its defaults and each single feature, using
/// `cargo hack`. `lint` covers all features together.
pub(crate) fn run() -> Result<()> {
    if let Some(reason) = Tool::Hack.missing() {
        bail!("{reason}");
    }
    let mut hack = workspace::cargo();
    hack.args(["hack", "check", "--workspace", "--each-feature"]);
    let tooling = workspace::packages()?.into_iter().filter(|it| !it.is_default);
    hack.args(tooling.map(|it| format!("--exclude={}", it.name)));
    // The other crates only forward the cloud features, and each would recompile the HTTP client.
    hack.args(["--exclude-features", "cloud,s3,gcs,azure"]);
    // Each set of features would compile the C libraries again.
    workspace::skip_host_c_libraries(&mut hack)?;
    workspace::run(hack.args(["--exclude-all-features", "--quiet"]))?;
    for feature in ["s3", "gcs", "azure"] {
        let check = ["check", "--quiet", "--package", "alluvium-tiered", "--features", feature];
        workspace::run(workspace::skip_host_c_libraries(workspace::cargo().args(check))?)?;
    }
    without_std()?;
    without_codecs()
}

/// Builds a crate with its own panic handler, which conflicts if record-format links `std`.
fn without_std() -> Result<()> {
    let mut build = workspace::cargo();
    build.args(["build", "--quiet", "--manifest-path", "xtask/no-std/Cargo.toml"]);
    build.arg("--target-dir").arg(workspace::scratch().join("no-std"));
    workspace::run(&mut build)
}

/// Runs a program whose build has no codec. In the workspace, the tests enable them all.
fn without_codecs() -> Result<()> {
    let mut run = workspace::cargo();
    run.args(["run", "--quiet", "--manifest-path", "xtask/no-codecs/Cargo.toml"]);
    workspace::run(run.arg("--target-dir").arg(workspace::scratch().join("no-std")))
}

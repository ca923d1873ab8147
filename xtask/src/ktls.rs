//! `ktls`: runs the TLS tests on Debian kernels under QEMU, without a network device.

mod debian;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use xtask::workspace::{self, command};

/// Debian suites, and the value of `ALLUVIUM_KTLS` that tells the tests what their kernel supports.
const KERNELS: [(&str, &str); 2] = [("trixie-backports", "key-update"), ("bookworm", "fixed-key")];

const QEMU: &str = "qemu-system-x86_64";

/// Runs the tests on a kernel with key updates and on one without.
pub(crate) fn run() -> Result<()> {
    ensure!(
        cfg!(target_arch = "x86_64") && [QEMU, "apt-get", "xz"].into_iter().all(workspace::has),
        "`ktls` requires x86-64 Debian with the packages qemu-system-x86 and xz-utils"
    );
    let dir = workspace::scratch().join("ktls");
    let tests = build_tests()?;
    let busybox = debian::busybox(&dir)?;
    for (suite, support) in KERNELS {
        let kernel = debian::kernel(&dir, suite)?;
        let mut pack = command("bash");
        pack.arg(workspace::root().join("xtask/src/ktls/initramfs.sh")).args(&tests);
        pack.env("BUSYBOX", &busybox).env("KERNEL", &kernel);
        workspace::empty_dir(&dir.join("root"))?;
        let initramfs = dir.join("initramfs");
        workspace::run(pack.current_dir(dir.join("root")).stdout(fs::File::create(&initramfs)?))?;
        boot(&kernel, &initramfs, support).with_context(|| format!("on the kernel of {suite}"))?;
    }
    Ok(())
}

/// Builds the integration tests of `zerocopy-net` and the broker, and returns their paths.
fn build_tests() -> Result<Vec<PathBuf>> {
    let mut cargo = workspace::cargo();
    // Selecting the whole workspace reuses the executables of the `test` stage.
    cargo.args(["test", "--workspace", "--all-features"]);
    cargo.args(["--test", "it", "--no-run", "--message-format", "json-render-diagnostics"]);
    let manifests = ["zerocopy-net/Cargo.toml", "broker/Cargo.toml"];
    let mut tests = workspace::test_executables(&mut cargo)?;
    tests.retain(|it| manifests.iter().any(|manifest| it.0.ends_with(manifest)));
    let tests: Vec<_> = tests.into_iter().map(|it| it.1).collect();
    ensure!(tests.len() == 2, "expected two test executables, found {tests:?}");
    Ok(tests)
}

fn boot(kernel: &Path, initramfs: &Path, support: &str) -> Result<()> {
    let image = initramfs.with_file_name("vmlinuz");
    let log = kernel.with_extension("log");
    let mut qemu = command("timeout");
    qemu.args(["--foreground", "300", QEMU, "-accel", "tcg", "-cpu", "Westmere", "-m", "768"]);
    qemu.args([
        "-nodefaults",
        "-nic",
        "none",
        "-display",
        "none",
        "-serial",
        "stdio",
        "-no-reboot",
    ]);
    qemu.arg("-kernel").arg(image).arg("-initrd").arg(initramfs).arg("-append");
    qemu.arg(format!(
        "console=ttyS0 quiet panic=-1 no_timer_check cryptomgr.notests ALLUVIUM_KTLS={support}"
    ));
    let exited = workspace::run(qemu.stdout(fs::File::create(&log)?));
    let console = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
    print!("{console}");
    exited?;
    ensure!(console.contains("ktls: passed"), "the tests failed; see {}", log.display());
    Ok(())
}

//! Downloads and unpacks Debian packages with a private apt state. Nothing is installed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use xtask::workspace::{self, command};

/// Returns the path of a statically linked `busybox`.
pub(super) fn busybox(dir: &Path) -> Result<PathBuf> {
    let unpacked = dir.join("busybox");
    if !unpacked.exists() {
        Apt::update(dir, "bookworm")?.unpack(&["busybox-static"], &unpacked)?;
    }
    Ok(unpacked.join("bin/busybox"))
}

/// Returns a directory with the files of the suite's current cloud kernel.
pub(super) fn kernel(dir: &Path, suite: &str) -> Result<PathBuf> {
    let unpacked = dir.join(suite);
    if !unpacked.exists() {
        let apt = Apt::update(dir, suite)?;
        let mut depends = apt.command("apt-cache");
        depends.args(["depends", "--recurse", "--important", "linux-image-cloud-amd64"]);
        let listed = String::from_utf8(workspace::output(&mut depends)?)?;
        // Recent kernels have separate packages for the image and the modules.
        let is_kernel = |line: &&str| line.starts_with("linux-") && line.ends_with("-cloud-amd64");
        apt.unpack(&listed.lines().filter(is_kernel).collect::<Vec<_>>(), &unpacked)?;
    }
    Ok(unpacked)
}

/// The directory that holds the apt state of one suite.
struct Apt(PathBuf);

impl Apt {
    /// Fetches the suite's signed package list from the host's Debian mirror.
    fn update(dir: &Path, suite: &str) -> Result<Self> {
        const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
        let mut targets = command("apt-get");
        targets.args(["indextargets", "--format", "$(REPO_URI)", "Label: Debian"]);
        let mirrors = String::from_utf8(workspace::output(&mut targets)?)?;
        let mirror = mirrors.lines().next().context("no Debian mirror; run `apt-get update`")?;
        let apt = Self(dir.join(format!("apt-{suite}")));
        fs::create_dir_all(apt.0.join("lists/partial"))?;
        let source = format!("deb [signed-by={KEYRING} target=Packages] {mirror} {suite} main\n");
        fs::write(apt.0.join("sources.list"), source)?;
        workspace::run(apt.command("apt-get").args(["update", "--error-on=any"]))?;
        Ok(apt)
    }

    /// Unpacks the packages into `target`, which appears only once it is complete.
    #[expect(clippy::disallowed_methods, reason = "a download cache need not be durable")]
    fn unpack(&self, packages: &[&str], target: &Path) -> Result<()> {
        let downloads = self.0.join("downloads");
        workspace::empty_dir(&downloads)?;
        workspace::run(
            self.command("apt-get").arg("download").args(packages).current_dir(&downloads),
        )?;
        let files = downloads.join("files");
        for package in workspace::entries(&downloads)? {
            workspace::run(command("dpkg-deb").arg("--extract").arg(package).arg(&files))?;
        }
        Ok(fs::rename(files, target)?)
    }

    fn command(&self, program: &str) -> Command {
        let mut apt = command(program);
        apt.args(["-q", "-oDir::Etc::SourceParts=-", "-oDir::State::Status=/dev/null"]);
        for (key, name) in
            [("Etc::SourceList", "sources.list"), ("State::Lists", "lists"), ("Cache", "")]
        {
            apt.arg(format!("-oDir::{key}={}", self.0.join(name).display()));
        }
        apt
    }
}

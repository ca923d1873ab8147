//! The tools and privileges that tasks need besides the Rust toolchain.

use std::env;
use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::Result;

use crate::workspace;

/// The file systems of the `power-cut` task.
pub const FILE_SYSTEMS: [&str; 2] = ["ext4", "xfs"];

/// The target of the `macos` task.
pub const MACOS: &str = "aarch64-apple-darwin";

/// An external tool or a privilege. `.ci/install` installs the tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tool {
    /// QEMU and a C compiler for aarch64.
    Aarch64,
    /// Checks the GitHub workflows.
    Actionlint,
    /// A compiler with the standard libraries for aarch64, wasm32 and Windows.
    CrossRust,
    /// Compiles libFuzzer.
    Cxx,
    /// Checks dependency licences, sources and duplicates.
    Deny,
    /// [`LoopDisks`](Self::LoopDisks), Btrfs, exFAT and FUSE.
    FileSystems,
    Go,
    /// Builds each feature alone.
    Hack,
    Java,
    Kcat,
    /// ext4 and XFS on a loop device.
    LoopDisks,
    /// The standard library for [`MACOS`].
    MacosTarget,
    /// Fetches Kafka's jars.
    Maven,
    /// Runs mutation tests.
    Mutants,
    Npm,
    /// The oldest compiler that the libraries support.
    OldestRust,
    /// Checks and tests Prometheus rules.
    Promtool,
    Python,
    /// The privileges to change file owners and to mount.
    Root,
    Strace,
    /// Formats TOML files.
    Taplo,
    /// Checks spelling.
    Typos,
}

impl Tool {
    /// Returns the name in `.ci/install`, which is the executable's name if there is one.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Aarch64 => "aarch64",
            Self::Actionlint => "actionlint",
            Self::CrossRust => "rust-cross",
            Self::Cxx => "c++",
            Self::Deny => "cargo-deny",
            Self::FileSystems => "file-systems",
            Self::Go => "go",
            Self::Hack => "cargo-hack",
            Self::Java => "javac",
            Self::Kcat => "kcat",
            Self::LoopDisks => "mkfs",
            Self::MacosTarget => MACOS,
            Self::Maven => "mvn",
            Self::Mutants => "cargo-mutants",
            Self::Npm => "npm",
            Self::OldestRust => "rust-1.89",
            Self::Promtool => "promtool",
            Self::Python => "python3",
            Self::Root => "root",
            Self::Strace => "strace",
            Self::Taplo => "taplo",
            Self::Typos => "typos",
        }
    }

    /// Returns the reason why the tool is unusable, if it is.
    pub fn missing(self) -> Option<String> {
        let is_present = match self {
            Self::Aarch64 => {
                ["qemu-aarch64", "aarch64-linux-gnu-gcc"].into_iter().all(workspace::has)
            }
            Self::CrossRust | Self::OldestRust => self.rustc().exists(),
            Self::Cxx => return missing_for_fuzzing(),
            Self::FileSystems if missing_for_power_cuts().is_some() => {
                return missing_for_power_cuts();
            }
            Self::FileSystems => ["mkfs.btrfs", "mkfs.exfat", "mount.exfat-fuse", "bindfs"]
                .into_iter()
                .all(workspace::has),
            Self::LoopDisks => return missing_for_power_cuts(),
            Self::Root => return missing_privileges(),
            Self::Strace => return missing_for_tracing(),
            Self::MacosTarget => {
                let libraries = output("rustc", &["--print", "target-libdir", "--target", MACOS]);
                macos_rustc().is_some() || libraries.is_some_and(|it| PathBuf::from(it).is_dir())
            }
            Self::Maven if env::var_os("KAFKA_LIBS").is_some() => true,
            Self::Python => output("python3", &["-c", "import ensurepip"]).is_some(),
            _ => workspace::has(self.name()),
        };
        let (name, dir) = (self.name(), workspace::tools());
        (!is_present).then(|| {
            format!("{name} not found; install it with `.ci/install {name} {}`", dir.display())
        })
    }

    /// Returns the path of the compiler that this tool installs.
    pub fn rustc(self) -> PathBuf {
        workspace::tools().join(self.name()).join("bin/rustc")
    }

    /// Installs the tool if it is missing.
    pub fn install(self) -> Result<()> {
        if self == Self::Root || self.missing().is_none() {
            return Ok(());
        }
        println!("installing {}", self.name());
        let mut bash = workspace::command("bash");
        workspace::run(bash.args([".ci/install", self.name()]).arg(workspace::tools()))
    }
}

/// Returns the compiler for [`MACOS`], unless that is the default compiler.
pub fn macos_rustc() -> Option<PathBuf> {
    let installed = Some(Tool::MacosTarget.rustc()).filter(|it| it.exists());
    env::var_os("MACOS_RUSTC").map(PathBuf::from).or(installed)
}

/// Returns the reason why tracing is unavailable, if it is.
pub fn missing_for_tracing() -> Option<String> {
    let traced = output("strace", &["-o", "/dev/null", "true"]);
    traced.is_none().then(|| "needs strace, and permission to trace a child process".to_owned())
}

/// Returns the reason why the fuzz targets cannot be built, if any.
pub fn missing_for_fuzzing() -> Option<String> {
    if !cfg!(all(target_arch = "x86_64", target_os = "linux")) {
        return Some("needs Linux on x86-64, for the sanitizer".into());
    }
    (!workspace::has("c++"))
        .then(|| "needs a C++ compiler: libFuzzer is built from source".to_owned())
}

/// Returns the reason if this machine cannot simulate power cuts.
pub fn missing_for_power_cuts() -> Option<String> {
    let programs = ["mkfs.ext4", "mkfs.xfs", "xfs_io", "unshare", "losetup"];
    if let Some(program) = programs.into_iter().find(|program| !workspace::has(program)) {
        return Some(format!("needs {program}; install e2fsprogs, xfsprogs and util-linux"));
    }
    if let Some(reason) = missing_privileges() {
        return Some(reason);
    }
    if output("losetup", &["--find"]).is_none_or(|device| File::open(device).is_err()) {
        return Some("needs a free loop device".into());
    }
    let loaded = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    let is_supported = |name: &str| {
        loaded.split_whitespace().any(|word| word == name)
            || output("modprobe", &["--dry-run", name]).is_some()
    };
    let unsupported = FILE_SYSTEMS.into_iter().find(|name| !is_supported(name));
    unsupported.map(|name| format!("needs a kernel with {name}"))
}

fn missing_privileges() -> Option<String> {
    if output("id", &["-u"]).is_none_or(|id| id != "0") {
        return Some("needs root".into());
    }
    let unshared = output("unshare", &["--mount", "true"]);
    unshared.is_none().then(|| "needs permission to create a mount namespace".into())
}

/// Returns the trimmed output of a program, or `None` if it fails.
fn output(program: &str, args: &[&str]) -> Option<String> {
    let output = workspace::command(program).args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

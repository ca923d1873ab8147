//! Installs the test clients under `target/`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::Kafka;

/// The codecs that each client writes and reads.
pub(super) const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// The test cases that each client program implements.
pub(super) const CASES: [&str; 8] = [
    "seek",
    "timestamps",
    "limits_below_a_batch",
    "large_records",
    "long_poll",
    "idempotence",
    "delete_records",
    "admin",
];

/// Every client, with its unsupported cases and the reasons.
pub(super) const LISTED: [Listed; 8] = [
    Listed { name: "librdkafka", lacks: &[] },
    Listed { name: "kafka-python", lacks: &[] },
    Listed { name: "aiokafka", lacks: &[] },
    Listed { name: "kafka-clients", lacks: &[] },
    FRANZ_GO,
    Listed {
        name: "kafka-go",
        lacks: &[
            ("idempotence", "its writer is not idempotent"),
            ("delete_records", "it has no such call"),
        ],
    },
    Listed { name: "kafkajs", lacks: &[] },
    Listed {
        name: "kcat",
        lacks: &[("delete_records", "it has no admin calls"), ("admin", "it has no admin calls")],
    },
];

const FRANZ_GO: Listed = Listed { name: "franz-go", lacks: &[] };

/// A client in the test matrix.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listed {
    pub(super) name: &'static str,
    pub(super) lacks: &'static [(&'static str, &'static str)],
}

impl Listed {
    /// Returns the cases that the client supports.
    pub(super) fn cases(&self) -> impl Iterator<Item = &'static str> {
        CASES.into_iter().filter(|case| self.lacks.iter().all(|(lacking, _)| lacking != case))
    }
}

/// An installed client.
#[derive(Debug)]
pub(super) struct Installed {
    pub(super) listed: Listed,
    /// The program and its first arguments.
    line: Vec<String>,
    dir: PathBuf,
}

impl Installed {
    /// Installs any missing clients and returns all of them.
    ///
    /// # Errors
    ///
    /// Fails if a client cannot be installed.
    pub(super) fn all(kafka: &Kafka) -> Result<Vec<Self>> {
        LISTED.into_iter().map(|listed| Self::new(kafka, listed)).collect()
    }

    /// Installs a client once per process, because concurrent clusters share the files.
    ///
    /// # Errors
    ///
    /// Fails if the client cannot be installed.
    pub(super) fn new(kafka: &Kafka, listed: Listed) -> Result<Self> {
        static LINES: Mutex<BTreeMap<&str, Vec<String>>> = Mutex::new(BTreeMap::new());
        let (mut lines, dir) = (LINES.lock().expect("no installation panics"), scratch());
        if let Some(line) = lines.get(listed.name) {
            return Ok(Self { listed, line: line.clone(), dir });
        }
        fs::create_dir_all(&dir)?;
        let line = match listed.name {
            "librdkafka" => python(&dir, "librdkafka.py"),
            "kafka-python" => python(&dir, "kafka_python.py"),
            "aiokafka" => python(&dir, "aiokafka_client.py"),
            "kafka-clients" => java(&dir, kafka),
            "franz-go" | "kafka-go" => go(&dir, listed.name),
            "kafkajs" => js(&dir),
            _ => kcat(),
        };
        let line = line.with_context(|| format!("cannot install {}", listed.name))?;
        lines.insert(listed.name, line.clone());
        Ok(Self { listed, line, dir })
    }

    /// Installs only franz-go.
    ///
    /// # Errors
    ///
    /// Fails if the program cannot be built.
    pub(super) fn franz_go() -> Result<Self> {
        Ok(Self { listed: FRANZ_GO, line: go(&scratch(), FRANZ_GO.name)?, dir: scratch() })
    }

    /// Returns a command that runs the client with a five-minute timeout.
    pub(super) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("timeout");
        command.arg("300").args(&self.line).args(args).current_dir(&self.dir);
        command
    }

    /// Returns a command that runs the client without a timeout.
    pub(super) fn program(&self, args: &[&str]) -> Command {
        let (program, first) = self.line.split_first().expect("a line has a program");
        let mut command = Command::new(program);
        command.args(first).args(args).current_dir(&self.dir);
        command
    }
}

/// Returns the directory for the installed clients and their output.
pub(super) fn scratch() -> PathBuf {
    workspace::scratch().join("clients")
}

fn sources() -> PathBuf {
    workspace::root().join("broker/clients")
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn python(scratch: &Path, program: &str) -> Result<Vec<String>> {
    let (venv, sources) = (scratch.join("venv"), sources().join("python"));
    let (python, wanted) = (venv.join("bin/python"), sources.join("requirements.txt"));
    let installed = venv.join("requirements.txt");
    if fs::read(&installed).ok() != fs::read(&wanted).ok() {
        ensure!(workspace::has("python3"), "python3 is not installed");
        workspace::run(Command::new("python3").args(["-m", "venv"]).arg(&venv))?;
        let mut pip = Command::new(&python);
        // Use prebuilt wheels only, so that no compiler is needed.
        pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
        pip.args(["--only-binary", ":all:", "--requirement"]).arg(&wanted);
        workspace::run(&mut pip)?;
        fs::copy(&wanted, &installed).context("cannot record the installed requirements")?;
    }
    Ok(vec![text(&python), text(&sources.join(program))])
}

fn java(scratch: &Path, kafka: &Kafka) -> Result<Vec<String>> {
    let (classes, class_path) = (scratch.join("java"), kafka.class_path());
    fs::create_dir_all(&classes)?;
    let mut javac = Command::new("javac");
    javac.args(["-J-XX:+UseSerialGC", "-J-XX:TieredStopAtLevel=1", "-proc:none"]);
    javac.args(["-nowarn", "-cp", class_path, "-d"]).arg(&classes);
    workspace::run(javac.args(workspace::entries(&sources().join("java"))?))?;
    let class_path = format!("{class_path}:{}", classes.display());
    let main = ["-cp", &class_path, "Client"].map(String::from);
    Ok([&["java".to_owned()][..], &kafka.short_lived_options("error"), &main].concat())
}

fn go(scratch: &Path, program: &str) -> Result<Vec<String>> {
    let dir = scratch.join("go");
    for package in ["", "program", program] {
        copy(&sources().join("go").join(package), &dir.join(package))?;
    }
    let binary = dir.join("bin").join(program);
    let mut inputs = workspace::entries(&dir.join(program))?;
    inputs.extend([dir.join("go.mod"), dir.join("program/program.go")]);
    if !inputs.iter().all(|input| is_newer(&binary, input)) {
        ensure!(runs("go", "version"), "go is not installed");
        let package = format!("./{program}");
        let mut go = Command::new("go");
        workspace::run(go.args(["build", "-mod=mod", "-o", "bin/", &package]).current_dir(&dir))?;
    }
    Ok(vec![text(&binary)])
}

fn js(scratch: &Path) -> Result<Vec<String>> {
    let dir = scratch.join("js");
    copy(&sources().join("js"), &dir)?;
    if !is_newer(&dir.join("node_modules/.package-lock.json"), &dir.join("package.json")) {
        ensure!(workspace::has("npm"), "npm is not installed");
        let mut npm = Command::new("npm");
        npm.args(["install", "--silent", "--no-audit", "--no-fund"]).current_dir(&dir);
        workspace::run(&mut npm)?;
    }
    Ok(vec!["node".to_owned(), text(&dir.join("client.js"))])
}

fn kcat() -> Result<Vec<String>> {
    if !runs("kcat", "-V") {
        let mut apt = Command::new("apt-get");
        workspace::run(apt.args(["install", "--yes", "--quiet", "kcat"]))?;
    }
    Ok(vec!["python3".to_owned(), text(&sources().join("python/kcat.py"))])
}

/// Returns whether a program without `--version` runs successfully.
fn runs(program: &str, argument: &str) -> bool {
    Command::new(program).arg(argument).output().is_ok_and(|done| done.status.success())
}

/// Copies a directory's changed files.
fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for path in workspace::entries(from)?.into_iter().filter(|path| path.is_file()) {
        let target = to.join(workspace::name(&path));
        if !is_newer(&target, &path) {
            fs::copy(&path, &target)?;
        }
    }
    Ok(())
}

fn is_newer(made: &Path, of: &Path) -> bool {
    let changed = |path: &Path| fs::metadata(path).and_then(|found| found.modified()).ok();
    changed(made).zip(changed(of)).is_some_and(|(made, of)| made >= of)
}

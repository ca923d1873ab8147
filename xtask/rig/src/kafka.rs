//! Runs Kafka 4.4.0 and the Java harness.

mod broker;
mod client;
mod jvm;
mod relay;
mod tool;

use std::env;
use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use fs_err as fs;

pub use self::broker::SHIPPED_OPTIONS;
pub use self::client::{Client, Seen};
pub use self::relay::Relay;
pub use self::tool::{DumpTool, Printed};
use xtask::workspace;

/// The reference version. Must match `xtask/java/pom.xml`.
pub const VERSION: &str = "4.4.0";

/// The oldest version whose clusters the broker joins.
const OLDEST: &str = "4.0.0";

/// Jars and compiled harness, ready to run.
#[derive(Clone, Debug)]
pub struct Kafka {
    class_path: String,
    /// The class data sharing archive of the jars.
    archive: Option<PathBuf>,
    /// The user and group ID that the JVMs run as, if not the current ones.
    user: Option<u32>,
}

impl Kafka {
    /// Compiles `xtask/java` against the jars in `KAFKA_LIBS`, or against jars fetched once by
    /// Maven.
    pub fn ready() -> Result<Self> {
        if !workspace::has("javac") {
            bail!("javac not found; install JDK 17 or later");
        }
        let jars = match env::var_os("KAFKA_LIBS") {
            Some(folder) => PathBuf::from(folder),
            None => fetch("xtask/java/pom.xml", &format!("kafka-{VERSION}"))?,
        };
        let classes = workspace::scratch().join("classes");
        fs::create_dir_all(&classes)?;
        let jars = format!("{}/*", jars.display());
        let mut javac = workspace::command("javac");
        javac.args(["-J-XX:+UseSerialGC", "-J-XX:TieredStopAtLevel=1", "-proc:none"]);
        javac.arg("-d").arg(&classes).args(["-cp", &jars, "-nowarn"]).args(sources()?);
        // Most CI stages need the harness, so it is compiled only after a change.
        let times: Result<Vec<_>> =
            sources()?.iter().map(|it| Ok(fs::metadata(it)?.modified()?)).collect();
        let (stamp, inputs) = (classes.join(".inputs"), format!("{javac:?} {:?}", times?));
        if !fs::read_to_string(&stamp).is_ok_and(|old| old == inputs) {
            workspace::run(&mut javac)?;
            fs::write(stamp, inputs)?;
        }
        let class_path = format!("{jars}:{}", classes.display());
        let kafka = Self { class_path, archive: None, user: None };
        let archive = std::path::absolute(workspace::scratch().join("kafka-classes.jsa"))?;
        if !archive.exists() {
            kafka.archive_classes(&jars, &archive)?;
        }
        Ok(Self { archive: Some(archive), ..kafka })
    }

    /// Returns the jars of the oldest supported version, without the harness.
    pub fn oldest() -> Result<Self> {
        let (pom, name) = ("xtask/java/pom.xml", format!("kafka-{OLDEST}"));
        let jars = fetch_with(pom, &name, &[format!("-Dkafka.version={OLDEST}")])?;
        Ok(Self { class_path: format!("{}/*", jars.display()), archive: None, user: None })
    }

    /// Returns a Kafka that runs as `user` from a copy of the class path in `dir`. Requires root.
    pub fn run_as(&self, user: u32, dir: &Path) -> Result<Self> {
        for (entry, name) in self.class_path.split(':').zip(["jars", "classes"]) {
            copy_tree(Path::new(entry.trim_end_matches('*')), &dir.join(name))?;
        }
        workspace::run(workspace::command("chmod").args(["-R", "a+rX"]).arg(dir))?;
        let class_path = format!("{0}/jars/*:{0}/classes", dir.display());
        Ok(Self { class_path, archive: None, user: Some(user) })
    }

    /// Returns a command that runs the class `main` and logs only errors.
    pub fn java(&self, main: &str) -> Command {
        self.java_with(&self.short_lived_options("error"), main)
    }

    /// Like [`java`](Self::java), with the default compilers and collector, for a benchmark.
    pub fn measured_java(&self, main: &str) -> Command {
        self.java_with(&["-Xmx1g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"], main)
    }

    /// Returns the class path of the jars and the harness.
    pub fn class_path(&self) -> &str {
        &self.class_path
    }

    fn java_with(&self, options: &[impl AsRef<OsStr>], main: &str) -> Command {
        let mut java = workspace::command("java");
        if let Some(user) = self.user {
            java.uid(user).gid(user).current_dir(env::temp_dir());
        }
        java.args(options).args(["-cp", &self.class_path, main]);
        java
    }
}

/// Downloads the dependencies of a Maven project once, and returns their directory.
pub fn fetch(pom: &str, name: &str) -> Result<PathBuf> {
    fetch_with(pom, name, &[])
}

fn fetch_with(pom: &str, name: &str, options: &[String]) -> Result<PathBuf> {
    let jars = workspace::scratch().join(name);
    // The marker is written last, so an interrupted download is repeated.
    let complete = jars.join(".complete");
    if complete.is_file() {
        return Ok(jars);
    }
    if !workspace::has("mvn") {
        bail!("mvn not found; install Maven to fetch {name} (KAFKA_LIBS can supply Kafka's jars)");
    }
    let mut mvn = workspace::command("mvn");
    mvn.args(["-q", "-B", "-f", pom, "dependency:copy-dependencies"]).args(options);
    workspace::run(mvn.arg(format!("-DoutputDirectory={}", jars.display())))?;
    fs::write(&complete, "")?;
    Ok(jars)
}

fn sources() -> Result<Vec<PathBuf>> {
    let dir = workspace::root().join("xtask/java/src/harness");
    workspace::entries(&dir)
}

/// Copies a directory recursively and preserves the files' modification times.
pub fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    for path in workspace::entries(from)? {
        let target = to.join(workspace::name(&path));
        if path.is_dir() {
            copy_tree(&path, &target)?;
        } else {
            copy_file(&path, &target).with_context(|| format!("cannot copy {}", path.display()))?;
        }
    }
    Ok(())
}

fn copy_file(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::copy(from, to)?;
    let changed = fs::metadata(from)?.modified()?;
    fs::File::options().write(true).open(to)?.set_modified(changed)
}

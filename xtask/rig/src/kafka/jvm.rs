//! Makes the hundreds of short-lived JVMs in the checks start quickly.

use std::path::Path;

use anyhow::Result;
use fs_err as fs;
use xtask::workspace;

use super::Kafka;

/// Only the C1 compiler, the serial collector and no bytecode verification.
const OPTIONS: [&str; 6] = [
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    "-Xmx1g",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    // A JVM ignores a class archive of other jars or another JDK, but can warn on stdout.
    "-Xlog:disable",
];

impl Kafka {
    /// Returns the options of a JVM whose speed is not measured, with Kafka's log `level`.
    ///
    /// The class archive applies only if the class path starts with [`Self::class_path`].
    pub fn short_lived_options(&self, level: &str) -> Vec<String> {
        let archive =
            self.archive.iter().map(|it| format!("-XX:SharedArchiveFile={}", it.display()));
        let level = format!("-Dorg.slf4j.simpleLogger.defaultLogLevel={level}");
        OPTIONS.map(String::from).into_iter().chain(archive).chain([level]).collect()
    }

    /// Archives the classes that a broker loads from `jars`, which halves its startup time.
    pub(super) fn archive_classes(&self, jars: &str, archive: &Path) -> Result<()> {
        let dir = archive.with_extension(std::process::id().to_string());
        workspace::empty_dir(&dir)?;
        let mut options = self.short_lived_options("info");
        options.push(format!("-XX:DumpLoadedClassList={}", dir.join("list").display()));
        self.spawn(&dir.join("data"), &dir.join("broker.log"), "", &options)?.0.ready()?.stop()?;
        let mut dump = workspace::command("java");
        dump.arg(format!("-XX:SharedClassListFile={}", dir.join("list").display()));
        dump.arg(format!("-XX:SharedArchiveFile={}", dir.join("archive").display()));
        workspace::output(dump.args(["-Xshare:dump", "-cp", jars]))?;
        fs::rename(dir.join("archive"), archive)?;
        Ok(fs::remove_dir_all(dir)?)
    }
}

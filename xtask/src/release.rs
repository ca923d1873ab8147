//! The commits that count as released.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::workspace;

/// A commit whose data every later release must open.
#[derive(Debug)]
pub struct Release {
    pub commit: &'static str,
    /// The data format that the release writes. See CONTRIBUTING.md.
    pub format: u8,
    /// The directory in `xtask/golden`.
    pub fixture: &'static str,
}

/// The releases, oldest first.
pub const RELEASES: [Release; 8] = [
    Release { commit: "5075ebe", format: 1, fixture: "alluvium-0.1.0" },
    Release { commit: "c1e464c", format: 2, fixture: "alluvium-format-2" },
    Release { commit: "de766fc0", format: 3, fixture: "alluvium-format-3" },
    Release { commit: "d5596a08", format: 4, fixture: "alluvium-format-4" },
    Release { commit: "1da2cb2f", format: 5, fixture: "alluvium-format-5" },
    Release { commit: "d9e2c472", format: 6, fixture: "alluvium-format-6" },
    Release { commit: "689a62e1", format: 7, fixture: "alluvium-format-7" },
    Release { commit: "c3140153", format: 8, fixture: "alluvium-format-8" },
];

impl Release {
    /// Returns the directory with the release's data.
    pub fn dir(&self) -> PathBuf {
        workspace::root().join("xtask/golden").join(self.fixture)
    }
}

/// Extracts the sources of `commit` into `tree`, through an archive in `home`.
pub fn check_out(commit: &str, home: &Path, tree: &Path) -> Result<()> {
    workspace::empty_dir(tree)?;
    let archive = home.join("tree.tar");
    let mut git = workspace::command("git");
    git.args(["archive", "--format", "tar", "--output"]).arg(&archive).arg(commit);
    workspace::run(&mut git)?;
    let mut tar = workspace::command("tar");
    // Without fresh modification times, cargo would reuse another commit's output.
    tar.args(["--extract", "--touch", "--file"]).arg(&archive).arg("--directory").arg(tree);
    workspace::run(&mut tar)
}

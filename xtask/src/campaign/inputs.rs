//! Selects the code that a campaign checks, and computes its fingerprint.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, Result};
use fs_err as fs;
use siphasher::sip::SipHasher13;
use xtask::workspace::{self, Package};

use super::Campaign;

/// A set of files. Markdown counts only where it is named.
#[derive(Clone, Copy, Debug)]
pub(super) enum Input {
    /// The manifests and `src` of the crates in these directories.
    Crates(&'static [&'static str]),
    /// Like `Crates`, with every crate that they depend on.
    CratesAndBelow(&'static [&'static str]),
    /// Files, directories or modules within a directory. The module `a` is `a.rs` and `a/`.
    Paths(&'static str, &'static [&'static str]),
    /// Each product crate's `tests` directory.
    Tests,
    /// Each product crate's manifest and README, and the [`interface`] of its sources.
    Interfaces,
}

/// The files that affect every campaign.
const COMMON: Input = Input::Paths(
    "",
    &["Cargo.lock", "Cargo.toml", "rust-toolchain.toml", ".cargo", "xtask/src/workspace"],
);

/// The working tree, without the files that git ignores.
#[derive(Debug)]
pub(super) struct Sources {
    files: BTreeMap<PathBuf, Digest>,
    modified: BTreeMap<PathBuf, SystemTime>,
    packages: Vec<Package>,
}

#[derive(Clone, Copy, Debug)]
struct Digest {
    content: u64,
    /// `None` unless the file is Rust source with an interface.
    interface: Option<u64>,
}

impl Digest {
    fn of(path: &Path, bytes: &[u8]) -> Self {
        let hash = |bytes: &[u8]| SipHasher13::new().hash(bytes);
        let is_rust = workspace::has_extension(path, &["rs"]);
        let lines = is_rust.then(|| interface(&String::from_utf8_lossy(bytes)));
        let interface = lines.filter(|it| !it.is_empty()).map(|it| hash(it.as_bytes()));
        Self { content: hash(bytes), interface }
    }
}

/// Returns the lines with public declarations, documentation, `cfg` or system calls.
fn interface(source: &str) -> String {
    let (mut lines, mut is_open) = (String::new(), false);
    for line in source.lines().map(str::trim) {
        if is_open
            || ["rustix::", "libc::", "os::linux"].iter().any(|it| line.contains(it))
            || ["pub ", "impl", "///", "//!", "#[cfg", "#!["].iter().any(|it| line.starts_with(it))
        {
            lines.extend([line, "\n"]);
            // rustfmt puts each line of a long parameter list or re-export on its own.
            is_open = !line.starts_with("//")
                && (line.ends_with('(') || line.ends_with("::{") || is_open && line.ends_with(','));
        }
    }
    lines
}

impl Sources {
    pub(super) fn read() -> Result<Self> {
        let (mut files, mut modified) = (BTreeMap::new(), BTreeMap::new());
        for path in
            workspace::files().context("campaigns need git and a clone of the repository")?
        {
            modified.insert(path.clone(), fs::metadata(workspace::root().join(&path))?.modified()?);
            let digest = Digest::of(&path, &fs::read(workspace::root().join(&path))?);
            files.insert(path, digest);
        }
        Ok(Self { files, modified, packages: workspace::packages()? })
    }

    /// Returns a hash of the campaign's stages, and of the names and contents of its inputs.
    pub(super) fn fingerprint(&self, campaign: &Campaign) -> String {
        let mut digests = BTreeSet::new();
        for input in campaign.inputs.iter().chain([&COMMON]) {
            for root in self.roots(*input) {
                digests.extend(self.below(&root).map(|(path, it)| (path, it.content)));
            }
            if matches!(input, Input::Interfaces) {
                for root in self.product().map(|dir| dir.join("src")) {
                    digests.extend(
                        self.below(&root).filter_map(|(path, it)| Some((path, it.interface?))),
                    );
                }
            }
        }
        let mut hasher = SipHasher13::new();
        for stage in campaign.stages {
            hasher.write(format!("{}\n", stage.task).as_bytes());
        }
        for (path, digest) in digests {
            hasher.write(format!("{digest} {}\n", path.display()).as_bytes());
        }
        // Without the `0x`, the spell checker reads parts of some hashes as words.
        format!("{:#018x}", hasher.finish())
    }

    /// Returns when an input was last written, which reveals an edit that was undone.
    pub(super) fn modified(&self, campaign: &Campaign) -> Option<SystemTime> {
        let roots = campaign.inputs.iter().chain([&COMMON]).flat_map(|it| self.roots(*it));
        roots.filter_map(|root| self.below(&root).map(|(path, _)| self.modified[path]).max()).max()
    }

    /// Returns the files, directories and modules whose whole content belongs to `input`.
    fn roots(&self, input: Input) -> Vec<PathBuf> {
        let code = |dir: &Path| [dir.join("Cargo.toml"), dir.join("src")];
        let product = self.product();
        match input {
            Input::Crates(dirs) => dirs.iter().flat_map(|dir| code(dir.as_ref())).collect(),
            Input::CratesAndBelow(dirs) => {
                self.with_dependencies(dirs).into_iter().flat_map(code).collect()
            }
            Input::Paths(dir, names) => {
                names.iter().map(|name| Path::new(dir).join(name)).collect()
            }
            Input::Tests => product.map(|dir| dir.join("tests")).collect(),
            Input::Interfaces => {
                product.flat_map(|dir| [dir.join("Cargo.toml"), dir.join("README.md")]).collect()
            }
        }
    }

    /// Returns the directories of the crates outside `xtask`.
    fn product(&self) -> impl Iterator<Item = &Path> {
        self.packages.iter().filter(|it| it.is_default).map(|it| relative(&it.dir))
    }

    fn with_dependencies<'a>(&'a self, dirs: &[&'a str]) -> BTreeSet<&'a Path> {
        let (mut found, mut next) =
            (BTreeSet::new(), dirs.iter().copied().map(Path::new).collect::<Vec<_>>());
        while let Some(dir) = next.pop() {
            if found.insert(dir) {
                let package = self.packages.iter().find(|it| relative(&it.dir) == dir);
                let all = package.and_then(|it| it.json["dependencies"].as_array());
                let used = all.into_iter().flatten().filter(|it| it["kind"] != "dev");
                next.extend(used.filter_map(|it| Some(relative(it["path"].as_str()?.as_ref()))));
            }
        }
        found
    }

    fn below(&self, root: &Path) -> impl Iterator<Item = (&PathBuf, &Digest)> {
        let from = self.files.range(root.to_path_buf()..);
        from.take_while(move |(path, _)| path.starts_with(root))
            .filter(move |(path, _)| *path == root || !workspace::has_extension(path, &["md"]))
            .chain(self.files.get_key_value(&root.with_extension("rs")))
    }
}

fn relative(dir: &Path) -> &Path {
    dir.strip_prefix(workspace::root()).unwrap_or(dir)
}

#[cfg(test)]
mod tests {
    use super::super::CAMPAIGNS;
    use super::*;

    /// Returns the campaigns that become due if `line` is appended to a file, which may be new.
    fn due_after(sources: &mut Sources, path: impl AsRef<Path>, line: &str) -> String {
        let path = path.as_ref();
        let before: Vec<_> = CAMPAIGNS.iter().map(|it| sources.fingerprint(it)).collect();
        let text = fs::read_to_string(workspace::root().join(path)).unwrap_or_default() + line;
        sources.files.insert(path.into(), Digest::of(path, text.as_bytes()));
        let due = CAMPAIGNS.iter().zip(before).filter(|(it, old)| sources.fingerprint(it) != *old);
        due.map(|(it, _)| it.name).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn an_edit_makes_the_campaigns_due_that_check_the_file() {
        let mut sources = Sources::read().unwrap();
        let all = super::super::names().replace(',', "");
        for (path, line, expected) in [
            ("segment/src/names.rs", "fn f() {}", "durability kafka fuzz properties"),
            ("segment/src/new.rs", "pub fn f() {}", "durability kafka fuzz properties packaging"),
            ("segment/src/io.rs", "fn f() {}", "durability kafka fuzz properties"),
            ("xtask/src/patch/durability.rs", "fn f() {}", "checkers"),
            ("xtask/histories/src/main.rs", "fn f() {}", "consistency checkers"),
            ("cli/tests/it/prop_backup.rs", "fn f() {}", "backup properties checkers"),
            ("segment/tests/it/prop_model.rs", "fn f() {}", "properties"),
            ("segment/README.md", "text", "packaging"),
            ("segment/CHANGELOG.md", "text", ""),
            ("store/src/log.rs", "fn f() {}", "durability consistency kafka properties"),
            ("broker/src/server.rs", "fn f() {}", "broker"),
            ("cli/src/app.rs", "fn f() {}", "kafka backup properties"),
            ("cli/src/new.rs", "use rustix::fs;", "kafka backup properties packaging"),
            (
                "store/src/services/backup.rs",
                "fn f() {}",
                "durability consistency kafka backup properties",
            ),
            ("store/guides/embedding.md", "text", "packaging"),
            ("docs/alerts/rules.yml", "#", "broker"),
            ("docs/guides/backup.md", "text", "backup"),
            ("docs/guides/embedding.md", "text", ""),
            ("xtask/checks/src/fuzz.rs", "fn f() {}", "fuzz"),
            (super::super::passes::FILE, "{}", ""),
            ("Cargo.lock", "#", &all),
        ] {
            assert_eq!(due_after(&mut sources, path, line), expected, "{path}");
        }
    }

    #[test]
    fn every_product_crate_is_in_a_campaign() {
        let mut sources = Sources::read().unwrap();
        let is_product = |it: &&Package| it.is_default && it.dir.join("src").is_dir();
        for package in workspace::packages().unwrap().iter().filter(is_product) {
            let path = relative(&package.dir).join("src/new.rs");
            assert_ne!(due_after(&mut sources, path, "fn f() {}"), "", "{}", package.name);
        }
    }

    #[test]
    fn no_product_source_makes_the_checkers_due() {
        let mut sources = Sources::read().unwrap();
        let checkers = super::super::find("checkers").unwrap();
        let before = sources.fingerprint(checkers);
        let dirs: Vec<_> = sources.product().map(|dir| dir.join("src")).collect();
        sources.files.retain(|path, _| !dirs.iter().any(|dir| path.starts_with(dir)));
        assert_eq!(sources.fingerprint(checkers), before);
    }

    #[test]
    fn every_named_input_exists() {
        let sources = Sources::read().unwrap();
        let inputs = CAMPAIGNS.iter().flat_map(|it| it.inputs).chain([&COMMON]);
        for input in inputs.filter(|it| !matches!(it, Input::Tests | Input::Interfaces)) {
            for root in sources.roots(*input) {
                assert!(sources.below(&root).next().is_some(), "{}", root.display());
            }
        }
    }

    #[test]
    fn the_interface_has_whole_signatures_and_no_bodies() {
        let source = "/// Doc.\npub fn f(\n    a: u8,\n) -> u8 {\n    g(\n        a,\n    )\n}\n";
        assert_eq!(interface(source), "/// Doc.\npub fn f(\na: u8,\n) -> u8 {\n");
    }
}

//! What a user's `Cargo.toml` states about a released crate: name, path, version and features.
//!
//! Each line of `manifests.jsonl` is an array of those four. The file is committed, so that the
//! check needs no git history.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use serde_json::json;

use crate::workspace;

const FILE: &str = "manifests.jsonl";

/// The released crates of one commit, by name.
#[derive(Debug)]
pub struct Manifests(BTreeMap<String, Manifest>);

#[derive(Debug)]
struct Manifest {
    /// Relative to the workspace root.
    path: PathBuf,
    version: String,
    /// Each feature, with the features of the same crate that it lists.
    features: BTreeMap<String, Vec<String>>,
}

impl Manifests {
    /// Returns the crates of the workspace at `root` that have a changelog. That includes the
    /// broker, which is not published, but can be a path dependency.
    pub fn of(root: &Path) -> Result<Self> {
        let (root, mut crates) = (fs::canonicalize(root)?, BTreeMap::new());
        let packages = workspace::packages_in(&root)?.into_iter();
        for package in packages.filter(|it| it.dir.join("CHANGELOG.md").is_file()) {
            let mut features: BTreeMap<String, Vec<String>> =
                serde_json::from_value(package.json["features"].clone())?;
            for enabled in features.values_mut() {
                enabled.retain(|it| package.json["features"].get(it).is_some());
            }
            let path = package.dir.strip_prefix(&root)?.into();
            crates.insert(package.name, Manifest { path, version: package.version, features });
        }
        Ok(Self(crates))
    }

    /// Reads the listing in a release's directory.
    pub fn read(dir: &Path) -> Result<Self> {
        let path = dir.join(FILE);
        Self::parse(&fs::read_to_string(&path)?)
            .with_context(|| format!("cannot parse {}", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let mut crates = BTreeMap::new();
        for line in text.lines() {
            let (name, path, version, features) = serde_json::from_str(line)?;
            crates.insert(name, Manifest { path, version, features });
        }
        ensure!(!crates.is_empty(), "the listing is empty");
        Ok(Self(crates))
    }

    /// Writes the listing into a release's directory.
    pub fn write(&self, dir: &Path) -> Result<()> {
        let mut text = String::new();
        for (name, Manifest { path, version, features }) in &self.0 {
            writeln!(text, "{}", json!([name, path, version, features]))?;
        }
        Ok(fs::write(dir.join(FILE), text)?)
    }

    /// Returns each change that breaks a manifest that was written for `released`.
    pub fn breaking_changes_since(&self, released: &Self) -> Vec<String> {
        let mut all = Vec::new();
        for (name, old) in &released.0 {
            let changes = match self.0.get(name) {
                Some(new) => new.breaking_changes_since(old),
                None => vec!["the crate or its changelog is missing; restore it".into()],
            };
            all.extend(changes.iter().map(|change| format!("{name}: {change}")));
        }
        all
    }
}

impl Manifest {
    fn breaking_changes_since(&self, old: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        if !is_compatible(&old.version, &self.version) {
            let (old, new) = (&old.version, &self.version);
            changes.push(format!("{new} does not match ^{old}; raise only the patch version"));
        }
        if self.path != old.path {
            let (old, new) = (old.path.display(), self.path.display());
            changes.push(format!("moved from {old} to {new}; move it back"));
        }
        for feature in old.features.keys() {
            if !self.features.contains_key(feature) {
                changes.push(format!("feature `{feature}` is removed; keep it, even if empty"));
                continue;
            }
            for lost in old.enabled_by(feature).difference(&self.enabled_by(feature)) {
                changes.push(format!("feature `{feature}` must still enable `{lost}`"));
            }
        }
        changes
    }

    /// Returns `feature` and the features that it enables, also indirectly.
    fn enabled_by<'a>(&'a self, feature: &'a str) -> BTreeSet<&'a str> {
        let (mut enabled, mut pending) = (BTreeSet::new(), vec![feature]);
        while let Some(next) = pending.pop() {
            if enabled.insert(next) {
                pending.extend(self.features.get(next).into_iter().flatten().map(String::as_str));
            }
        }
        enabled
    }
}

/// Returns whether Cargo accepts version `new` for the requirement `^old`. Both must consist of
/// three numbers, because such a requirement matches no pre-release.
pub fn is_compatible(old: &str, new: &str) -> bool {
    let parse = |version: &str| -> Option<[u64; 3]> {
        let parts: Option<Vec<_>> = version.split('.').map(|it| it.parse().ok()).collect();
        parts?.try_into().ok()
    };
    parse(old).zip(parse(new)).is_some_and(|(old, new)| {
        let first_nonzero = old.iter().position(|it| *it != 0).unwrap_or(2);
        new >= old && new[..=first_nonzero] == old[..=first_nonzero]
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const RELEASED: &str = r#"["log","lib/log","0.2.0",{"default":["lz4"],"lz4":[],"s3":[]}]"#;

    fn changes(current: &str) -> Vec<String> {
        let [old, new] = [RELEASED, current].map(|it| Manifests::parse(it).unwrap());
        new.breaking_changes_since(&old)
    }

    #[test]
    fn versions_match_as_caret_requirements_do() {
        let cases: [(&str, &[&str], &[&str]); 3] = [
            ("0.2.9", &["0.2.9", "0.2.10"], &["0.2.8", "0.3.0", "1.2.9", "0.2.10-rc.1"]),
            ("1.2.3", &["1.2.4", "1.10.0"], &["1.1.9", "2.0.0"]),
            ("0.0.1", &["0.0.1"], &["0.0.2", "0.1.1"]),
        ];
        for (old, accepted, rejected) in cases {
            for new in accepted.iter().chain(rejected) {
                assert_eq!(is_compatible(old, new), accepted.contains(new), "{old} to {new}");
            }
        }
    }

    #[test]
    fn patch_steps_new_crates_and_regrouped_features_are_compatible() {
        let current = r#"["new","new","3.0.0",{}]
            ["log","lib/log","0.2.1",{"default":["all"],"all":["lz4","s3"],"lz4":[],"s3":[]}]"#;
        assert_eq!(changes(current), [""; 0]);
    }

    #[test]
    fn minor_steps_moves_renames_and_lost_features_are_breaking() {
        for (from, to, expected) in [
            ("0.2.0", "0.3.0", "0.3.0 does not match ^0.2.0; raise only the patch version"),
            ("lib/log", "log", "moved from lib/log to log; move it back"),
            ("\"log\"", "\"wal\"", "the crate or its changelog is missing; restore it"),
            ("s3", "aws", "feature `s3` is removed; keep it, even if empty"),
            ("[\"lz4\"]", "[]", "feature `default` must still enable `lz4`"),
        ] {
            assert_eq!(changes(&RELEASED.replace(from, to)), [format!("log: {expected}")]);
        }
    }

    #[test]
    fn a_listing_has_the_released_crates_and_their_own_features() {
        let dir = tempfile::tempdir().unwrap();
        Manifests::of(workspace::root()).unwrap().write(dir.path()).unwrap();
        let Manifests(crates) = Manifests::read(dir.path()).unwrap();
        assert_eq!(crates["alluvium-log"].path, Path::new("log-manager/log"));
        let codecs = crates["alluvium-record-format"].enabled_by("codecs");
        assert!(codecs.contains("lz4") && !codecs.iter().any(|it| it.contains([':', '/'])));
        assert!(crates.contains_key("alluvium-broker") && !crates.contains_key("xtask"));
    }

    #[test]
    fn an_empty_listing_is_rejected() {
        Manifests::parse("").unwrap_err();
    }
}

//! `semver`: compares the public API of the libraries with older commits.
//!
//! Both sides come from rustdoc's JSON output. Names, signatures, bounds, trait implementations and
//! `#[non_exhaustive]` are compared; behaviour is not. Version numbers do not excuse a break.

mod listing;
mod rustdoc;
mod surface;

use anyhow::{Context, Result, ensure};
use xtask::release::manifests::Manifests;
use xtask::release::{RELEASES, check_out};
use xtask::{flags, workspace};

use self::listing::Listing;
use self::surface::Surface;

/// Prints each breaking change, and fails if there is one.
///
/// With `--write`, first records the named releases, or all releases if none is named.
pub(crate) fn run(flags: &flags::Semver) -> Result<()> {
    let home = workspace::scratch().join("semver");
    // All older commits share one target directory, so third-party crates are compiled once.
    let (tree, target) = (home.join("tree"), home.join("target"));
    let listing_of = |commit: &str| {
        check_out(commit, &home, &tree).with_context(|| {
            format!("cannot read {commit}; in a shallow clone, run `git fetch --unshallow`")
        })?;
        anyhow::Ok(Listing::of(&rustdoc::generate(&tree, &target, false)?))
    };
    let mut baselines = Vec::new();
    for commit in &flags.baselines {
        if flags.write {
            let is_release = RELEASES.iter().any(|it| it.commit == commit);
            ensure!(is_release, "cannot record {commit}; add it to `RELEASES` first");
        } else {
            baselines.push((commit.as_str(), listing_of(commit)?));
        }
    }
    for release in &RELEASES {
        let is_named = flags.baselines.iter().any(|it| it == release.commit);
        if flags.write && (is_named || flags.baselines.is_empty()) {
            listing_of(release.commit)?.write(&release.dir())?;
            if release.has_stable_manifests() {
                Manifests::of(&tree)?.write(&release.dir())?;
            }
        }
        if flags.write || flags.baselines.is_empty() {
            baselines.push((release.commit, Listing::read(&release.dir())?));
        }
    }
    // A released item still works after it is hidden.
    let new = Listing::of(&rustdoc::generate(workspace::root(), &home.join("current"), true)?);
    let only = flags.package.as_ref().map(|name| name.replace('-', "_"));
    let (mut counts, removed) = (Vec::new(), Surface::default());
    for (commit, old) in &baselines {
        ensure!(
            old.format == new.format,
            "the listing of {commit} has rustdoc format {}, not {}; run `cargo xtask semver --write`",
            old.format,
            new.format
        );
        println!("compared with {commit}:");
        for (name, old) in &old.crates {
            if only.as_ref().is_none_or(|only| only == name) {
                counts.push(compare(name, old, new.crates.get(name).unwrap_or(&removed)));
            }
        }
    }
    ensure!(!counts.is_empty(), "no baseline has such a library");
    let count: usize = counts.iter().sum();
    ensure!(count == 0, "{count} breaking changes; keep the old items and deprecate them instead");
    Ok(())
}

/// Prints how one crate differs, and returns the number of breaking changes.
fn compare(name: &str, old: &Surface, new: &Surface) -> usize {
    let breaks = new.breaking_changes_since(old);
    println!("{name}: {} items before, {} now, {} breaking", old.len(), new.len(), breaks.len());
    for line in &breaks {
        println!("  {line}");
    }
    breaks.len()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns the API of crate `upper`, which depends on crate `lower`.
    fn surface(lower: &str, upper: &str) -> Surface {
        let dir = tempfile::tempdir().unwrap();
        let members = "[workspace]\nresolver = '3'\nmembers = ['lower', 'upper']";
        fs::write(dir.path().join("Cargo.toml"), members).unwrap();
        let dependency = "[dependencies]\nlower.path = '../lower'";
        for (name, code, tail) in [("lower", lower, ""), ("upper", upper, dependency)] {
            let home = dir.path().join(name);
            fs::create_dir_all(home.join("src")).unwrap();
            let manifest =
                format!("[package]\nname = '{name}'\nversion = '1.0.0'\nedition = '2024'\n{tail}");
            fs::write(home.join("Cargo.toml"), manifest).unwrap();
            fs::write(home.join("src/lib.rs"), code).unwrap();
        }
        let crates = rustdoc::generate(dir.path(), &dir.path().join("target"), true);
        Listing::of(&crates.unwrap()).write(dir.path()).unwrap();
        Listing::read(dir.path()).unwrap().crates.remove("upper").unwrap()
    }

    #[test]
    fn moves_additions_and_renamed_parameters_are_compatible() {
        let old = surface(
            "",
            "pub struct A; impl A { pub fn f(_x: std::io::Error) -> A { A } }
             pub fn g(_: A) {} #[non_exhaustive] pub enum E { X }",
        );
        let new = surface(
            "mod a { use std::io::Error; pub struct A; impl A { pub fn f(_y: Error) -> A { A } } }
             pub use a::A;",
            "pub use lower::A; #[doc(hidden)] #[deprecated] pub const fn g(_: lower::A) {}
             #[non_exhaustive] pub enum E { X, Y } pub enum New { X }",
        );
        assert_eq!(new.breaking_changes_since(&old), [""; 0]);
    }

    #[test]
    fn a_constant_is_compared_by_the_value_that_it_names() {
        let upper = |value: &str| {
            format!(
                "pub const A: &str = {value}; pub struct S; impl S {{ pub const B: &str = {value}; }}"
            )
        };
        let old = surface("", &upper("\"a\""));
        let lower = "pub const SAME: &str = \"a\"; pub const OTHER: &str = \"b\";";
        assert_eq!(surface(lower, &upper("lower::SAME")).breaking_changes_since(&old), [""; 0]);
        assert_eq!(surface(lower, &upper("lower::OTHER")).breaking_changes_since(&old).len(), 2);
    }

    #[test]
    fn removals_changes_and_required_additions_are_breaking() {
        let old = surface(
            "",
            "pub struct A; impl A { pub fn f() {} } pub fn g(_: u8) {} pub const fn h() {}
             pub enum E { X } pub struct S { pub a: u8 } pub trait T {}",
        );
        let new = surface(
            "pub struct A;",
            "pub use lower::A; pub fn g(_: u16) {} pub fn h() {} pub enum E { X, Y }
             pub struct S { pub a: u8, pub b: u8 } pub trait T { fn m(&self); }",
        );
        let expected = [
            "removed: upper::A::f (function)",
            "changed: upper::g (function)",
            "removed: upper::h (const)",
            "added to an exhaustive item: upper::E::Y (variant)",
            "added to an exhaustive item: upper::S::b (struct_field)",
            "added to an exhaustive item: upper::T::m (function)",
        ];
        assert_eq!(new.breaking_changes_since(&old), expected);
    }
}

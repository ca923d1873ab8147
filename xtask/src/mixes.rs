//! `mixes`: builds each release against the current crates that Cargo would resolve for it.

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use xtask::release::manifests::is_compatible;
use xtask::release::{RELEASES, check_out};
use xtask::workspace::{self, Package};

pub(crate) fn run() -> Result<()> {
    let (home, current) = (workspace::scratch().join("mixes"), workspace::packages()?);
    let tree = home.join("tree");
    for release in &RELEASES {
        check_out(release.commit, &home, &tree)?;
        let (mut manifest, mut count) = (fs::read_to_string(tree.join("Cargo.toml"))?, 0);
        let mut check = workspace::cargo();
        check.current_dir(&tree).env("CARGO_TARGET_DIR", home.join("target"));
        check.env("RUSTFLAGS", "--cap-lints=allow").args(["check", "--quiet", "--lib"]);
        for old in workspace::packages_in(&tree)?.iter().filter(|it| it.is_published) {
            let Some(new) = current.iter().find(|it| it.name == old.name) else { continue };
            check.arg("--package").arg(format!("{}@{}", old.name, old.version));
            if old.version == new.version {
                ensure!(
                    sources(old)? == sources(new)?,
                    "{} has changed since {}; raise its patch version",
                    new.name,
                    release.commit
                );
            } else if !is_compatible(&old.version, &new.version) {
                ensure!(
                    !release.has_stable_manifests(),
                    "{} {} does not match ^{}; raise only the patch version",
                    new.name,
                    new.version,
                    old.version
                );
            } else {
                let [from, to] = [old.dir.strip_prefix(&tree)?, &new.dir]
                    .map(|it| format!("path = \"{}\"", it.display()));
                ensure!(
                    manifest.contains(&from),
                    "{} does not declare {}",
                    release.commit,
                    old.name
                );
                (manifest, count) = (manifest.replace(&from, &to), count + 1);
            }
        }
        fs::write(tree.join("Cargo.toml"), manifest)?;
        workspace::run(workspace::skip_host_c_libraries(&mut check)?).with_context(|| {
            format!(
                "{} does not build; restore the items that it uses, even hidden ones",
                release.commit
            )
        })?;
        println!("mixes: {} builds with {count} current crates", release.commit);
    }
    Ok(())
}

fn sources(package: &Package) -> Result<Vec<Vec<u8>>> {
    workspace::files_below(&package.dir.join("src"))?.iter().map(|it| Ok(fs::read(it)?)).collect()
}

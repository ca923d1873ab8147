//! `git-dependency`: follows the README's instructions for depending on a crate.
//!
//! The sources become a new repository, so that uncommitted changes are tested too.

use std::path::Path;

use anyhow::{Context, Result};
use fs_err as fs;
use xtask::{patch, workspace};

/// The README's dependency line names this crate and URL.
const SHOWN: [&str; 2] = ["alluvium-log-manager", "file:///path/to/alluvium"];

/// Builds and runs one project for the README's example, and one for that of each library.
pub(crate) fn run() -> Result<()> {
    let home = std::path::absolute(workspace::scratch().join("git-dependency"))?;
    let (repository, projects) = (home.join("alluvium"), home.join("projects"));
    commit_sources(&repository)?;
    let readme = fs::read_to_string(workspace::root().join("README.md"))?;
    let shown = block(&readme, "toml")?;
    let dependency = shown.replace(SHOWN[1], &format!("file://{}", repository.display()));
    workspace::empty_dir(&projects)?;
    let mut names = vec!["readme".to_owned()];
    write_project(&projects.join("readme"), &dependency, block(&readme, "rust")?)?;
    for package in workspace::packages()?.iter().filter(|it| it.is_published) {
        if let Some(name) = package.name.strip_prefix("alluvium-") {
            let page = fs::read_to_string(package.dir.join("README.md"))?;
            let example = block(&page, "rust").with_context(|| package.name.clone())?;
            write_project(
                &projects.join(name),
                &dependency.replace(SHOWN[0], &package.name),
                example,
            )?;
            names.push(name.into());
        }
    }
    let manifest =
        format!("[workspace]\nresolver = '3'\nmembers = {names:?}\n[profile.dev]\ndebug = false");
    fs::write(projects.join("Cargo.toml"), manifest)?;
    fs::copy(workspace::root().join("Cargo.lock"), projects.join("Cargo.lock"))?;
    // Building them together would give each the features that the others enable.
    for name in &names {
        let mut run = workspace::cargo();
        run.current_dir(&projects).env("CARGO_TARGET_DIR", home.join("target"));
        workspace::output(run.args(["run", "--quiet", "--package", &format!("use-{name}")]))?;
    }
    println!("git-dependency: {} examples run with one dependency each", names.len());
    Ok(())
}

fn commit_sources(repository: &Path) -> Result<()> {
    patch::copy_sources(repository)?;
    let identity = ["-c", "user.name=xtask", "-c", "user.email=", "-c", "commit.gpgsign=false"];
    for args in [&["init", "--quiet"][..], &["add", "--all"], &["commit", "--quiet", "-m", "test"]]
    {
        workspace::run(
            workspace::command("git").current_dir(repository).args(identity).args(args),
        )?;
    }
    Ok(())
}

/// Returns the first code block of a language.
fn block<'a>(page: &'a str, language: &str) -> Result<&'a str> {
    let rest = page.split_once(&format!("```{language}\n")).and_then(|it| it.1.split_once("```"));
    Ok(rest.with_context(|| format!("the page has no `{language}` block"))?.0)
}

/// Writes a project, and completes the example as rustdoc does.
fn write_project(dir: &Path, dependencies: &str, example: &str) -> Result<()> {
    let name = dir.file_name().unwrap_or_default().display();
    let lines: Vec<_> = example.lines().map(|it| it.strip_prefix("# ").unwrap_or(it)).collect();
    let code = match lines.join("\n") {
        code if code.contains("fn main(") => code,
        code if code.contains("Ok::<") => format!("fn main() {{ (|| {{\n{code}\n}})().unwrap() }}"),
        code => format!("fn main() {{\n{code}\n}}"),
    };
    fs::create_dir_all(dir.join("src"))?;
    fs::write(dir.join("src/main.rs"), code)?;
    let manifest = format!("[package]\nname = 'use-{name}'\nedition = '2024'\n{dependencies}");
    Ok(fs::write(dir.join("Cargo.toml"), manifest)?)
}

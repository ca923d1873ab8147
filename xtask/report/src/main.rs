//! Generates the published figures and charts from saved results. Run it in the repository's root.
//!
//! The pages decide what is published: `names` lists the benchmarks that they show, and `write`
//! fills them in.

mod chart;
mod comparison;
mod headline;
mod link;
mod page;
#[cfg(test)]
mod published;
mod row;
mod run;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use crate::run::Run;

const README: &str = "README.md";
const BENCHMARKS: &str = "docs/reference/benchmarks.md";
const PAGES: [&str; 3] = [README, "docs/how-the-log-works.md", BENCHMARKS];

fn main() -> Result<()> {
    let (args, root): (Vec<_>, _) = (std::env::args().skip(1).collect(), Path::new("."));
    match &args[..] {
        [task] if task == "names" => {
            for name in published(root)? {
                println!("{name}");
            }
        }
        [task, results] if task == "write" => {
            // Every file is generated before any is written, so that an error changes nothing.
            for (path, text) in generate(root, &Run::parse(&read(results.as_ref())?)?)? {
                fs::write(&path, text)
                    .with_context(|| format!("cannot write {}", path.display()))?;
            }
        }
        _ => bail!("usage: alluvium-report names | write RESULTS"),
    }
    Ok(())
}

/// Returns the names of the benchmarks that the pages show.
fn published(root: &Path) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for page in PAGES {
        names.extend(page::names(&read(&root.join(page))?).map(str::to_owned));
    }
    Ok(names)
}

/// Returns the path and the new content of each page and chart.
fn generate(root: &Path, run: &Run) -> Result<Vec<(PathBuf, String)>> {
    run.check_published(&published(root)?)?;
    let mut files = Vec::new();
    for name in PAGES {
        let path = root.join(name);
        let old = read(&path)?;
        if name == README {
            let text = headline::fill(&old, &read(&root.join(BENCHMARKS))?, run);
            files.push((path, text.with_context(|| format!("cannot fill {name}"))?));
            continue;
        }
        let page = page::fill(&old, run).with_context(|| format!("cannot fill {name}"))?;
        for chart in &page.charts {
            files.push((path.with_file_name(&chart.file), chart.draw()?));
        }
        files.push((path, page.text));
    }
    Ok(files)
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Formats a figure with about three significant digits.
fn figure(value: f64) -> String {
    match value {
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        0.0.. => format!("{value:.2}"),
        _ => String::new(),
    }
}

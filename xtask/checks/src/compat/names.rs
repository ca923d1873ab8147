//! Names that scripts and dashboards depend on: flags, metric names and finding codes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use xtask::workspace;

use super::read;
use super::tally::ReleaseTally;

/// Checks the CLI's flags against its parser, and the other names against [`string_literals`].
pub(super) fn check(fixture: &Path, literals: &BTreeSet<String>, tally: &mut ReleaseTally) {
    tally.check("CLI flags", all_present(&fixture.join("cli-flags.txt"), &cli_flags()));
    tally.check("metric names", all_present(&fixture.join("metrics.txt"), literals));
    tally.check("finding codes", all_present(&fixture.join("finding-codes.txt"), literals));
}

/// Checks the broker's flags against its `--help`.
pub(super) fn check_broker_flags(fixture: &Path, broker: &Path) -> Result<()> {
    all_present(&fixture.join("broker-flags.txt"), &broker_flags(broker)?)
}

/// Writes the two lists of flags.
pub(super) fn write(fixture: &Path, broker: &Path) -> Result<()> {
    for (file, names) in
        [("cli-flags.txt", cli_flags()), ("broker-flags.txt", broker_flags(broker)?)]
    {
        fs::write(fixture.join(file), Vec::from_iter(names).join("\n") + "\n")?;
    }
    Ok(())
}

fn all_present(list: &Path, present: &BTreeSet<String>) -> Result<()> {
    let released = read(list)?;
    ensure!(!released.is_empty(), "{} is empty", list.display());
    let removed: Vec<&str> = released.lines().filter(|name| !present.contains(*name)).collect();
    ensure!(removed.is_empty(), "removed: {}", removed.join(", "));
    Ok(())
}

/// Returns every subcommand, flag and enumerated flag value, including aliases.
fn cli_flags() -> BTreeSet<String> {
    let mut root = alluvium::command();
    root.build();
    let mut found = BTreeSet::new();
    for command in root.get_subcommands() {
        let mut tails = vec![String::new()];
        for arg in command.get_arguments() {
            tails.extend(arg.get_short().map(|short| format!(" -{short}")));
            let values = arg.get_possible_values();
            for long in arg.get_all_aliases().into_iter().flatten().chain(arg.get_long()) {
                tails.push(format!(" --{long}"));
                for value in &values {
                    tails.extend(value.get_name_and_aliases().map(|it| format!(" --{long} {it}")));
                }
            }
        }
        for name in command.get_all_aliases().chain([command.get_name()]) {
            found.extend(tails.iter().map(|tail| format!("{name}{tail}")));
        }
    }
    found
}

fn broker_flags(broker: &Path) -> Result<BTreeSet<String>> {
    let help = workspace::output(workspace::command(broker).arg("--help"))?;
    let help = String::from_utf8(help)?;
    let first_words = help.lines().flat_map(|line| line.split_whitespace().take(2));
    Ok(first_words.filter(|word| word.starts_with("--")).map(str::to_owned).collect())
}

/// Returns the single-line string literals in the product's `src` directories.
pub(super) fn string_literals() -> Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for path in workspace::files()? {
        let is_product = !path.starts_with("xtask") && path.iter().any(|part| part == "src");
        if is_product && path.extension().is_some_and(|extension| extension == "rs") {
            let text = read(&workspace::root().join(path))?;
            let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            let literals = code.flat_map(|line| line.split('"').skip(1).step_by(2));
            found.extend(literals.map(str::to_owned));
        }
    }
    Ok(found)
}

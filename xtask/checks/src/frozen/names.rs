//! Names that scripts and dashboards depend on: flags, metric names and finding codes.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::tally::Tally;

use super::upgrade_steps::{HEADING, UpgradeSteps};

/// Checks the flags against the two executables, and the other names against the sources.
pub(super) fn check(
    lists: &Path,
    broker: &Path,
    steps: &UpgradeSteps,
    tally: &mut Tally,
) -> Result<()> {
    let literals = string_literals()?;
    for (file, present) in [
        ("cli-flags.txt", &cli_flags()),
        ("broker-flags.txt", &broker_flags(broker)?),
        ("metrics.txt", &literals),
        ("finding-codes.txt", &literals),
    ] {
        tally.check(file, all_present(&fs::read_to_string(lists.join(file))?, present, steps));
    }
    Ok(())
}

/// Writes the two lists of flags.
pub(super) fn write_flags(lists: &Path, broker: &Path) -> Result<()> {
    for (file, names) in
        [("cli-flags.txt", cli_flags()), ("broker-flags.txt", broker_flags(broker)?)]
    {
        fs::write(lists.join(file), Vec::from_iter(names).join("\n") + "\n")?;
    }
    Ok(())
}

fn all_present(list: &str, present: &BTreeSet<String>, steps: &UpgradeSteps) -> Result<()> {
    // The step for a removed subcommand covers its flags, and that for a flag its values.
    let has_parent = |name: &str| name.rsplit_once(' ').is_none_or(|it| present.contains(it.0));
    let is_removed = |name: &&str| !present.contains(*name) && has_parent(name);
    let removed: Vec<_> = list.lines().filter(is_removed).filter(|it| !steps.mention(it)).collect();
    ensure!(
        removed.is_empty(),
        "{removed:?} no longer exist; name each in backticks under `{HEADING}` in a changelog"
    );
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
fn string_literals() -> Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for path in workspace::files()? {
        let is_product = !path.starts_with("xtask") && path.iter().any(|part| part == "src");
        if is_product && path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(workspace::root().join(path))?;
            let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            let literals = code.flat_map(|line| line.split('"').skip(1).step_by(2));
            found.extend(literals.map(str::to_owned));
        }
    }
    Ok(found)
}

#[test]
fn a_removed_name_needs_an_upgrade_step_that_names_it() {
    let present = BTreeSet::from(["dump".to_owned()]);
    let passes = |step: &str| {
        let steps = UpgradeSteps::of(&[format!("\n## 2\n{HEADING}\n{step}")]);
        all_present("dump\ndump --format\ndump --format json", &present, &steps).is_ok()
    };
    assert_eq!(["", "`dump`", "`dump --format`"].map(passes), [false, false, true]);
}

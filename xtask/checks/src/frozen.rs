//! `frozen`: checks that the programs and names of the last release's user docs still work.
//!
//! `xtask/frozen/README.md` gives the rules.

mod digests;
mod names;
mod programs;
mod upgrade_steps;

use anyhow::Result;
use xtask::{flags, workspace};
use xtask_rig::tally::Tally;

use self::upgrade_steps::UpgradeSteps;

/// Runs the checks, or rewrites the lists of flags with `--write-flags`.
pub(crate) fn run(flags: &flags::Frozen) -> Result<()> {
    let frozen = workspace::root().join("xtask/frozen");
    let broker = workspace::build_executable("alluvium-broker")?;
    if flags.write_flags {
        return names::write_flags(&frozen.join("names"), &broker);
    }
    let steps = UpgradeSteps::read()?;
    let mut tally = Tally::default();
    tally.check("digests", digests::check(&frozen, &steps));
    names::check(&frozen.join("names"), &broker, &steps, &mut tally)?;
    programs::check(&frozen.join("programs"), &mut tally)?;
    tally.finish()
}

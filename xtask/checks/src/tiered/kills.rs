//! Kills the broker before and after each request that changes the bucket.

use anyhow::{Context, Result, ensure};

use super::Check;
use super::fixture::{Fixture, TIERED};
use super::proxy::Fault;

pub(super) const CHECKS: &[Check] = &[
    ("SIGKILL around each request of an upload loses nothing", |it| {
        kill_at_each(it, 4096, &["PUT", "POST"], 3)
    }),
    ("SIGKILL around each request of a multipart upload loses nothing", |it| {
        kill_at_each(it, (5 << 20) + 4096, &["PUT log", "POST log"], 4)
    }),
    ("SIGKILL around each request of a deletion leaves no object behind", |it| {
        kill_at_each(it, 4096, &["DELETE"], 3)
    }),
];

/// Observes which steps start with one of `prefixes`, and interrupts each in both ways.
fn kill_at_each(it: &mut Fixture<'_>, bytes: usize, prefixes: &[&str], count: usize) -> Result<()> {
    // Retention keeps three segments, so each further append causes one upload and one deletion.
    it.client.value_bytes = bytes;
    it.start(&format!("{TIERED} retention.bytes={}", 3 * bytes), 4)?;
    it.await_tiered(1)?;
    let mut steps = it.proxy.steps();
    steps.retain(|step| prefixes.iter().any(|prefix| step.starts_with(prefix)));
    ensure!(steps.len() == count, "expected {count} steps, found {steps:?}");
    for step in steps {
        for fault in [Fault::HangBefore, Fault::HangAfter] {
            kill_at(it, step.clone(), fault).with_context(|| format!("{fault:?} at {step}"))?;
        }
    }
    it.restore(it.client.end - 3..it.client.end - 1).map(drop)
}

fn kill_at(it: &mut Fixture<'_>, chosen: String, fault: Fault) -> Result<()> {
    it.proxy.set(move |step| (step == chosen).then_some(fault));
    it.client.append(1)?;
    it.proxy.await_fault()?;
    it.restart()?;
    let start = it.client.end - 3;
    it.await_tiered(start)?;
    let found = it.client.offset_for(-2)?;
    ensure!(found == start, "the log starts at {found}, not {start}");
    it.client.read(start..it.client.end)
}

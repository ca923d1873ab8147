//! A log that exceeds its disk and memory limits, and a listing that exceeds one page.

use std::os::unix::fs::MetadataExt;

use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::wait::eventually;

use super::Check;
use super::cli::peak_mib;
use super::client::timestamp_of;
use super::fixture::{Fixture, TIERED};

pub(super) const CHECKS: &[Check] = &[
    ("a log of ten times its local retention needs bounded disk and memory", large_log),
    ("a partition of over 1,000 objects is read and restored whole", many_objects),
    ("an embedded store reads both tiers after a restart, in bounded memory", embedded_store),
];

/// The local retention and the segment size.
const LOCAL_MIB: u64 = 16;
const MEMORY_MIB: u64 = 128;
/// The number of 256 KiB values that fit into a segment with their batch headers.
const SEGMENT_BATCHES: i64 = 63;

fn large_log(it: &mut Fixture<'_>) -> Result<()> {
    it.client.value_bytes = 256 << 10;
    let limits = format!("segment.bytes={0} local.retention.bytes={0}", LOCAL_MIB << 20);
    it.start(&format!("remote.storage.enable=true {limits}"), 0)?;
    let mut disk = 0;
    for _ in 0..11 {
        it.client.append(SEGMENT_BATCHES)?;
        disk = disk.max(disk_mib(it)?);
        // The broker never throttles appends, so the producer stays within the upload rate.
        eventually("local retention", || {
            let used = disk_mib(it)?;
            ensure!(used <= 3 * LOCAL_MIB, "the partition uses {used} MiB");
            Ok(())
        })?;
    }
    eventually("the last upload", || {
        ensure!(it.keys()?.len() == 30, "the bucket does not have ten segments");
        Ok(())
    })?;
    let end = it.client.end;
    it.client.read(0..end)?;
    for offset in (0..end).rev().step_by(97) {
        let found = it.client.offset_for(timestamp_of(offset) - 1)?;
        ensure!(found == offset, "the timestamp of offset {offset} leads to {found}");
        it.client.read(offset..offset + 1)?;
    }
    it.cli.exits(0, &format!("verify {}", it.url))?;
    it.restore(0..end - SEGMENT_BATCHES)?;
    let (broker, cli) = (peak_mib(&it.broker).context("the broker exited")?, it.cli.peak_mib);
    println!("{} MiB log; peak MiB: disk {disk}, broker RSS {broker}, CLI RSS {cli}", end / 4);
    ensure!(broker.max(cli) < MEMORY_MIB, "the peak RSS is not under {MEMORY_MIB} MiB");
    Ok(())
}

/// Returns the allocated size of the partition, including files that await deletion.
fn disk_mib(it: &Fixture<'_>) -> Result<u64> {
    let files = workspace::entries(&it.partition_dir())?;
    let blocks: u64 = files.iter().flat_map(|path| path.metadata()).map(|it| it.blocks()).sum();
    Ok((blocks * 512).div_ceil(1 << 20))
}

fn many_objects(it: &mut Fixture<'_>) -> Result<()> {
    it.start(TIERED, 1)?;
    for _ in 0..5 {
        it.client.append(68)?;
        it.await_tiered(0)?;
    }
    it.restart()?;
    it.client.read(0..341)?;
    it.restore(0..340)?;
    ensure!(it.proxy.steps().contains("LIST more"), "the listing had only one page");
    Ok(())
}

fn embedded_store(it: &mut Fixture<'_>) -> Result<()> {
    let wrong = format!("{}/other", it.url);
    for (url, code, expected) in [
        (&it.url, 0, "read 80 MiB, of which 20 MiB"),
        (&wrong, 1, "not the bucket"),
        (&it.url, 0, "read 160 MiB, of which 10 MiB"),
    ] {
        let example = it.cli.command("examples/tiered_log", &format!("store {url}"));
        it.cli.process.spawn(&example)?;
        let output = it.cli.finish(code)?;
        ensure!(output.contains(expected), "expected `{expected}`: {output}");
    }
    println!("160 MiB store; peak RSS {} MiB", it.cli.peak_mib);
    ensure!(it.cli.peak_mib < MEMORY_MIB, "the peak RSS is not under {MEMORY_MIB} MiB");
    ensure!(it.keys()?.len() == 30, "the bucket does not have ten segments");
    it.cli.exits(0, &format!("verify {}", it.url)).map(drop)
}

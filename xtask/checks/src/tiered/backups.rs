//! `alluvium backup` and `alluvium restore` under load and after SIGKILL.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use xtask_rig::wait::eventually;

use super::Check;
use super::cli::peak_mib;
use super::fixture::Fixture;
use super::proxy::Fault;

pub(super) const CHECKS: &[Check] = &[
    ("a backup during appends holds every record acknowledged before it", live),
    ("a killed backup keeps the previous generation and resumes", killed_backup),
    ("a killed restore creates no partition and resumes", killed_restore),
];

fn live(it: &mut Fixture<'_>) -> Result<()> {
    it.start("segment.ms=200", 50)?;
    let backup = format!("backup data {}", it.url);
    for _ in 0..2 {
        let before = it.client.end;
        it.cli.spawn(&format!("{backup} --json"))?;
        eventually("the backup", || {
            let appended = it.client.append(3);
            ensure!(appended.is_err() || peak_mib(&it.cli.process).is_none(), "still running");
            Ok(appended)
        })??;
        let output = it.cli.finish(0)?;
        let end = output.lines().find_map(|line| line.parse::<Value>().ok()?["end"].as_i64());
        let end = end.context("the backup printed no summary")?;
        ensure!(end >= before, "the backup ends at {end}, but {before} records preceded it");
        it.restore(0..end)?;
    }
    it.cli.json(&backup)?;
    it.client.append(1)?;
    let uploaded = batches(&it.cli.json(&backup)?[0]["uploaded_bytes"], it)?;
    ensure!(uploaded == 1, "{uploaded} batches were uploaded after one append");
    it.restore(0..it.client.end).map(drop)
}

fn killed_backup(it: &mut Fixture<'_>) -> Result<()> {
    it.start("segment.ms=1", 1)?;
    let backup = format!("backup data {}", it.url);
    it.cli.json(&backup)?;
    // The step, how many such requests succeed, and how many of two segments remain to upload.
    for (step, passed, left) in
        [("PUT log", 1, 1), ("PUT indexes", 1, 1), ("PUT rsm-manifest", 1, 1), ("PUT backup", 0, 0)]
    {
        it.client.append(2)?;
        kill_at(it, &backup, step, passed)?;
        it.restore(0..it.client.end - 2).context(step)?;
        let uploaded = batches(&it.cli.json(&backup)?[0]["uploaded_bytes"], it)?;
        ensure!(uploaded == left, "{uploaded} segments were uploaded after a kill at {step}");
    }
    it.cli.exits(0, &format!("verify {}", it.url))?;
    it.restore(0..it.client.end).map(drop)
}

fn killed_restore(it: &mut Fixture<'_>) -> Result<()> {
    it.start("segment.ms=1", 24)?;
    it.cli.json(&format!("backup data {}", it.url))?;
    it.broker.stop()?;
    let restore = format!("restore {} restored", it.url);
    kill_at(it, &restore, "GET log", 20)?;
    ensure!(!it.cli.dir.join("restored/t-0").exists(), "an incomplete partition exists");
    let downloaded = batches(&it.restore(0..24)?["downloaded_bytes"], it)?;
    ensure!((4..24).contains(&downloaded), "{downloaded} of 24 segments were downloaded again");

    // The broker serves a restored copy of its lost partition.
    fs::remove_dir_all(it.partition_dir())?;
    it.cli.json(&format!("restore {} data", it.url))?;
    it.restart()?;
    it.client.append(1)?;
    it.client.read(0..25)
}

/// Converts a byte count to a number of batches.
fn batches(bytes: &Value, it: &Fixture<'_>) -> Result<usize> {
    Ok(serde_json::from_value::<usize>(bytes.clone())? / it.client.value_bytes)
}

/// Runs a command and kills it at a step, after `passed` such requests have succeeded.
fn kill_at(it: &mut Fixture<'_>, args: &str, chosen: &'static str, passed: usize) -> Result<()> {
    let mut allowed = 0..passed;
    it.proxy
        .set(move |step| (step == chosen && allowed.next().is_none()).then_some(Fault::HangBefore));
    it.cli.spawn(args)?;
    it.proxy.await_fault()?;
    it.cli.process.kill()?;
    it.proxy.drain()
}

//! Failed requests, outages, and missing or corrupt objects.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use xtask::workspace;
use xtask_rig::wait::eventually;

use super::Check;
use super::fixture::{Fixture, TIERED};
use super::proxy::Fault;
use super::s3::SECRET;

pub(super) const CHECKS: &[Check] = &[
    ("status 503 loses nothing", |it| transient(it, Fault::Status(503))),
    ("status 500 after an executed request loses nothing", |it| transient(it, Fault::FailAfter)),
    ("short reads lose nothing", |it| transient(it, Fault::ShortRead)),
    ("timeouts lose nothing", timeouts),
    ("appends and local reads continue during an outage", outage),
    ("errors name a missing object", |it| damage(it, |_| None)),
    ("errors name a truncated object", |it| damage(it, |all| Some(all[..all.len() / 2].into()))),
    ("errors name a corrupt object", |it| damage(it, |all| Some(flip(all)))),
    ("errors omit the secret key, even if the server sends it", secrets),
];

/// The error of a fetch that the broker answers with `KAFKA_STORAGE_ERROR`.
const STORAGE_ERROR: &str = "error code 56";

/// Fails the first request of each kind during upload, deletion, fetch and restore.
fn transient(it: &mut Fixture<'_>, fault: Fault) -> Result<()> {
    let first_of_each = || {
        let mut seen = BTreeSet::new();
        move |step: &str| seen.insert(step.to_owned()).then_some(fault)
    };
    it.start(&format!("{TIERED} retention.bytes={}", 4 * it.client.value_bytes), 0)?;
    it.proxy.set(first_of_each());
    it.client.append(5)?;
    it.await_tiered(1)?;
    read_with_retries(it, 1)?;
    it.proxy.await_fault()?;
    it.proxy.set(first_of_each());
    it.restore(1..4)?;
    it.proxy.await_fault()
}

fn timeouts(it: &mut Fixture<'_>) -> Result<()> {
    it.cli.env.push("AWS_TIMEOUT=3s".into());
    it.start(&format!("{TIERED} retention.bytes={}", 3 * it.client.value_bytes), 0)?;
    let steps = ["PUT log", "DELETE indexes", "GET log"];
    let mut pending = BTreeSet::from(steps.map(String::from));
    it.proxy.set(move |step| pending.remove(step).then_some(Fault::HangBefore));
    it.client.append(4)?;
    it.await_tiered(1)?;
    read_with_retries(it, 1)?;
    let seen = it.proxy.steps();
    ensure!(steps.iter().all(|step| seen.contains(*step)), "the requests were {seen:?}");
    Ok(())
}

/// Reads to the end of the log, and retries after storage errors as a consumer does.
fn read_with_retries(it: &Fixture<'_>, start: i64) -> Result<()> {
    eventually("a fetch", || match it.client.read(start..it.client.end) {
        Err(error) if error.to_string() == STORAGE_ERROR => Err(error),
        result => Ok(result),
    })?
}

fn outage(it: &mut Fixture<'_>) -> Result<()> {
    it.start(TIERED, 3)?;
    it.await_tiered(0)?;
    for fault in [Fault::Status(500), Fault::Status(403), Fault::HangBefore] {
        let local = it.client.end - 1;
        it.proxy.set(move |_| Some(fault));
        it.client.append(1)?;
        it.proxy.await_fault()?;
        it.client.append(3)?;
        it.client.read(local..it.client.end)?;
        let segments = workspace::segments(&it.partition_dir())?.len();
        ensure!(segments == 5, "{segments} of 5 segments are left during {fault:?}");
        if fault == Fault::HangBefore {
            it.broker.stop()?;
            it.restart()?;
        }
        it.proxy.set(|_| None);
        it.await_tiered(0)?;
    }
    it.client.read(0..it.client.end)
}

/// Replaces or deletes each object of the middle segment in turn.
fn damage(it: &mut Fixture<'_>, change: fn(&[u8]) -> Option<Vec<u8>>) -> Result<()> {
    it.start(TIERED, 4)?;
    it.await_tiered(0)?;
    for key in &it.keys()?[3..6] {
        let original = it.s3.call("GET", key, &[])?;
        match change(&original) {
            Some(bytes) => it.s3.call("PUT", key, &bytes)?,
            None => it.s3.call("DELETE", key, &[])?,
        };
        expect_named(it, key).with_context(|| key.clone())?;
        it.s3.call("PUT", key, &original)?;
        read_with_retries(it, 0).with_context(|| format!("after the repair of {key}"))?;
    }
    it.restore(0..3).map(drop)
}

fn flip(bytes: &[u8]) -> Vec<u8> {
    let mut changed = bytes.to_vec();
    changed[bytes.len() / 2] ^= 0x80;
    changed
}

fn expect_named(it: &mut Fixture<'_>, key: &str) -> Result<()> {
    // Reading a whole segment does not need its indexes.
    let is_needed = key.rsplit('.').next() != Some("indexes");
    let commands = ["verify URL", "dump --json URL", "restore URL restored"];
    for command in &commands[..if is_needed { 3 } else { 1 }] {
        let output = it.cli.exits(1, &command.replace("URL", &it.url))?;
        ensure!(output.contains(key), "`{command}` does not name the object");
    }
    ensure!(!it.cli.dir.join("restored/t-0").exists(), "a failed restore created the partition");
    it.restart()?;
    if let Err(error) = it.client.read(0..4) {
        ensure!(error.to_string() == STORAGE_ERROR, "the fetch failed with {error:#}");
        ensure!(it.broker.output().contains(key), "the broker does not name the object");
    } else {
        ensure!(!is_needed, "the fetch succeeded");
    }
    it.client.read(2..4)
}

/// Provokes errors, in which [`Fixture::check_output`] then looks for the secret.
fn secrets(it: &mut Fixture<'_>) -> Result<()> {
    it.start(TIERED, 2)?;
    it.await_tiered(0)?;
    it.proxy.set(|_| Some(Fault::Status(403)));
    ensure!(it.client.read(0..1).is_err(), "a refused fetch succeeded");
    for _ in ["refused by the proxy", "refused by the server"] {
        for command in ["stat URL", "verify URL", "dump URL", "backup data URL", "restore URL r"] {
            let output = it.cli.exits(2, &command.replace("URL", &it.url))?;
            ensure!(output.contains("403"), "`{command}` does not give the cause: {output}");
        }
        it.proxy.set(|_| None);
        it.cli.env.push(format!("AWS_SECRET_ACCESS_KEY={SECRET}-wrong"));
    }
    Ok(())
}

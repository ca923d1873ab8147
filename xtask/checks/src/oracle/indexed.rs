//! Checks that Kafka ignores a store's key indexes, and that its compaction invalidates them.

use std::path::Path;

use alluvium_segment::files;
use alluvium_store::{Log, Record, Store};
use anyhow::{Result, ensure};
use fs_err as fs;
use xtask::workspace;
use xtask_rig::kafka::{Client, Kafka};
use xtask_rig::wait::eventually;

const TOPIC: &str = "table";
const RECORDS: i64 = 200;
const KEYS: i64 = 30;

pub(super) fn check(kafka: &Kafka, work: &Path) -> Result<()> {
    workspace::empty_dir(work)?;
    let (data, store) = (work.join("data"), work.join("store"));
    let [theirs, ours] = [&data, &store].map(|it| it.join(format!("{TOPIC}-0")));
    let rename = |from: &Path, to: &Path| workspace::run(workspace::command("mv").args([from, to]));
    let broker = kafka.start_broker(&data, &work.join("broker-1.log"), "")?;
    let mut client = Client::start(kafka, &broker.bootstrap())?;
    client.create(TOPIC, ["cleanup.policy=compact"])?;
    client.read(TOPIC, "read_committed", 0)?;
    drop(client);
    broker.stop()?;

    write(&store)?;
    rename(&theirs.join(files::PARTITION_METADATA), &ours)?;
    fs::remove_dir_all(&theirs)?;
    rename(&ours, &theirs)?;
    for name in [files::LOG_STARTS, files::IDLE_LOGS] {
        fs::copy(store.join(name), data.join(name))?;
    }
    let broker = kafka.start_broker(&data, &work.join("broker-2.log"), "")?;
    let mut client = Client::start(kafka, &broker.bootstrap())?;
    eventually("the compaction", || {
        let (start, _, seen) = client.read(TOPIC, "read_committed", RECORDS)?;
        ensure!(start == 3, "Kafka starts at {start}");
        ensure!(
            seen.iter().map(|it| it.offset).eq(RECORDS - KEYS..RECORDS),
            "{} records",
            seen.len()
        );
        Ok(())
    })?;
    drop(client);
    broker.stop()?;

    rename(&theirs, &ours)?;
    look_up(&Store::open(&store)?.log(TOPIC)?)
}

/// Writes a store with enough logs for its own form of the log start checkpoint.
fn write(dir: &Path) -> Result<()> {
    let store = Store::open(dir)?;
    (0..20).try_for_each(|it| store.log(&format!("idle{it}")).map(drop))?;
    let log = store.log(TOPIC)?;
    for first in (0..RECORDS).step_by(20) {
        log.append(
            (first..first + 20).map(|it| Record::new((it % KEYS).to_string(), it.to_string())),
        )?;
        log.raw().roll()?;
    }
    log.trim(3)?;
    look_up(&log)
}

fn look_up(log: &Log) -> Result<()> {
    for offset in RECORDS - KEYS..RECORDS {
        let found = log.latest((offset % KEYS).to_string())?;
        ensure!(
            found.as_ref().and_then(|it| it.value_str()) == Some(&offset.to_string()),
            "expected {offset}, found {found:?}"
        );
    }
    ensure!(log.latest("absent")?.is_none(), "an absent key has a record");
    Ok(())
}

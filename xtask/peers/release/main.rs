//! Times one step of appends, lookups or work on many logs, and prints the seconds.
//!
//! `cargo xtask bench` builds this file against the current store and against a release's.

use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use alluvium_store::{Durability, Record, Store};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const ACTIVE_LOGS: usize = 10;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, step, count, dir] = &args[..] else { return Err("usage: STEP COUNT DIR".into()) };
    let (count, dir, start) = (count.parse()?, Path::new(dir), Instant::now());
    match step.as_str() {
        "create" => {
            let store = create(dir, count)?;
            println!("{}", start.elapsed().as_secs_f64());
            // As in a kill, nothing is closed.
            std::mem::forget(store);
        }
        "close" => {
            let (store, start) = (create(dir, count)?, Instant::now());
            store.close()?;
            println!("{}", start.elapsed().as_secs_f64());
        }
        "open" => {
            let store = Store::open(dir)?;
            println!("{}", start.elapsed().as_secs_f64());
            for index in 0..count {
                assert_eq!(store.log(&format!("log{index}"))?.records(..).count(), 1);
            }
            std::mem::forget(store);
        }
        "idle" => idle(dir, count)?,
        "reopen" => {
            let store = Store::open(dir)?;
            for index in 0..ACTIVE_LOGS {
                assert_eq!(store.log(&format!("log{index}"))?.records(..).count(), 2);
            }
            println!("{}", start.elapsed().as_secs_f64());
            assert_eq!(store.log_names().len(), count);
            std::mem::forget(store);
        }
        "bulk" => append(dir, Durability::Synced, count, 1_000)?,
        "buffered" => append(dir, Durability::Buffered, count, 1)?,
        "synced" => spread(dir, 1, count, 1)?,
        "spread" => spread(dir, 100, count, 1)?,
        "deferred" => spread(dir, 100, count, 1_000)?,
        "lookup" => lookup(dir, count as u64)?,
        _ => return Err(format!("unknown step {step}").into()),
    }
    Ok(())
}

/// Creates logs with one record each.
fn create(dir: &Path, count: usize) -> Result<Store> {
    let store = Store::open(dir)?;
    for index in 0..count {
        store.log(&format!("log{index}"))?.append([Record::unkeyed([7; 256])])?;
    }
    Ok(store)
}

/// Prints the percent of a core that idle logs use. Then appends to a few, and closes nothing.
fn idle(dir: &Path, count: usize) -> Result<()> {
    // In hundredths of a second.
    let cpu = || -> Result<f64> {
        let stat = fs::read_to_string("/proc/self/stat")?;
        stat.split(' ').skip(13).take(2).map(|it| Ok(it.parse::<f64>()?)).sum()
    };
    // With 10,000 logs, this is the period of the checkpoints.
    let (store, period) = (create(dir, count)?, Duration::from_millis(6 * count as u64));
    thread::sleep(period / 4);
    let before = cpu()?;
    thread::sleep(period);
    println!("{}", (cpu()? - before) / period.as_secs_f64());
    for index in 0..ACTIVE_LOGS {
        store.log(&format!("log{index}"))?.append([Record::unkeyed([7; 256])])?;
    }
    std::mem::forget(store);
    Ok(())
}

/// Appends `count` records of 500 bytes.
fn append(dir: &Path, durability: Durability, count: usize, per_batch: usize) -> Result<()> {
    let log = Store::options().durability(durability).open(dir)?.log("events")?;
    let (value, start) = ([7; 500], Instant::now());
    for _ in 0..count / per_batch {
        log.append((0..per_batch).map(|_| Record::unkeyed(&value[..])))?;
    }
    println!("{}", start.elapsed().as_secs_f64());
    assert_eq!(log.end_offset(), count as u64);
    Ok(())
}

/// Appends `count` synced records of 256 bytes to the logs in turn, `in_flight` at a time.
fn spread(dir: &Path, logs: usize, count: usize, in_flight: usize) -> Result<()> {
    let store = create(dir, logs)?;
    let logs: Vec<_> = store.log_names().iter().flat_map(|name| store.log(name)).collect();
    let (mut pending, start) = (Vec::new(), Instant::now());
    for log in logs.iter().cycle().take(count) {
        if in_flight == 1 {
            log.append([Record::unkeyed([7; 256])])?;
            continue;
        }
        pending.push(log.append_deferred([Record::unkeyed([7; 256])])?);
        if pending.len() == in_flight {
            pending.drain(..).try_for_each(|append| append.wait().map(drop))?;
        }
    }
    println!("{}", start.elapsed().as_secs_f64());
    assert_eq!(logs.iter().map(|log| log.end_offset() - 1).sum::<u64>(), count as u64);
    Ok(())
}

/// Reads each of `count` records of 500 bytes by its offset, in a scattered order.
fn lookup(dir: &Path, count: u64) -> Result<()> {
    let log = Store::options().durability(Durability::Buffered).open(dir)?.log("events")?;
    for _ in 0..count / 10 {
        log.append((0..10).map(|_| Record::unkeyed([7; 500])))?;
    }
    log.sync()?;
    let start = Instant::now();
    for offset in (0..count).map(|index| index * 7919 % count) {
        assert_eq!(log.get(offset)?.map(|record| record.offset), Some(offset));
    }
    println!("{}", start.elapsed().as_secs_f64());
    Ok(())
}

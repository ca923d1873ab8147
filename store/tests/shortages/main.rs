//! Injects each shortage at each system call of a running store, removes it, and checks that the
//! store recovers by itself.
//!
//! By default a seeded sample of the calls fails. `ALLUVIUM_SHORTAGES=all` fails every call, and a
//! number sets the sample's size. `ALLUVIUM_STEP` selects one step by name, and `ALLUVIUM_SEED`
//! changes the seed.
#![cfg(target_os = "linux")]
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "reports the faults")]

mod injector;
mod world;

use std::env;
use std::time::{Duration, Instant};

use alluvium_store::{Durability, ErrorKind, Options, Record, Store, TaskKind};

use injector::{Injector, SHORTAGES};
use world::{STEPS, World, step_named};

/// The number of faults per kind of store.
const DEFAULT_SAMPLE: usize = 60;

#[derive(Clone, Copy, Debug)]
struct Fault {
    step: usize,
    errno: i32,
    call: u64,
    persists: bool,
}

/// One test, because the logs of a process share a background thread, which needs the filter too.
#[test]
fn a_store_recovers_from_a_shortage_at_any_call_without_a_reopen() {
    let seed = env::var("ALLUVIUM_SEED").map_or(1, |seed| seed.parse().unwrap());
    let injector = Injector::install();
    trim_past_marker(&injector);
    open_without_thread(&injector);
    create_without_memory(&injector);
    run(&injector, "synced", seed, |_| Store::options());
    run(&injector, "buffered", seed, |_| Store::options().durability(Durability::Buffered));
    #[cfg(feature = "tiered")]
    run(&injector, "tiered", seed, |bucket| Store::options().tiered_storage(bucket));
}

/// A consumer loses nothing when a trim deletes only its next marker, even if the disk is too full
/// to record that.
fn trim_past_marker(injector: &Injector) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(&dir).unwrap();
    let log = store.log("log").unwrap();
    store.atomic().append(&log, [Record::unkeyed("done")]).commit().unwrap();
    let consumer = log.consumer("consumer").unwrap();
    consumer.ack(0).unwrap();
    log.append([Record::unkeyed("next")]).unwrap();
    injector.arm(libc::ENOSPC, 0, true);
    let refused = log.trim(2);
    injector.disarm();
    assert!(refused.unwrap_err().is_storage_full());
    assert_eq!(consumer.position(), 2);
    log.trim(2).unwrap();
    drop((log, consumer));
    store.close().unwrap();
    let consumer = Store::open(&dir).unwrap().log("log").unwrap().consumer("consumer").unwrap();
    assert_eq!(consumer.records().next().unwrap().unwrap().offset, 2);
}

/// A store that could not start a thread when it opened still retries after a later shortage.
fn open_without_thread(injector: &Injector) {
    let dir = memory_dir();
    let mut world = World::new(dir.path(), Store::options(), 1);
    let [reopen, restart] = ["reopen", "restart"].map(step_named);
    for thread in 0.. {
        injector.arm(libc::EAGAIN, thread, false);
        let reopened = reopen(&mut world);
        if injector.disarm() <= thread {
            return assert!(reopened.is_ok() && thread > 0);
        }
        world.check();
        if let Err(error) = reopened {
            assert!(error.shortage().is_some(), "{error:?}");
            continue;
        }
        for call in (0..150).step_by(5) {
            injector.arm(libc::ENOMEM, call, true);
            drop(restart(&mut world));
            injector.disarm();
            world.check();
        }
    }
}

/// A failed `stat` makes an existing directory look missing, which must not fail its log for good.
fn create_without_memory(injector: &Injector) {
    let dir = memory_dir();
    let mut world = World::new(dir.path(), Store::options().durability(Durability::Buffered), 1);
    for call in 0..50 {
        injector.arm(libc::ENOMEM, call, false);
        let created = step_named("create and delete")(&mut world);
        injector.disarm();
        assert!(created.as_ref().err().is_none_or(|it| it.shortage().is_some()), "{created:?}");
        world.check();
    }
}

/// Returns a directory in memory. On a disk, the run would spend its time in fsync.
fn memory_dir() -> tempfile::TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

fn run(injector: &Injector, kind: &str, seed: u64, options: fn(&str) -> Options) {
    let mut dir = memory_dir();
    // A failure keeps the files.
    dir.disable_cleanup(true);
    let mut world =
        World::new(dir.path(), options(dir.path().join("bucket").to_str().unwrap()), seed);
    let mut faults = list_faults(injector, &mut world);
    if let Ok(name) = env::var("ALLUVIUM_STEP") {
        faults.retain(|fault| STEPS[fault.step].0 == name);
    }
    let total = faults.len();
    fastrand::Rng::with_seed(seed).shuffle(&mut faults);
    faults.truncate(match env::var("ALLUVIUM_SHORTAGES").as_deref() {
        Ok("all") => total,
        Ok(count) => count.parse().unwrap(),
        Err(_) => DEFAULT_SAMPLE,
    });
    let (mut injected, mut refused, started) = (0, 0, Instant::now());
    for &fault in &faults {
        let (name, step) = STEPS[fault.step];
        let _context = OnPanic(format!("{kind} store, seed {seed}, {name}: {fault:?}; {dir:?}"));
        injector.arm(fault.errno, fault.call, fault.persists);
        let result = step(&mut world);
        if fault.persists {
            // Lets the timers fire during the shortage.
            std::thread::sleep(Duration::from_millis(5));
        }
        injected += usize::from(injector.disarm() > fault.call);
        if let Err(error) = result {
            assert!(error.kind() == ErrorKind::Storage && error.shortage().is_some(), "{error:?}");
            assert_eq!(
                error.is_storage_full(),
                [libc::ENOSPC, libc::EDQUOT].contains(&fault.errno)
            );
            refused += 1;
        }
        world.check();
    }
    println!(
        "{kind}: {injected} of {total} faults injected; {refused} failed a call, in {:.0?}",
        started.elapsed()
    );
    assert!(refused > faults.len() / 5, "only {refused} of {} faults failed a call", faults.len());
    check_background_work(&mut world);
    drop(world);
    dir.disable_cleanup(false);
}

/// Runs each step undisturbed, and returns a fault for each call that it or a background thread
/// made.
fn list_faults(injector: &Injector, world: &mut World) -> Vec<Fault> {
    let mut faults = Vec::new();
    for errno in SHORTAGES {
        for (step, (_, run)) in STEPS.iter().enumerate() {
            injector.arm(errno, u64::MAX, false);
            run(world).unwrap();
            for call in 0..injector.disarm() {
                faults.extend([false, true].map(|persists| Fault { step, errno, call, persists }));
            }
            world.check();
        }
    }
    faults
}

/// Checks that the workload makes the background tasks work, and that it survives a reopen.
fn check_background_work(world: &mut World) {
    for (name, step) in STEPS.iter().chain(&STEPS[..STEPS.len() - 1]) {
        step(world).expect(name);
        world.check();
    }
    // The reopen has reset the counters, and one round may not reach the table's dirty ratio.
    // Twenty of the smallest records outweigh the active segment and four of the largest.
    let maintain = step_named("maintain");
    (0..5).try_for_each(|_| maintain(world)).unwrap();
    let health = world.store().health();
    for kind in [TaskKind::Deletion, TaskKind::Compaction] {
        assert!(health.task(kind).unwrap().progress > 0, "{health:?}");
    }
}

/// Prints its text if the thread panics.
struct OnPanic(String);

impl Drop for OnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("in {}", self.0);
        }
    }
}

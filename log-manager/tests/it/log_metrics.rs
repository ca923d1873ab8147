//! Log metrics.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::num::NonZeroU64;
use std::sync::{Arc, Mutex};

use alluvium_log_manager::lifecycle::StartProgress;
use alluvium_log_manager::metrics::{
    BYTES_IN, BYTES_OUT, DAMAGES_FOUND, DISK_READ_BYTES, FLUSH_SECONDS, LOGS, LOGS_TO_LOAD,
    OFFLINE_DIRS, OFFLINE_LOGS, OLDEST_PENDING_SECONDS, ROLLS, SCRUBBED_BYTES, SEGMENTS,
    SEGMENTS_DELETED, SIZE_BYTES, describe_metrics,
};
use alluvium_log_manager::tasks::{ManualClock, TaskQueue};
use alluvium_log_manager::{LogManager, ManagerError, NewLog};
use alluvium_segment::{FilePool, Io, IoCall};
use testkit::Values;

use crate::batches::{NOW, batch};
use crate::cluster::{Cluster, t};
use crate::disk::{Faults, append, follow, read};

fn one() -> Vec<u8> {
    batch(&[(Some(b"key"), NOW.get())])
}

fn bytes(batches: i64) -> i64 {
    batches * i64::try_from(one().len()).unwrap()
}

#[test]
fn every_counter_shows_before_it_counts() {
    let values = Values::default();
    metrics::with_local_recorder(&values, describe_metrics);
    let shown = values.recorded();
    let mut names = [
        BYTES_IN,
        BYTES_OUT,
        ROLLS,
        SEGMENTS_DELETED,
        SCRUBBED_BYTES,
        DAMAGES_FOUND,
        DISK_READ_BYTES,
    ];
    names.sort_unstable();
    assert_eq!(shown, names.map(|name| (name.to_owned(), 0)));
}

#[test]
fn counters_track_log_activity() {
    let values = Values::default();
    metrics::with_local_recorder(&values, || {
        describe_metrics();
        let (cluster, manager) = Cluster::started(1);
        let log = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
        assert_eq!(values.all([BYTES_IN, BYTES_OUT, ROLLS]), [0; 3]);
        append(&log, &one());
        append(&log, &one());
        assert_eq!(values.all([BYTES_IN, BYTES_OUT]), [bytes(2), 0]);
        assert_eq!(read(&log, 1).unwrap().len(), 1);
        assert_eq!(values.all([BYTES_IN, BYTES_OUT]), [bytes(2), bytes(1)]);
        let copy = manager.get_or_create(&t(1), &NewLog::new().is_new()).unwrap();
        follow(&copy, &one());
        assert_eq!(values.of(BYTES_IN), bytes(3));

        log.roll().unwrap();
        assert_eq!(values.of(ROLLS), 1);
        cluster.tasks.run_due();
        append(&log, &one());
        let before = values.of(FLUSH_SECONDS);
        log.flush(false).unwrap();
        assert_eq!(values.of(FLUSH_SECONDS), before + 1);

        log.update_high_watermark(log.log_end_offset()).unwrap();
        assert_eq!(values.of(SEGMENTS_DELETED), 0);
        log.increment_log_start_offset(log.log_end_offset()).unwrap();
        assert_eq!(log.delete_old_segments().unwrap(), 1);
        assert_eq!(values.all([SEGMENTS_DELETED, ROLLS]), [1, 1]);
    });
}

#[test]
fn the_scrubber_counts_what_it_reads_and_each_corruption() {
    let values = Values::default();
    metrics::with_local_recorder(&values, || {
        describe_metrics();
        let (cluster, manager) = Cluster::started(1);
        let log = manager.get_or_create(&t(0), &NewLog::new().is_new()).unwrap();
        append(&log, &one());
        append(&log, &one());
        log.roll().unwrap();
        cluster.tasks.run_due();
        let scrubber = manager.scrubber(NonZeroU64::MIN);
        assert_eq!(scrubber.scrub_all().damages, 0);
        assert_eq!(values.all([SCRUBBED_BYTES, DAMAGES_FOUND]), [bytes(2), 0]);

        let path = cluster.path("d1/t-0/00000000000000000000.log");
        testkit::flip_last(&path);
        assert_eq!(scrubber.scrub_all().damages, 1);
        assert_eq!(values.all([SCRUBBED_BYTES, DAMAGES_FOUND]), [bytes(4), 1]);
    });
}

#[test]
fn a_tick_updates_the_gauges() {
    let values = Values::default();
    metrics::with_local_recorder(&values, || {
        let (cluster, manager) = Cluster::started(2);
        let logs = [0, 1, 2].map(|number| {
            let log = manager.get_or_create(&t(number), &NewLog::new().is_new()).unwrap();
            append(&log, &one());
            log
        });
        logs[0].roll().unwrap();
        cluster.tasks.run_due();
        let before = from_disk();
        manager.tick();
        assert_eq!(values.all([LOGS, SEGMENTS, SIZE_BYTES]), [3, 4, bytes(3)]);
        assert_eq!(values.all([OFFLINE_DIRS, OFFLINE_LOGS]), [0, 0]);
        assert!((before..=from_disk()).contains(&values.of(DISK_READ_BYTES)));

        // The one log of the second disk.
        let lost = logs.iter().find(|log| log.dir().path().starts_with(cluster.path("d2")));
        append(lost.unwrap(), &one());
        cluster.faults.fail_all(ErrorKind::Other, |call| matches!(call, IoCall::Sync { .. }));
        lost.unwrap().flush(false).unwrap_err();
        cluster.tasks.run_due();
        manager.tick();
        assert_eq!(values.all([OFFLINE_DIRS, OFFLINE_LOGS]), [1, 1]);
        assert_eq!(values.all([LOGS, SEGMENTS, SIZE_BYTES]), [2, 3, bytes(2)]);
    });
}

/// The managers of a process share their disks, so the test runs in a child process.
#[test]
fn a_stalled_directory_is_reported_and_avoided_but_stays_online() {
    let test = "log_metrics::a_stalled_directory_is_reported_and_avoided_but_stays_online";
    if testkit::child::delegate(test) {
        return;
    }
    let (values, (cluster, manager)) = (Values::default(), Cluster::started(2));
    let (stalled, disk) = manager.disks().remove(0);
    manager.tick_in_background(1);
    let tick = || {
        cluster.clock.advance_ms(1);
        metrics::with_local_recorder(&values, || cluster.tasks.run_due());
        values.exact(&format!("{OLDEST_PENDING_SECONDS}{{dir={}}}", stalled.display()))
    };
    let place = |number| {
        manager.get_or_create(&t(number), &NewLog::new()).unwrap();
        manager.dir_of(&t(number)).unwrap()
    };
    let pending = disk.track();
    let mut lines = testkit::traced(|| testkit::within::<60>(|| tick() >= 2.0));
    lines.extend(testkit::traced(|| assert!(tick() <= tick())));
    lines.retain(|it| it.contains("stalled"));
    assert!(matches!(&lines[..], [line] if line.contains("d1")), "{lines:?}");
    assert_eq!(place(0), cluster.path("d2"));
    drop(pending);
    assert!(tick() < f64::EPSILON);
    assert_eq!(place(1), stalled);
}

/// Returns the kernel's count of bytes that this process read from storage.
fn from_disk() -> i64 {
    let text = fs::read_to_string("/proc/self/io").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("read_bytes: ")).unwrap();
    line.parse().unwrap()
}

/// Loader threads see only the global recorder, so the test installs one in a child process.
#[test]
fn nothing_is_left_to_load_after_startup_even_if_a_disk_fails() {
    let test = "log_metrics::nothing_is_left_to_load_after_startup_even_if_a_disk_fails";
    if !testkit::child::delegate(test) {
        watch_a_start();
    }
}

fn watch_a_start() {
    let values = Values::default();
    metrics::set_global_recorder(values.clone()).unwrap();
    let (cluster, manager) = Cluster::started(1);
    for number in 0..3 {
        let log = manager.get_or_create(&t(number), &NewLog::new().is_new()).unwrap();
        append(&log, &one());
    }
    cluster.tasks.run_due();
    drop(manager);
    let (seen, started) = start(&cluster, &values);
    drop(started.unwrap());
    assert_eq!(seen, [2, 1, 0]);

    // Truncation fails for the first recovered log, so the others are never loaded.
    for number in 0..3 {
        let log = cluster.path("d1").join(format!("t-{number}/00000000000000000000.log"));
        File::options().append(true).open(log).unwrap().write_all(b"torn").unwrap();
    }
    cluster.faults.fail_all(ErrorKind::Other, |call| {
        matches!(call, IoCall::SetLen { path, .. }
            if path.extension().is_some_and(|it| it == "log"))
    });
    let (seen, started) = start(&cluster, &values);
    assert!(matches!(started, Err(ManagerError::AllOffline)));
    assert_eq!(seen, [2]);
    assert_eq!(values.of(LOGS_TO_LOAD), 0);
}

/// Starts with one recovery thread. Also returns the gauge's value after each log.
fn start(cluster: &Cluster, values: &Values) -> (Vec<i64>, Result<LogManager, ManagerError>) {
    let config = cluster.config().to_builder().recovery_threads(1).build().unwrap();
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (note, values) = (Arc::clone(&seen), values.clone());
    let started = LogManager::options(config)
        .copies(alluvium_log_manager::Copies::Replicated)
        .clock(Arc::<ManualClock>::clone(&cluster.clock))
        .background(Arc::<TaskQueue>::clone(&cluster.tasks))
        .pool(FilePool::with_io(64, Io::with_hook(Arc::<Faults>::clone(&cluster.faults))))
        .on_progress(move |progress| {
            if let StartProgress::Loaded { .. } = progress {
                note.lock().unwrap().push(values.of(LOGS_TO_LOAD));
            }
        })
        .start();
    let seen = seen.lock().unwrap().clone();
    (seen, started.map(|(manager, _)| manager))
}

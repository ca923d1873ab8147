//! A run has a node's transactions whole or not at all.

use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use alluvium_log_manager::node::Node;
use alluvium_log_manager::repair::Partition;
use alluvium_segment::DirLock;
use alluvium_tiered::Bucket;
use alluvium_tiered::archive::{Backup, BackupEvent, Cut, Findings, NodeBackup};

use crate::backup_proof::segment;
use crate::backup_runs::remove_segments;
use crate::fixture::{Host, abort, batch, commit, file, patched, transactional};

fn append(host: &Host, topic: &str, batch: &[u8]) {
    let path = host.path(&format!("d/{topic}-0/{:020}.log", 6));
    File::options().append(true).open(path).unwrap().write_all(batch).unwrap();
}

fn two_partitions() -> Host {
    let host = Host::new();
    host.partition("d/a-0");
    host
}

/// Writes the transaction `number` to both partitions, with a pause after each batch.
fn transfer(host: &Host, number: i16, bumps_epoch: bool) {
    let offset = 9 + 2 * i64::from(number);
    for (batch, epoch) in [(transactional(offset), number), (commit(offset + 1), number + 1)] {
        for topic in if number % 2 == 0 { ["a", "t"] } else { ["t", "a"] } {
            append(
                host,
                topic,
                &patched(batch.clone(), 51, &(epoch * i16::from(bumps_epoch)).to_be_bytes()),
            );
            thread::sleep(Duration::from_millis(2));
        }
    }
}

/// A starved backup cannot order the markers in time, and must then say so. Others take its place.
#[test]
fn no_run_splits_a_transaction_under_load() {
    for bumps_epoch in [false, true] {
        let (host, is_done) = (two_partitions(), AtomicBool::new(false));
        let _broker = DirLock::acquire(&host.path("d")).unwrap();
        transfer(&host, 0, bumps_epoch);
        let is_silent = |_: &_| !host.run("backup d b").stderr.contains("may be committed");
        let silent: Vec<_> = thread::scope(|scope| {
            let numbers = (1..i16::MAX).take_while(|_| !is_done.load(Ordering::Relaxed));
            scope.spawn(|| numbers.for_each(|it| transfer(&host, it, bumps_epoch)));
            let silent = (1..=20).filter(is_silent).take(10).collect();
            is_done.store(true, Ordering::Relaxed);
            silent
        });
        assert_eq!(silent.len(), 10, "most runs gave up; only {silent:?} did not");
        for run in 1..=silent[9] {
            if !silent.contains(&run) {
                let restore = format!("restore b r{run} --run {run}");
                host.exits(1, &restore).assert_stderr("may be split");
                continue;
            }
            let [a, t] = ["a", "t"].map(|it| host.offsets(&format!("b --run {run} --topic {it}")));
            assert!(a == t && a.len() > 9, "run {run}: {:?} and {:?}", a.last(), t.last());
        }
    }
}

#[test]
fn a_marker_that_never_arrives_is_reported_by_the_backup_and_the_restore() {
    let host = two_partitions();
    append(&host, "a", &[transactional(9), commit(10)].concat());
    append(&host, "t", &transactional(9));
    host.exits(0, "backup d b").assert_stderr("t-0: the transaction of producer 77 at offset 9");
    host.exits(1, "restore b r").assert_stderr("may be split: t-0");
    host.exits(0, "restore b accepted --accept split-transaction");
}

#[test]
fn the_generations_of_a_killed_run_do_not_split_a_transaction() {
    let host = two_partitions();
    host.exits(0, "backup d b");
    transfer(&host, 0, false);
    host.exits(0, "backup d b");
    host.remove("b/alluvium-runs/0000000002.run");
    host.remove(host.objects("backup")[1].to_str().unwrap());
    host.exits(0, "restore b r").assert_stderr("generation 2 of a-0 is left out");
    assert_eq!(host.offsets("r/a-0"), host.offsets("r/t-0"));
}

#[test]
fn later_records_wait_for_the_next_run_unless_compaction_has_used_them() {
    for (compacts, end) in [(false, 9), (true, 10)] {
        let host = Host::with_topic(&[("cleanup.policy", "compact")]);
        let node = Node::options().open(host.path("d")).unwrap();
        let partitions = [Partition::read(&host.path("d/t-0")).unwrap()];
        let cut = Cut::take(&node, &partitions);
        append(&host, "t", &batch(9));
        host.write(&file(10, "log"), batch(10));
        host.write("d/replication-offset-checkpoint", "0\n1\nt 0 11\n");
        if compacts {
            host.run("recover --all d/t-0");
            host.exits(0, "compact d/t-0");
        }
        let bucket = Bucket::options().create(true).open(&host.url()).unwrap();
        Backup::default().partition_at(&bucket, &node, &partitions[0], &cut, &mut drop).unwrap();
        assert_eq!(host.offsets("b").last(), Some(&(end - 1)));
        host.exits(0, "backup d b");
        assert_eq!(host.offsets("b"), host.offsets("d/t-0"));
    }
}

#[test]
fn an_overtaken_copy_has_the_markers_that_the_cleaner_has_used() {
    let other = |batch| patched(batch, 43, &78_i64.to_be_bytes());
    let both = || [transactional(9), other(transactional(10))].concat();
    let rows = [
        (segment("_________kt"), commit(11), false, &[9, 10][..], false),
        (segment("__________t"), commit(11), true, &[10], true),
        (segment("_________tk"), abort(11), true, &[10], false),
        (segment("_________kt"), Vec::new(), true, &[9], false),
        (both(), [other(commit(11)), commit(12), batch(13)].concat(), false, &[9, 10], false),
        (both(), [other(commit(11)), abort(12)].concat(), true, &[10], false),
        (both(), [commit(11), other(abort(12))].concat(), true, &[9], true),
    ];
    for (row, (sealed, marker, is_shared, visible, is_split)) in rows.into_iter().enumerate() {
        let host = Host::with_topic(&[("cleanup.policy", "compact")]);
        host.partition("d/a-0");
        let (node, options) =
            (Node::options().open(host.path("d")).unwrap(), NodeBackup::default());
        let bucket = Bucket::options().create(true).open(&host.url()).unwrap();
        let mut compact = |event: BackupEvent<'_>| {
            if matches!(event, BackupEvent::Partition(it, _) if it.topic() == "a") {
                remove_segments(&host, &[0, 3, 6, 9]);
                host.write(&file(0, "log"), &sealed);
                host.write(&file(11, "log"), marker.clone());
                append(&host, "a", &if is_shared { transactional(9) } else { batch(9) });
            }
        };
        let mut findings = Findings::default();
        let plan = options.plan(&node, &host.path("d"), &host.url(), &mut findings).unwrap();
        let split = plan.run(&bucket, &mut findings, &mut compact).unwrap().run.split;
        assert_eq!(host.offsets("b --topic t"), visible, "row {row}");
        assert_eq!(split == ["t-0"], is_split, "row {row}");
    }
}

#[test]
fn an_abort_after_the_cut_explains_a_removed_record() {
    let host = Host::with_topic(&[("cleanup.policy", "compact")]);
    append(&host, "t", &transactional(9));
    host.exits(0, "backup d b");
    let node = Node::options().open(host.path("d")).unwrap();
    let partitions = [Partition::read(&host.path("d/t-0")).unwrap()];
    let cut = Cut::take(&node, &partitions);
    remove_segments(&host, &[0, 3, 6]);
    host.write(&file(0, "log"), batch(8));
    host.write(&file(10, "log"), abort(10));
    let (bucket, mut backup) = (Bucket::open(&host.url()).unwrap(), Backup::default());
    backup.skips_losses = true;
    let summary = backup.partition_at(&bucket, &node, &partitions[0], &cut, &mut drop).unwrap();
    assert_eq!((summary.offsets.end.get(), summary.losses), (10, vec![]));
}

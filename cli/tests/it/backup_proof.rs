//! Records leave a backup only on proof that the source has deleted them.

use alluvium_record_format::{BatchBuilder, BatchSettings, LeaderEpoch, Offset, SimpleRecord};
use alluvium_store::{Config, Record, Store};

use crate::backup_runs::{in_epoch, remove_segments};
use crate::fixture::{
    EPOCHS, Host, POINTS, STARTS, abort, batch, batch_of, commit, file, transactional,
};
use crate::install::{OLD, topic};

const CLEANED: &str = "d/cleaner-offset-checkpoint";

/// Asserts the result of a run that prunes, and that it spares the first run only for a loss.
#[track_caller]
fn assert_loss(host: &Host, is_loss: bool) {
    host.exits(is_loss.into(), "backup d b --keep 1");
    assert_eq!(host.json("runs b --json")[0]["run"] == 1, is_loss);
}

#[test]
fn a_new_leader_explains_only_uncommitted_records_of_a_replicated_partition() {
    for (replicas, high_watermark, is_loss) in
        [(&[1, 2][..], 7, false), (&[1, 2], 8, true), (&[1], 7, true)]
    {
        let host = Host::with_topic(&[]);
        host.node("d", &topic("t", OLD, replicas, 1));
        host.write("d/replication-offset-checkpoint", format!("0\n1\nt 0 {high_watermark}\n"));
        host.exits(0, "backup d b");
        host.write(&file(6, "log"), [batch(6), in_epoch(7, 2)].concat());
        host.write(POINTS, "0\n0\n");
        host.write(EPOCHS, "0\n2\n1 0\n2 7\n");
        assert_loss(&host, is_loss);
    }
}

#[test]
fn retention_by_size_never_takes_a_log_below_its_limit() {
    let left = 6 * batch(0).len();
    for (limit, is_loss) in [(left, false), (left + 1, true)] {
        // The default retention time would select these records, but it is only a guess.
        let host = Host::with_topic(&[("retention.bytes", &limit.to_string())]);
        host.exits(0, "backup d b");
        remove_segments(&host, &[0]);
        assert_loss(&host, is_loss);
    }
}

#[test]
fn trimmed_leader_epochs_state_a_deletion_but_a_new_file_does_not() {
    for (epochs, is_loss) in [("0\n1\n1 9\n", false), ("0\n1\n2 9\n", true)] {
        let host = Host::with_topic(&[]);
        host.exits(0, "backup d b");
        remove_segments(&host, &[0]);
        host.write(EPOCHS, epochs);
        assert_loss(&host, is_loss);
    }
}

#[test]
fn a_late_checkpoint_ends_the_report_unless_the_offsets_were_reused() {
    for is_reused in [false, true] {
        let host = Host::with_topic(&[("retention.ms", "-1")]);
        host.exits(0, "backup d b");
        if is_reused {
            remove_segments(&host, &[6]);
        } else {
            remove_segments(&host, &[0]);
        }
        assert_loss(&host, true);
        host.write(
            &file(6, "log"),
            (6..12)
                .flat_map(|it| if is_reused { in_epoch(it, 2) } else { batch(it) })
                .collect::<Vec<_>>(),
        );
        host.write(STARTS, "0\n1\nt 0 10\n");
        assert_loss(&host, is_reused);
    }
}

/// Encodes one record per letter: a key, or its tombstone in upper case. `k` is the key that `t`
/// writes in a transaction, which `+` commits and `!` aborts. `_` is a removed record.
pub(crate) fn segment(letters: &str) -> Vec<u8> {
    let encode = |(letter, offset): (u8, i64)| match letter {
        b'_' => Vec::new(),
        b'k' => batch(offset),
        b't' => transactional(offset),
        b'+' => commit(offset),
        b'!' => abort(offset),
        b'A'..=b'Z' => {
            let settings =
                BatchSettings::new(Offset::new(offset)).leader_epoch(LeaderEpoch::new(1));
            let mut batch = BatchBuilder::new(settings);
            batch.append(&SimpleRecord::new().key(&[letter.to_ascii_lowercase()])).unwrap();
            batch.finish().unwrap().to_vec()
        }
        _ => batch_of(offset, &[letter], b"value"),
    };
    letters.bytes().zip(0..).flat_map(encode).collect()
}

#[test]
fn compaction_explains_only_the_records_that_it_selects() {
    for (before, after, tombstone_ms, is_loss) in [
        ("abaz", "_baz", "9999999", false),
        ("abaz", "a_az", "9999999", true),
        ("abaz", "ab_z", "9999999", true),
        ("abz", "_bza", "9999999", false),
        ("aAz", "__z", "9999999", false),
        ("aAz", "a_z", "9999999", true),
        ("t!z", "__z", "9999999", false),
        ("t+z", "_+z", "9999999", true),
        ("zt", "z_!", "9999999", false),
        ("kz", "_zt+", "9999999", false),
        ("kz", "_zt!", "9999999", true),
        // No tombstone came and went between the runs, because it had no time or no offset.
        ("az", "_z_y", "9999999", true),
        ("az", "_zy", "0", true),
    ] {
        println!("{before} becomes {after}");
        let host = Host::with_topic(&[
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", tombstone_ms),
        ]);
        remove_segments(&host, &[0, 3, 6, 9]);
        host.write(POINTS, "0\n0\n");
        host.write(&file(0, "log"), segment(before));
        host.exits(0, "backup d b");
        host.write(&file(0, "log"), segment(after));
        host.write(CLEANED, "0\n1\nt 0 3\n");
        assert_loss(&host, is_loss);
    }
}

/// Returns the offsets in each file of unproven deletions.
fn unproven(host: &Host) -> Vec<Vec<i64>> {
    let files =
        testkit::files_below(&host.path("b")).into_iter().map(|it| it.display().to_string());
    let records = files
        .filter(|it| it.contains("unproven"))
        .map(|it| host.json(&format!("dump --json {it}")));
    records.map(|all| all.iter().filter_map(|it| it["offset"].as_i64()).collect()).collect()
}

#[test]
fn unseen_tombstones_cost_only_the_records_of_their_keys() {
    let host = Host::with_topic(&[("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);
    remove_segments(&host, &[0, 3, 6, 9]);
    for run in 0..12 {
        let letters = format!("{0}{1}{0}{0}z", "_".repeat(run), &"abcdefghijlm"[run..]);
        host.write(&file(0, "log"), segment(&letters));
        host.write(CLEANED, format!("0\n1\nt 0 {}\n", letters.len()));
        host.exits(0, "backup d b --keep 2");
    }
    host.exits(2, "restore b r --generation 10");
    let mut files = unproven(&host);
    files.sort();
    assert_eq!(files, [(0..9).collect(), vec![9], vec![10]]);
}

#[test]
fn keys_that_an_unseen_tombstone_may_have_deleted_stay_without_an_alert() {
    for (epochs, code) in [("0\n1\n1 0\n", 0), ("0\n2\n1 0\n2 1\n", 1)] {
        let host = Host::with_topic(&[("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);
        remove_segments(&host, &[0, 3, 6, 9]);
        host.write(POINTS, "0\n0\n");
        host.write(&file(0, "log"), segment("za"));
        host.exits(0, "backup d b");
        host.write(&file(0, "log"), segment("z__y"));
        host.write(CLEANED, "0\n1\nt 0 3\n");
        host.write(EPOCHS, epochs);
        for _ in 0..2 {
            host.exits(code, "backup d b --keep 1").assert_stderr("until you pass --accept-loss");
        }
        if code == 0 {
            assert_eq!(unproven(&host), [[1]]);
            host.exits(0, "restore b r --dry-run").assert_stderr("keys have vanished");
        } else {
            assert_eq!(host.offsets("b --generation 1"), [0, 1]);
        }
        host.exits(0, "backup d b --keep 1 --accept-loss");
        assert!(unproven(&host).is_empty());
        host.exits(2, "restore b r --generation 1");
    }
}

#[test]
fn a_lost_topic_id_or_a_narrow_run_hides_no_loss() {
    let host = Host::with_topic(&[]);
    host.exits(0, "backup d b");
    host.remove("d/t-0/partition.metadata");
    remove_segments(&host, &[6]);
    assert_loss(&host, true);
    host.rename("d/t-0", "d/t-1");
    host.exits(1, "backup d b --topic t").assert_stderr("its directory is gone");
    host.exits(0, "backup d new").assert_stderr("assigned to this node: t-0");
}

#[test]
fn the_deletions_of_a_queue_are_no_loss() {
    let host = Host(testkit::memory_dir());
    for count in [1, 90] {
        let store = Store::open(host.path("d")).unwrap();
        let log = store.log_with("jobs", Config::queue()).unwrap();
        let worker = log.consumer("worker").unwrap();
        let offsets = (0..count).map(|_| log.append([Record::unkeyed(vec![1; 100_000])]).unwrap());
        offsets.skip(1).for_each(|it| worker.ack(it).unwrap());
        store.run_maintenance().unwrap();
        drop((store, log, worker));
        host.exits(0, "backup d b --keep 1");
    }
    assert!(!host.path(&format!("d/jobs-0/{:020}.log", 0)).exists());
}

#[test]
fn a_run_stays_if_either_limit_keeps_it() {
    let host = Host::new();
    let limits = [
        "",
        "--keep-within 1h --keep 1",
        "--keep-within 1h",
        "--keep-within 1ms --keep 2",
        "--keep-within 1ms",
    ];
    for ((limit, kept), offset) in limits.into_iter().zip([1, 2, 3, 2, 1]).zip(9..) {
        host.write(&file(offset, "log"), batch(offset));
        host.exits(0, &format!("backup d b {limit}"));
        assert_eq!([host.json("runs b --json").len(), host.objects("backup").len()], [kept; 2]);
    }
    host.refuses("backup d b --keep-within 0s", "must be positive");
}
